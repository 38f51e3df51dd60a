// Package topology defines the state that Raft replicates, and the rules that only read it. Package fsm changes it.
//
// A [Topology] is that state at one version. It is immutable, and so is everything that it points to, so any number of
// goroutines may read it without locks. Each commit produces a new Topology that shares its unchanged nodes and
// partitions with the previous one.
//
// # Versions, epochs and sessions
//
// Three numbers keep late messages from doing harm. Suppose that a partition has the primary node-1 in epoch 7, and
// that node-4 starts to copy it at Raft index 80. The topology then has version 80, and node-4's replica has session
// 80. At index 83, node-1 fails:
//
//   - The version becomes 83. The cluster rejects a move that the leader has planned for the partition before that.
//   - node-2 becomes the primary, in epoch 8. The cluster rejects whatever node-1 still proposes with epoch 7.
//   - node-4 gets session 83, because its copy from node-1 may lack writes that node-2 has. The cluster rejects the
//     acknowledgement of session 80, and node-4 copies again.
//
// # Where to read on
//
// [Replica] and [Move] are state machines. Each has a diagram, a case, and one transition function.
// [Node] has a table of the ways to be unwell, and [Node.CanServe] one of the work that a node may take in each state.
// [Topology.Needs] decides whether a partition can spare a replica, and [Election] when an offline one may resume.
// [Member] and [Lease] are not replicated. They are what gossip and the leases have observed about a [Node].
//
// # The public package
//
// The public package of the same name has what applications see of this state. Its records are smaller: a Node here
// also counts damaged replicas and failed jobs, for example, and a Replica has its position in an election.
// [Projection] builds the public records once for each version that a node publishes. Fields can therefore be added
// here without changing the API, and no program can depend on them. The alternative, a private field inside each public
// record, would turn the rules of this package into public methods or scatter them over their callers.
// A new field does change the Raft log; see "Adding a Raft command" in .github/CONTRIBUTING.md.
//
// Both packages use the same enumerations and errors; shared.go lists them. A file that needs both kinds of record
// imports the other package as "public".
//
// The package performs no I/O, reads no clock and starts no goroutines.
package topology
