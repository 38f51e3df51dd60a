package rebalance

import (
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/topology"
)

// ErrNotSeen: gossip does not see the node alive yet. Registering again a
// little later helps.
var ErrNotSeen = errors.New("rebalance: gossip does not see the node alive yet")

// ErrNotOver: who has what the node wants, its own earlier run for instance, is not
// known to be over yet. Registering again a little later helps.
var ErrNotOver = errors.New("rebalance: an earlier run is not known to be over yet")

// InUse refuses a registration for as long as another run lives, whose lease tells.
type InUse struct {
	// By is that run as it is registered.
	By *topology.Node
	// What says what it has that n wants, or lacks, and what to do.
	What string
}

func (e InUse) Error() string { return e.What }

// Admit says whether the leader may commit the registration of n: nil, or
// ErrNotSeen, ErrNotOver or InUse, or an error whose text tells the node's operator
// what is wrong and what to do. Pure.
func Admit(t *topology.Topology, members []topology.Member, n topology.Node) error {
	if err := n.Validate(); err != nil {
		return err
	}
	if err := alone(t, n); err != nil {
		return err
	}
	if other, err := t.Misfit(&n); err != nil {
		return InUse{other, err.Error()}
	}
	known := indexMembers(members)
	if old := t.Node(n.ID); old != nil && old.UUID != n.UUID {
		m, seen := known[old.UUID]
		lives := old.State == topology.NodeActive ||
			seen && m.Incarnation >= old.Incarnation && m.State == topology.MemberAlive
		// Two processes cannot have one address: the old one is gone, with its disk,
		// and will be down in a moment.
		gone := old.RaftAddr == n.RaftAddr
		switch {
		case lives && gone:
			return fmt.Errorf("%w: NodeID %s was at %s before, with another DataDir, and is not known to be down yet",
				ErrNotSeen, n.ID, n.RaftAddr)
		case lives:
			return InUse{old, fmt.Sprintf("NodeID %s is in use by a node at %s (this one is at %s): "+
				"choose another NodeID, or stop that node first",
				n.ID, old.RaftAddr, n.RaftAddr)}
		}
	}
	for _, other := range t.Nodes {
		if other.UUID != n.UUID && other.State == topology.NodeActive && other.RaftAddr == n.RaftAddr {
			return InUse{
				other, fmt.Sprintf("RaftAddr %s is in use by node %s: give every node an address of its own",
					n.RaftAddr, other.ID),
			}
		}
	}
	m, seen := known[n.UUID]
	if !seen || m.Incarnation != n.Incarnation || m.State == topology.MemberDead || m.State == topology.MemberLeft {
		return ErrNotSeen
	}
	return nil
}

// alone says whether n is the only run of its identity, as far as is committed.
func alone(t *topology.Topology, n topology.Node) error {
	old := t.NodeByUUID(n.UUID)
	switch {
	case old == nil || old.Incarnation == n.Incarnation:
		return nil
	case old.State == topology.NodeActive:
		return InUse{old, fmt.Sprintf("node %s runs at %s, with the identity of this one at %s: "+
			"one of the two has a copy of the other's DataDir, or was given up while it ran: "+
			"stop it, or wipe this DataDir and choose another NodeID to join as a new node",
			old.ID, old.RaftAddr, n.RaftAddr)}
	case old.Incarnation > n.Incarnation:
		return fmt.Errorf("the DataDir of node %s is older than the one with which it ran at %s last: "+
			"start it with that one, or wipe the whole DataDir to join as a new node",
			n.ID, old.RaftAddr)
	}
	return nil
}
