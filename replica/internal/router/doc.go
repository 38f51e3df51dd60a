// Package router sends the requests of tables to the primaries of their partitions, and retries them.
//
// Suppose that a caller increments a counter, and that the router last saw the partition's log at index 100. The
// primary, node-2, commits the write at index 105, and crashes before it responds. The router sends the same call to
// the new primary, node-3, and adds that an earlier attempt may be in the log after index 100. Node-3 finds the call's
// ID at 105, and returns the recorded result. The counter has risen once, and the caller sees no error.
//
// A [Router] gets its routes from a [Cluster], and passes single attempts to a [Transport]. The transport for the
// network uses the connections of a [pool.Pool]. [Batch] and [Router.Scan] divide a call among partitions.
//
// # Retries
//
// A sender that gets no response cannot tell whether its write was lost, has taken effect, or is still in flight.
// The router must retry the write without applying it twice. If it gives up, it must tell the caller whether the write
// may have an effect. An [Exchange] repeats these steps for one request:
//
//  1. It finds the primary in the latest routes, and sets Call.Epoch to the newest epoch that the router knows.
//  2. While Call.Attempt is 0, it sets Call.Since to the newest position that the partition has reported.
//  3. It sends the request. A response that decides the request ends the exchange.
//  4. If the outcome is unknown, it increments Call.Attempt. A refused or unsent attempt does not count.
//  5. It backs off. New routes end the pause early.
//
// If Call.Attempt is above 0, the primary searches its log after Call.Since for the call's ID. It either returns the
// recorded result, or evaluates this attempt and refuses the earlier ones from then on; see tablestate/receipts.go.
// The router maintains these invariants:
//
//   - All attempts of a call have the same ID.
//   - Call.Since precedes the entry of every attempt, because it does not change after an unknown outcome.
//   - While Call.Attempt is 0, no finished attempt can ever take effect. Giving up then returns ErrUnavailable.
//   - Afterwards, only a primary that has searched its log can decide a write. Giving up returns ErrUnknown, even if
//     the last attempt was refused. A request that changes nothing always gets ErrUnavailable.
//
// # Failovers and splits
//
// A failover starts a new epoch, in which the delayed attempts of earlier epochs are invalid. Transport.Review ends
// the attempts that still wait for the former primary. The new primary finds every write that has survived in its log.
// If that log no longer reaches back to Call.Since, the response is StatusForgotten, and the caller gets ErrUnknown.
//
// A split also starts new epochs, and both children inherit the parent's log. A call therefore moves to a child with
// its ID, Attempt and Since unchanged. A batch sends the same call to each child, with that child's keys.
//
// The tests of package combiner check these guarantees under random faults.
package router
