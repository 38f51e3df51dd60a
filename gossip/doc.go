// Package gossip is ClusterKit's failure detector. It is not public API, and may change in any release.
//
// An application configures it with [Failover] and the Secret of [Security], and learns of a failed node
// through [ClusterKit.OnEvent].
//
// Suppose that node-3 of five nodes is killed. Its kernel closes its idle connections to the other
// nodes, the crash links. Within milliseconds, the leader knows of two links that have ended. It marks
// node-3 as dead with the evidence "crash", and can fail it over immediately. Now suppose that the host
// of node-3 loses power instead. No connection closes. After some seconds of failed probes, memberlist
// marks it as dead with the evidence "silence". That proves nothing, because node-3 may only be cut
// off, so the leader relies on its lease instead.
//
// The package combines these two sources in a member table: the crash links, and hashicorp/memberlist
// (the SWIM protocol).
//
//	memberlist events ───────▶ ┌────────┐
//	local crash links ───────▶ │ member │ ──Members, Changed──▶ the leader's control loop
//	other nodes' reports ────▶ │ table  │
//	                           └────────┘
//
// The package only observes. It never commits a Raft entry, starts an election or removes a node.
// It has no subpackages: read table.go for the member table, links.go for the crash links, and gossip.go for
// memberlist. Leases need a quorum, so they are in raftstore/lease. rebalance/evidence.go acts on both.
//
// # Crash links
//
// A crash link is an idle TCP connection between two nodes. When a process exits, its kernel closes the
// connection, and the other node (the witness) reads EOF. The leader treats a confirmed crash as proof
// that the process is gone, and fails the node over without waiting for its lease to expire. That covers every crash on
// a host that stays up, at the cost of trusting TCP.
//
// Invariant: an incarnation is marked as crashed only if its process has exited, or is shutting down
// and has released its lease. These rules maintain it:
//
//   - Only EOF is evidence. A reset or a timeout is not, because firewalls, NAT devices and network
//     partitions cause them too.
//   - A running node closes a link with a TCP reset, never with EOF. It closes links normally only
//     during shutdown, after it has released its lease.
//   - EOF counts only on a direct connection, because a proxy can send it while the process runs. Both ends must see
//     the same pair of addresses, and an urgent TCP byte must have crossed during the handshake. Where a firewall
//     strips that byte, a failover waits for the lease.
//   - A crash requires EOF on two links, reported within five seconds of each other. They must be two
//     of this node's own links, or links of two different witnesses. One descriptor closed by mistake,
//     or one faulty witness, is not enough.
//   - Evidence applies to one incarnation (one run of a node's process), never to the node as a whole.
//
// The model checker in explore_test.go checks the invariant, and checks that it fails without each
// rule.
//
// # Member states
//
// The table has one row per node, which describes the node's current incarnation:
//
//	from                    event                                     to
//	alive                   memberlist's probes fail                  dead (silence)
//	alive, dead (silence)   two crash links end with EOF              dead (crash)
//	alive, dead (silence)   a leave message arrives on a crash link   left
//	dead (crash)            a link handshake succeeds                 alive
//	dead, left              memberlist reports it as alive            alive
//
// A new incarnation does not prove that the old one has exited, because someone may have copied the
// data directory. The new one takes over the row when the old one is dead or has left, when the
// topology lists the new one as active, or when the caller has verified it at its cluster port.
//
// [Failover]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Failover
// [Security]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#Security
// [ClusterKit.OnEvent]: https://pkg.go.dev/github.com/skshohagmiah/clusterkit#ClusterKit.OnEvent
package gossip
