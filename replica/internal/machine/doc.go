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
// The log holds commands, because ClusterKit cannot see their effects inside the application's storage. If the primary
// sent each changed row instead, nothing would keep two rows consistent with each other. The cost is that Apply must be
// deterministic. Replicas compare their results, but an operator resolves a difference, because halfway through a
// rollout the majority may run the faulty build.
//
// # The invariant
//
// Every in-sync replica can rebuild the state from its own directory and its own log. The applier makes its state
// durable now and then (checkpoint.go), and the node reports that index to the primary (reports.go). Package progress
// then decides how far the primary trims, and who may join the in-sync set.
//
// # Four rules for deployments
//
//  1. A faulty build or a recommended command destroys nothing. What a build reports never lowers a record (open.go).
//     A state goes only for one that has opened (temps.go), and a last copy is set aside (aside.go).
//  2. A change of behavior has a place in the log (version.go). One without it halts the rollout (new_build.go).
//  3. A machine's fault is not disk damage. Health names the machine and the cause (problems.go), and a rollout stops
//     only if the machine works elsewhere (ready.go).
//  4. A large state blocks nothing. A copy checks for room first (room.go), and a checksum runs in one (checksum.go).
//
// A directory is deleted only after the engine has deleted its replica, or an operator has dropped or restored the
// machine.
//
// # A replica's life
//
//	       the log continues the state              an error or a panic
//	waiting ───────────▶ opening ───────▶ applying ───────────────────▶ stopped
//	 │   ▲                                   │
//	 ▼   │ a snapshot has arrived            └────────────────────────▶ migrating
//	copying                                         an upgrade
//
// One pass from waiting onwards is a session. A migration, a replaced state and a log that no longer fits end it, and
// the next one starts with waiting again. After a fault, it starts after a pause. If the program lacks the machine, the
// phase after waiting is undeclared.
//
// A replica that has stopped, hangs, is contradicted (package verdict), or lacks a state although it is in-sync gets
// the mark MachineStopped. As after a bad block, the cluster then moves the primary role, removes the replica from the
// in-sync set where writes can spare it, and keeps the last intact copy. If no replica is intact, an operator can skip
// the command at which they have stopped.
//
// # Where to read on
//
// Only the applier changes a replica's manifest and its instance. Other goroutines send it an errand, or work on a
// temporary copy. They share the type replica with it, which has one part for each topic, such as copier and leader.
//
//	the node      manager.go   monitor.go     janitor.go    peer.go       reports.go
//	a replica     replica.go   applier.go     log.go        feed.go       primary.go
//	calls         proposal.go  read.go        query.go
//	its state     restore.go   open.go        split.go      version.go    aside.go
//	saving        stop.go      checkpoint.go  saver.go      temps.go      room.go
//	snapshots     transfer.go  export.go      backup.go     trial.go
//	differences   new_build.go results.go     comparer.go   compare.go    checksum.go   inspection.go
//	operators     operate.go   skip.go        repair.go     problems.go   ready.go
//
// # Locks
//
// The engine calls Deliver and MayJoin while it holds its mutex, and they take replica.mu. No goroutine may therefore
// call the engine, the application or a waiter while it holds replica.mu.
package machine
