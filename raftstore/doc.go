// Package raftstore replicates the cluster topology with Raft. It is not public API, and may change in any release.
//
// An application reads the replicated topology with [ClusterKit.Snapshot]. Calls such as
// [CustomData.Set] and the operations of [Admin] commit entries to its log.
//
// Suppose that node-3 crashes, and that node-1 leads five voters. The planner passes the command "node-3 has failed" to
// [Store.Commit]. Raft writes it to the log of node-1, and sends it to the others. When two of them have it on disk
// too, it is committed. Each node then applies it with package fsm, which computes the same new primaries everywhere,
// and [Store.Topology] returns the new version. The followers do not wait for a later entry to learn of the commit,
// because the leader tells them immediately. Only the voters are Raft servers. The other nodes get each entry once it
// is committed, and sync it in the background (feed.go and sync.go).
//
// The package itself runs hashicorp/raft, with cluster bootstrap, elections and voter selection. It never runs user
// code and never assigns partitions.
//
// Raft carries only the topology. A group for each partition would dictate how a program stores its data, and one group
// for all data would send every write through one node. The cost is that all partitions depend on one quorum, and that
// the leader's work grows with the cluster.
//
// # Subpackages
//
// None of them is public API. A command such as "drain node-2" passes through them in this order:
//
//  1. [fsm] defines the command and its encoding. Start there to add one.
//  2. [operator] takes it from Admin or an endpoint, and [propose] carries it to the leader, which commits it once.
//  3. [admission] decides whether the leader commits it, from facts that are not in the log, such as who sent it.
//  4. [transport] carries the entry to the followers, and [disk] stores it, next to the identity and the snapshots.
//  5. [fsm] applies it on every node, and returns the next topology.
//
// A node that is cut off never receives the entry that replaces it. It therefore acts as a primary only while the
// leader renews its [lease], and the leader replaces a silent node only after that lease has ended. If the leader
// itself fails, [leadership] starts a campaign on the voter that [election] chooses.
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
// A term has one leader, and a committed entry never changes. Only Raft's main loop changes the term and the role. The
// files workarounds_raft*.go, here and in [transport] and [disk], correct hashicorp/raft where it departs from the Raft
// paper. TestRaftHistories runs them together under random faults.
//
// A node either has every vote and every uncommitted entry that it ever acknowledged, or refuses to start. A non-voter
// may lose the committed entries of its last 500 ms in a crash, and receives them again.
//
// A storage error stops the node, but never panics the process that embeds it. A leader whose log write stalls
// stops sending requests, so that the other voters elect a new leader. One follower's stall causes no election.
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
// If a majority of the voters is permanently lost, [recovery] reads the DataDir of a stopped survivor, and replaces its
// Raft configuration with one that lists only the survivors.
//
// [ClusterKit.Snapshot]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.Snapshot
// [CustomData.Set]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#CustomData.Set
// [Admin]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Admin
// [admission]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/admission
// [disk]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/internal/disk
// [election]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/election
// [fsm]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/fsm
// [leadership]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/leadership
// [lease]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/lease
// [operator]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/operator
// [propose]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/propose
// [recovery]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/recovery
// [transport]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit/raftstore/internal/transport
package raftstore
