// Package hooks calls the application when the cluster changes. It is not public API, and may change in any release.
//
// The package implements [ClusterKit.OnPartitionChange], [ClusterKit.OnTransition], and [ClusterKit.OnEvent].
//
// Suppose that the leader moves a replica of partition-3 to this node:
//
//  1. The topology lists this node as a learner. The dispatcher calls the hook with that role, and the
//     hook starts to copy the data.
//  2. The source is unreachable, so the hook returns an error. The dispatcher calls it again within
//     50 ms, and doubles that delay after each further error.
//  3. The hook returns nil. The dispatcher acknowledges that to the leader, and the commit makes the
//     replica in sync.
//  4. The dispatcher calls the hook with the role replica. The source's hook later gets the role none,
//     and may delete its data.
//
// The package has two parts. A [Dispatcher] delivers this node's partition assignments, and
// acknowledges to the Raft leader when a hook has copied or drained a partition. A [Lifecycle] reports
// events about nodes and the cluster. Neither runs application code on a Raft or gossip goroutine.
//
// Each kind of hook documents when it is called, on which goroutine, whether it may block, and what
// may be skipped. See [TransitionFunc], [ChangeFunc] and [Lifecycle.OnEvent].
//
// # Subpackages
//
// A hook tells the application's store about its role. The subpackages keep the application's work within that role.
// None of them is public API. Suppose that this node becomes the primary of partition-3, and later hands it over:
//
//  1. [publish] takes the new topology from Raft, and passes it to the lookups and the hooks.
//  2. [ownership] admits a write, a read, a request or a job only while the node is the primary and has a lease.
//     That work also waits until the hook has promoted the store (ownership/promotion.go).
//  3. [inflight] tracks the work that runs, and [failures] decides when work that keeps failing is a problem.
//  4. For the handover, package workload ends the partition's jobs and routed requests, if the program has any.
//  5. The hook gets the role revoked. [revocation] refuses a call from it that would wait for this same handover.
//  6. [report] acknowledges that to the leader, which then promotes the successor.
//
// # Assignments
//
// An assignment is this node's role for one partition, with its epoch and session (see
// [topology.Assignment]). The dispatcher is level-triggered, like a Kubernetes controller. For each
// partition it compares the last delivered assignment with the one in the newest topology, and calls
// the hooks until the two are equal. It keeps no backlog of changes. If a partition changes five
// times while a hook runs, the next call receives only the latest assignment.
//
//	assignment changes ──▶ call hooks ──nil──▶ delivered ──▶ acknowledge (learner or revoked)
//	                        ▲      │ error or panic
//	                        │      ▼
//	                        backoff ──▶ copy keeps failing: give up its turn
//
// For each node and partition, the dispatcher guarantees the following:
//
//   - It delivers only committed assignments, in increasing order of epoch and session. The exception
//     is the role revoked, which a primary also gets while [Config.MayLead] is false, and at a stop.
//   - It makes one call at a time.
//   - It delivers the newest assignment at least once. After an error or a panic it retries until a
//     call succeeds or the assignment changes. A change also cancels the running call's context.
//   - It may skip intermediate assignments. A move cannot advance past a learner or revoked
//     assignment without this node's acknowledgement, but the move can be aborted or time out.
//   - Once it has called a hook with a role, it also tells the hook when that role ends, even if no
//     call succeeded. A failed copy may have left data that the application must delete.
//
// A slow hook delays only its own partition, unless slow hooks occupy all [Config.Parallel] worker
// slots. Followers have slots of their own, so that they do not wait for copies. The roles primary and
// revoked never wait for a slot. A partition that is waiting to retry does not occupy one.
//
// # Restarts
//
// The dispatcher stores nothing on disk, so a restarted process does not know what its hooks did
// before. It therefore delivers the current assignment of every partition, with
// [Transition.Resumed] set. That includes the role none for partitions that the node does not hold,
// so that the application can delete leftover data. Partitions that have never had a primary are
// left out. Because of this redelivery, hooks must be idempotent.
//
// # Failed copies
//
// A learner receives writes and occupies one of its node's NodeCopies, so it must not wait long between
// attempts. After four failures the dispatcher tells the leader, and the hook receives the role out. The
// planner starts the copy again later, for one attempt each time, and replaces a replica that keeps failing.
// [Dispatcher.Problems] has the hook's last error, so that the health of every node shows it.
//
// The dispatcher retries every other assignment indefinitely, because no other node can do that
// work. [Dispatcher.Stats] reports the retries and the age of the oldest undelivered assignment.
//
// # Events
//
// Lifecycle is also level-triggered. It derives events by comparing the last topology that it
// reported with the newest one (see [Events]). All nodes therefore derive their events from the same
// committed history, and a slow listener receives the net change instead of a backlog.
//
// [ClusterKit.OnPartitionChange]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.OnPartitionChange
// [ClusterKit.OnTransition]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.OnTransition
// [ClusterKit.OnEvent]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.OnEvent
// [failures]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/failures
// [inflight]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/inflight
// [ownership]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/ownership
// [publish]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/publish
// [report]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/report
// [revocation]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/hooks/revocation
package hooks
