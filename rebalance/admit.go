package rebalance

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// ErrNotSeen means that gossip does not report the node as alive yet. The node should retry shortly.
var ErrNotSeen = errors.New("rebalance: gossip does not see the node alive yet")

// ErrPreviousIncarnation means that another process, such as the node's previous incarnation, may still hold
// the identity or address. The node should retry shortly.
var ErrPreviousIncarnation = errors.New("rebalance: an earlier incarnation may still be running")

// InUseError is the error for a registration that conflicts with another registered node. The conflict lasts
// as long as that node renews its lease.
type InUseError struct {
	// Holder is the registered node that causes the conflict.
	Holder *topology.Node
	// Message describes the conflict and how to fix it.
	Message string
}

// Error returns the description of the conflict.
func (e InUseError) Error() string { return e.Message }

// Admit returns nil if the leader may commit the registration of n. It returns [ErrNotSeen] if the node
// should retry, and an [InUseError] if another node conflicts with it. Any other error is permanent and
// includes advice for the operator. Admit is pure. member returns what gossip knows about a UUID.
func Admit(t *topology.Topology, member func(uuid string) (topology.Member, bool), n topology.Node) error {
	if err := n.Validate(); err != nil {
		return err
	}
	if err := fsm.CheckClusterVersion(t, &n); err != nil {
		return err
	}
	if err := checkSoleIncarnation(t, n); err != nil {
		return err
	}
	if other, err := fsm.CheckStores(t, &n); err != nil {
		return InUseError{other, err.Error()}
	}
	if old := t.Node(n.ID); old != nil && old.UUID != n.UUID {
		m, seen := member(old.UUID)
		oldAlive := old.State == topology.NodeActive ||
			(seen && m.Incarnation >= old.Incarnation && m.State == topology.MemberAlive)
		// Two processes cannot listen on one address. The old process must have exited,
		// and the leader will soon mark it down.
		sameAddr := old.RaftAddr == n.RaftAddr
		switch {
		case oldAlive && sameAddr:
			return fmt.Errorf("%w: NodeID %s was at %s before, with another DataDir, and is not known to be down yet",
				ErrNotSeen, n.ID, n.RaftAddr)
		case oldAlive:
			return InUseError{old, fmt.Sprintf("NodeID %s is in use by a node at %s (this one is at %s): "+
				"choose another NodeID, or stop that node first",
				n.ID, old.RaftAddr, n.RaftAddr)}
		}
	}
	for _, other := range t.Nodes {
		if other.UUID != n.UUID && other.State == topology.NodeActive && other.RaftAddr == n.RaftAddr {
			return InUseError{
				other, fmt.Sprintf("RaftAddr %s is in use by node %s: give every node a unique address",
					n.RaftAddr, other.ID),
			}
		}
	}
	m, seen := member(n.UUID)
	if !seen || m.Incarnation != n.Incarnation || m.State == topology.MemberDead || m.State == topology.MemberLeft {
		return ErrNotSeen
	}
	return nil
}

// AwaitPrimaries returns an error while the returning node n should wait before it registers, because a primary from
// which its hooks would copy may have failed. isUndecided reports whether a node has yet to renew or lose its lease.
//
// The registration would mark those replicas as topology.Replica.Partial, so that an election ignores them. After a
// power failure, dead primaries are listed as active until their leases expire, and an older disk would then win
// against a replica that no hook has touched. The wait lasts at most one lease.
func AwaitPrimaries(t *topology.Topology, n *topology.Node, isUndecided func(*topology.Node) bool) error {
	if !fsm.MayHavePartialCopies(n) || t.Active(n.ID) {
		return nil
	}
	for _, p := range t.Partitions {
		hasData := p.Replica(n.ID) != nil || t.HasFormerReplica(n.UUID, p.Index)
		if hasData && p.Primary != "" && isUndecided(t.Node(p.Primary)) {
			return fmt.Errorf("rebalance: %s, the primary of %s, has yet to renew its lease or fail", p.Primary, p.ID)
		}
	}
	return nil
}

// checkSoleIncarnation returns an error if the topology records another incarnation of n that is active
// or newer.
func checkSoleIncarnation(t *topology.Topology, n topology.Node) error {
	old := t.NodeByUUID(n.UUID)
	switch {
	case old == nil || old.Incarnation == n.Incarnation:
		return nil
	case old.State == topology.NodeActive:
		return InUseError{old, fmt.Sprintf("node %s is still registered at %s, with the identity of this one at %s: "+
			"after a restart, wait until the lease of the previous process ends; if both run, one is stale or uses "+
			"a copy of the other's DataDir: stop that one, or give it its own NodeID and another, empty DataDir",
			old.ID, old.RaftAddr, n.RaftAddr)}
	case old.Incarnation > n.Incarnation:
		return fmt.Errorf("the DataDir of node %s is older than the one it last used at %s: "+
			"start it with the newer DataDir, or with another, empty one to join as a new node",
			n.ID, old.RaftAddr)
	}
	return nil
}
