// Package history keeps the changes that have left a partition's log, sorted by table, so that watches can still read
// them. It is pure, and not safe for concurrent use.
//
// All tables share a partition's log, so a busy table pushes the entries of a quiet one out of it. Suppose "events"
// writes 50 MB per second, "flags" changes once a minute, and the node retains 32 MB of log. A watcher of "flags" that
// reconnects after two seconds has lost its position in the log. When the log discards entries, [History.Extend]
// therefore sorts them by table. With a budget of 8 MB, [Limit] then gives each table an equal share of 4 MB. "flags"
// needs a few kilobytes and loses nothing, and "events" gets the rest.
//
// Followers keep a history too, so a watch continues after a failover. The history is only in memory. It starts
// again at a snapshot, and after a restart at the oldest entry in the log on disk.
//
// Invariant: a table's history has all its changes from tableHistory.completeAfter, or from the first of
// History.epochs if that is later, up to the base of the log. A table without a history has no such changes.
package history
