package node

import (
	"net/http"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Handler returns the HTTP API as a handler, to be mounted in a server of
// the application's own as well. It serves before Start and after Stop.
func (n *Node) Handler() http.Handler { return n.handler }

// public is the node for people and clients, to whom nothing is told as present that is
// only remembered.
type public struct{ *Node }

// Topology returns the newest one, see view.shown.
func (p public) Topology() *topology.Topology {
	if v := p.view.Load(); v != nil {
		return v.shown
	}
	return p.Node.Topology()
}

// Certificates says how long the node's are still good.
func (n *Node) Certificates() map[string]time.Duration {
	store := n.certs.Load()
	if store == nil {
		return nil
	}
	return store.Remaining()
}

// Conflicts are the rules of placement that cannot be kept.
func (n *Node) Conflicts() []string {
	if v := n.view.Load(); v != nil {
		return v.conflicts()
	}
	return nil
}

// Encoding names how the cluster's hash is read as a number.
func (n *Node) Encoding() string {
	if v := n.view.Load(); v != nil {
		return v.locator.Hash().Encoding()
	}
	return ""
}

// ID returns the NodeID.
func (n *Node) ID() string { return n.config.NodeID }

// GossipAddr returns where this process gossips; "" before it does.
func (n *Node) GossipAddr() string {
	if m := n.member.Load(); m != nil {
		return m.record.GossipAddr
	}
	return ""
}

// ClusterID returns the cluster that DataDir belongs to; "" when to none.
func (n *Node) ClusterID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.identity == nil {
		return "" // not started
	}
	return n.identity.ClusterID()
}

// Consensus returns what the node knows of Raft.
func (n *Node) Consensus() topology.Consensus {
	if m := n.member.Load(); m != nil {
		return m.store.Consensus()
	}
	return topology.Consensus{State: "starting", LastContact: -1}
}

// Hooks returns the counters of the hooks.
func (n *Node) Hooks() topology.HookStats { return n.hooks.Stats() }

// Lease returns how long the node may act as primary.
func (n *Node) Lease() ckhttp.Lease {
	m := n.member.Load()
	if m == nil {
		return ckhttp.Lease{}
	}
	left := m.leases.Remaining().Seconds()
	return ckhttp.Lease{Valid: left > 0, Remaining: left}
}

// Ready returns whether the node may be sent requests, in named checks.
func (n *Node) Ready() []ckhttp.Check {
	if n.stranded.Load() {
		return []ckhttp.Check{{Name: "member", OK: true, Detail: "no other one of InitialMembers can be reached: " +
			"they may wait until this node is ready"}}
	}
	t := n.Topology()
	m := n.member.Load()
	member := ckhttp.Check{Name: "member", OK: m != nil && m.registered(t)}
	if !member.OK {
		member.Detail = "the node is not a member yet"
		if why := n.joinError.Load(); m == nil && why != nil {
			member.Detail += ": " + *why
		}
	}
	if n.stopping() {
		member.OK, member.Detail = false, "the node is stopping"
	} else if m != nil && m.leaving(t) {
		member.OK, member.Detail = false, "the node leaves the cluster, and holds nothing any more"
	}
	leader := ckhttp.Check{Name: "leader"}
	if m != nil {
		uuid, _ := m.store.Leader()
		leader.OK = uuid != ""
	}
	switch {
	case !leader.OK:
		leader.Detail = "no Raft leader is known"
	case !n.inTouch() && n.config.OnQuorumLoss != config.Serve:
		leader.OK, leader.Detail = false, "no quorum has confirmed a lease for this node: it serves nothing"
	}
	copies := ckhttp.Check{Name: "replicas_in_sync", OK: n.settled.Load()}
	if !copies.OK && t.Founded() {
		fresh := m != nil && n.identity.Incarnation() == 1
		copies.Detail = unsettled(t, n.config.NodeID, fresh)
		if copies.Detail == "" && fresh && lacksVote(t, n.config.NodeID, m.store.Consensus().Voters) {
			copies.Detail = "the node has no vote yet, and the quorum cannot spare another one"
		}
		copies.OK = copies.Detail == ""
		n.settled.Store(copies.OK && member.OK && leader.OK)
	}
	// Whom the cluster waits for does not make this node less ready: nodes that
	// are started one after the other would wait for each other.
	served := ckhttp.Check{Name: "partitions_served", OK: true}
	for _, w := range t.Waiting() {
		served.Detail += w.String() + "\n"
	}
	served.Detail = strings.TrimSuffix(served.Detail, "\n")
	return []ckhttp.Check{member, leader, copies, served}
}

// unsettled says what a node that has started waits for before it is ready: its
// own copies, and, if its DataDir is new, that no partition depends on a single live
// one, or whoever replaces machines one after the other would go on until there is
// none. One that is back serves at once, whoever else is missing: after a power cut
// all would wait otherwise. Once ready it is never withdrawn for copies. "" means for
// nothing. Pure.
func unsettled(t *topology.Topology, node string, fresh bool) string {
	active := 0
	for _, n := range t.Nodes {
		if n.Eligible() {
			active++
		}
	}
	for _, p := range t.Partitions {
		switch own := p.Replica(node); {
		case p.Primary == "" && own != nil && own.State == topology.ReplicaInSync:
			return p.ID + " is about to be served by its newest copy"
		case p.Primary == "":
		case own != nil && own.State == topology.ReplicaLearner:
			return p.ID + " is still copying"
		case fresh && t.Pause == nil && t.Settings.HealAfter >= 0 &&
			t.Live(p) < min(2, t.Config.ReplicationFactor, active):
			return p.ID + " has a single live copy"
		}
	}
	return ""
}

// lacksVote reports whether a node has no vote while the death of one more voter would
// end the quorum: whoever replaces machines one after the other must not go on yet. Pure.
func lacksVote(t *topology.Topology, node string, voters []string) bool {
	live := 0
	for _, uuid := range voters {
		switch n := t.NodeByUUID(uuid); {
		case n == nil:
		case n.ID == node:
			return false
		case n.State == topology.NodeActive:
			live++
		}
	}
	return t.InForce().MaxVoters > 1 && live-1 <= len(voters)/2
}

// Health returns the health of the cluster as this node has applied it.
func (n *Node) Health() hooks.Health {
	h := hooks.HealthOf(n.Topology())
	if !n.inTouch() {
		h.Status, h.CutOff = hooks.Critical, true
		h.Partitions = map[topology.PartitionState]int{topology.StateUnknown: len(n.Topology().Partitions)}
	}
	return h
}

// inTouch reports whether this node holds a lease: a quorum has confirmed a
// moment ago what it knows.
func (n *Node) inTouch() bool { return n.Lease().Valid }
