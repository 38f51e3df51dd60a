// Package topology defines the state that Raft replicates, and the rules that only read it. Package fsm changes it.
//
// The public package of the same name has what applications see of this state. Its records are smaller: a Node here
// also counts damaged replicas and failed jobs, for example, and a Replica has its position in an election.
// [Projection] builds the public records once for each version that a node publishes. Fields can therefore be added
// here without changing the API, and no program can depend on them. The alternative, a private field inside each public
// record, would turn the rules of this package into public methods or scatter them over their callers.
//
// Both packages use the same enumerations and errors; shared.go lists them. A file that needs both kinds of record
// imports the other package as "public".
//
// A [Topology] is the state that Raft replicates, at one version. It is immutable, and so is everything that it points
// to. Any number of goroutines may read it without locks, and callers must not modify it. Each committed change
// produces a new Topology that shares its unchanged nodes and partitions with the previous one.
//
// # Replicas
//
// Each partition has one primary and a set of replicas. As in Kafka, an in-sync replica has every acknowledged write,
// and normally only an in-sync replica can become the primary. A learner is still copying the partition.
//
//	         move starts            copy completes            replaced            move settles
//	(absent) ──────────▶ learner ─────────────────▶ in_sync ──────────▶ leaving ────────────▶ (absent)
//	                        ▲                          │
//	                        └──────────────────────────┘
//	                     node fails or misses a write
//
// # Moves
//
// A [Move] relocates one replica, or only the primary role. It has up to three stages:
//
//	prepare  The target copies the partition.
//	revoke   The source stops accepting writes. This stage applies only if the source is the primary.
//	settle   The source keeps its data until every node has applied the change.
//
// # Epochs and sessions
//
// A partition's epoch is a fencing token: it increases whenever the primary changes. A session identifies one attempt
// at a copy or a move by the Raft index at which the attempt started. The cluster rejects an acknowledgement from an
// earlier session.
//
// The package performs no I/O, reads no clock and starts no goroutines.
package topology
