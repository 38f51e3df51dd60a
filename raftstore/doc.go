// Package raftstore replicates the cluster topology with Raft. It is internal to ClusterKit, and may change
// in any release.
//
// The package runs hashicorp/raft on a bbolt log in the DataDir. It contains the state machine that applies
// log entries, the snapshot store, the Raft transport, the node's identity file, cluster bootstrap and voter
// selection. It never runs user code and never assigns partitions.
//
// # Lifecycle
//
// A Store goes through these steps:
//
//	ReadIdentity ─▶ BeginRun ─▶ Open ─▶ Run ─────────────────▶ Close
//	                                     │  storage failure       ▲
//	                                     └──▶ failed: Err ────────┘
//
// [Store.Leading] reports leadership only after the new leader has applied all entries of earlier terms:
//
//	not leading ──election won, Barrier applied──▶ leading ──┐
//	     ▲                                                   │ leadership lost, disk
//	     └───────────────────────────────────────────────────┘ stalled, or storage failed
//
// # Guarantees
//
// A node either has everything that it ever acknowledged, or refuses to start. Log entries, the term, the vote,
// the identity and snapshot metadata carry checksums. The log records its last index, the index of the newest
// snapshot, and the UUID of its owner, so [Open] detects a truncated, emptied or swapped file.
//
// A storage error stops the node, but never panics the process that embeds it. A leader whose log write stalls
// stops sending requests, so that the other voters elect a new leader.
//
// Every Raft connection starts with the UUID of the server that it is meant for. A node that restarts with a
// wiped disk at its old address therefore cannot respond or vote under its previous identity.
//
// The identity file records a cluster version before the node stores or publishes anything of that version. A release
// that lacks the version refuses the DataDir. If it learns of the version from the leader instead, it stops and stores
// nothing in the newer format.
//
// A node that has Raft state never bootstraps a second cluster.
//
// # Disaster recovery
//
// If a majority of the voters is permanently lost, [OpenStopped] reads the DataDir of a stopped survivor, and
// the Recover method of its result replaces the Raft configuration with one that lists only the survivors.
package raftstore
