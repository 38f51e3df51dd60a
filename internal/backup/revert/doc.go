// Package revert writes the changes of rows as lines of JSON, and takes back the changes in such lines.
//
// Suppose that a bad deploy has changed the stock of "sku-1" from 7 to 0, and then to -1. A [Formatter] makes a line of
// each change. The operator keeps the bad lines, and [Read] reads them back. [Run] finds that the row has had no
// later write, and writes 7, once.
//
// # Rules
//
// Run never undoes a write that is not listed. Had a customer returned an item between the two changes, it would only
// take back the second. After both, it would take back neither. It compares revisions as well as values, because values
// recur: a stock that has gone from 0 to 5 and back to 0 has had two good writes.
//
// It takes back a transaction whole or not at all, unless Options.Partial is set. A change that stays also keeps the
// older changes of its row, and with them their transactions.
//
// An absent row has no revision, so Run looks for its later changes in the logs; see history.go. If they cannot show
// that there was none, it brings the row back only with Options.Unverified.
//
// It keeps no record of its work. A second run sees that the rows have their old values, and changes nothing.
//
// # Memory
//
// Read sorts the changes by hash tag in temporary files. Run takes a few thousand at a time, as a window, divides them
// into groups that share no row (group.go), and plans the writes of each group (plan.go). A hash tag that exceeds a
// window needs further sorting (large.go).
//
// # Limits
//
// Run reads the logs before it sends a window's writes. It misses a row that is both created and deleted in between. No
// log has the delete of a row that was already absent.
//
// To a later run, the writes of a revert look like any others. To continue from them with older changes, it needs
// Options.ByValue. That also holds after an interruption among transactions that share rows and together exceed one
// write or one window, such as 5,000 orders that have each raised the same counter.
package revert
