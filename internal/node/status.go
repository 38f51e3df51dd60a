package node

import (
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Topology returns the latest published topology. It is immutable and never nil.
func (n *Node) Topology() *topology.Topology { return n.Ownership.Topology() }

// Certificates returns the remaining validity of the node's certificates, or nil without TLS.
func (n *Node) Certificates() map[string]time.Duration {
	store := n.ports.Certs()
	if store == nil {
		return nil
	}
	return store.TimeToExpiry()
}

// ID returns the NodeID.
func (n *Node) ID() string { return n.config.NodeID }

// GossipAddr returns the address of the gossip port, or "" before it is open.
func (n *Node) GossipAddr() string {
	if m := n.member.Load(); m != nil {
		return m.record.GossipAddr
	}
	return ""
}

// ClusterID returns the ID of the cluster that DataDir belongs to.
// It returns "" before Start, and while DataDir belongs to no cluster.
func (n *Node) ClusterID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.identity == nil {
		return ""
	}
	return n.identity.ClusterID()
}

// Ballot returns the node's vote for a bootstrap node, or nil if it has none.
func (n *Node) Ballot() *membership.Ballot {
	if j := n.joiner.Load(); j != nil {
		return j.Ballot()
	}
	return nil
}

// Incarnation returns the Node.Incarnation of this process, or 0 until the node has opened its cluster port.
func (n *Node) Incarnation() uint64 {
	if m := n.member.Load(); m != nil {
		return m.record.Incarnation
	}
	return 0
}

// Consensus returns the node's Raft status. Before Raft is open, the state is "starting", and
// LastContact is -1 because no leader has contacted the node.
func (n *Node) Consensus() fsm.RaftStatus {
	if m := n.member.Load(); m != nil {
		return m.store.Consensus()
	}
	return fsm.RaftStatus{State: "starting", LastContact: -1}
}

// Hooks returns the counters of the hook dispatcher.
func (n *Node) Hooks() fsm.HookStats {
	stats := n.hooks.Stats()
	if store := n.problems.Store.Load(); store != nil {
		stats.Store = (*store).Counts()
	}
	return stats
}

// Lease returns for how many more seconds the node may act as a primary, and how long leases last.
func (n *Node) Lease() ckhttp.Lease {
	m := n.member.Load()
	if m == nil {
		return ckhttp.Lease{}
	}
	remaining := m.leases.Remaining().Seconds()
	durations := m.leases.Durations()
	return ckhttp.Lease{
		Valid: remaining > 0, Remaining: remaining, InGap: remaining == 0 && m.leases.HasQuorum(),
		Duration: durations.Current.Seconds(), MinDuration: durations.Base.Seconds(), Warning: durations.Warning(),
	}
}

// Observations returns what this node knows about the cluster's health besides its topology. It does not block.
func (n *Node) Observations() health.Observations {
	seen := health.Observations{
		Node: n.ID(), NoQuorum: !n.member.hasQuorum(), Recovering: n.isRecovering(),
		Disconnected: n.Connections.Disconnected(), ExpectsCalls: n.Readiness.ExpectsCalls(),
		AwaitsSuccessor: n.awaitsSuccessor.Load(), Fork: n.member.fork(), HasLoopbackServer: n.runsOnLoopback.Load(),
	}
	if seen.NoQuorum {
		seen.NoQuorumCause = n.Readiness.ExplainNoQuorum()
	}
	if m := n.member.Load(); m != nil {
		seen.Members = m.gossip.Members()
	}
	if tables := n.Stores.attachedTables(); tables != nil {
		seen.BuildWarnings = tables.BuildWarnings()
	}
	if since := n.leavesStalledSince.Load(); since != nil {
		seen.LeavesStalledFor = time.Since(*since)
	}
	return seen
}

// observeEntry runs for each entry of the Raft log, so that it misses no short move.
func (n *Node) observeEntry(before, after *topology.Topology, self topology.Incarnation) {
	n.failovers.Apply(before, after, self)
	if n.leavesStalledSince.Load() == nil || !health.LeavesStall(before, after) {
		n.leavesStalledSince.Store(new(time.Now()))
	}
}

// isRecovering reports whether the topology may still hide the failures of a lost quorum. No process sees the loss
// if all nodes fail, or if they return quickly. Each node therefore also compares the topology with gossip.
func (n *Node) isRecovering() bool {
	m := n.member.Load()
	hasJustRestarted := m != nil && n.identity.Incarnation() > 1 && n.failovers.IsStarting()
	return n.failovers.IsRecovering() || m != nil && m.peers.ListsFormerProcess(hasJustRestarted)
}

// Health returns the cluster's health as this node sees it.
func (n *Node) Health() public.Health { return health.Of(n.Topology(), n.Observations()) }

// Failovers returns the failovers that this process has witnessed or inherited.
func (n *Node) Failovers() *failover.Recorder { return n.failovers }

// History returns the recently published topologies.
func (n *Node) History() *events.History { return &n.history }
