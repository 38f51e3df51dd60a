// Package machine runs the state machines of a node on their command logs. Package statemachine adds Go types, and
// documents the guarantees.
//
// Suppose that a caller proposes a deposit, in a partition whose primary is node-1:
//
//  1. [Manager.Admit] checks that node-1's machine is open and keeps up.
//  2. The table engine appends the command to the machine's log, as it would any write, and gives it the index 900.
//  3. On each replica, the engine passes the committed command to [Manager.Deliver]. The replica's goroutine, the
//     applier, calls the application.
//  4. On node-1, the [Proposal] responds with the result. The followers keep theirs in memory, for a retry that follows
//     a failover.
//
// The engine thus orders, replicates, repairs and elects, and this package has no protocol for any of that. It adds
// what the engine cannot know: how far each replica's own directory has come.
//
// # The invariant
//
// Every in-sync replica can rebuild the state from its own directory and its own log. The applier makes its state
// durable now and then (checkpoint.go), and the node reports that index to the primary (reports.go). Package progress
// then decides how far the primary trims, and who may join the in-sync set.
//
// A directory is deleted or replaced for only three reasons: the engine has deleted its replica, an operator has
// dropped or restored the machine, or a verified snapshot of another replica takes its place.
//
// # A replica's life
//
//	             the log continues the state            an error or a panic
//	waiting ───────────────────────────────▶ opening ──▶ applying ───────────────▶ stopped
//	 │   ▲                                                  │                         │
//	 │   └── copying ◀──────────────────────────────────────┘ the log no longer fits  │ after a pause
//	 └────────▶  the log does not fit                                       waiting ◀─┘
//
// A replica that has stopped, hangs, or lacks a state although it is in-sync gets the mark MachineStopped. As after a
// bad block, the cluster then moves the primary role, removes the replica from the in-sync set
// where writes can spare it, and keeps the last intact copy. If no replica is intact, an operator can skip the
// command at which they have stopped (skip.go).
//
// # Overviews in this package
//
//	finding a state   restore.go    applying       applier.go    durability   checkpoint.go
//	splits            split.go      snapshots      transfer.go   results      proposal.go
//	supervision       monitor.go    reads          read.go       directories  janitor.go
//	records           open.go       stopping       stop.go       versions     version.go
//	last copies       aside.go
//	differences       differ.go     checksums      checksum.go   repairs      repair.go
//
// # Locks
//
// The engine calls Deliver and MayJoin while it holds its mutex, and they take replica.mu. No goroutine may therefore
// call the engine, the application or a waiter while it holds replica.mu.
package machine
