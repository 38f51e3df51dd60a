package rebalance

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Manual returns the move that an operator asks for: the replica of a partition
// on from goes to to. "" as from means the primary. A target that is an in-sync
// replica takes over the primary role, and nothing is copied. The error, an
// ErrInvalid or ErrNotFound, says what is wrong and what would do. Pure.
func Manual(t *topology.Topology, partition, from, to string) (topology.MoveStart, error) {
	i := slices.IndexFunc(t.Partitions, func(p *topology.Partition) bool { return p.ID == partition })
	if i < 0 {
		return topology.MoveStart{}, fmt.Errorf("%w: there is no partition %q: there are partition-0 to partition-%d",
			topology.ErrNotFound, partition, len(t.Partitions)-1)
	}
	p := t.Partitions[i]
	if from == "" {
		from = p.Primary
	}
	target, held := t.Node(to), p.Replica(to)
	switch {
	case p.Primary == "":
		return refuse("%s has no primary: it cannot be moved before it has one", p.ID)
	case p.Move != nil:
		return refuse("%s is being moved already (%s to %s, %s): wait until that is over",
			p.ID, p.Move.From, p.Move.To, p.Move.Stage)
	case p.Replica(from) == nil:
		return refuse("from: %q holds no replica of %s", from, p.ID)
	case target == nil:
		return refuse("to: there is no node %q", to)
	case from == to:
		return refuse("to: %q is where it is", to)
	case !target.Eligible():
		return refuse("to: node %q is %s, with intent %q: it takes nothing new", to, target.State, target.Intent)
	case from == p.Primary && !target.MayLead():
		return refuse("to: node %q is about to restart, or comes and goes: "+
			"it leads nothing now, wait until that is over", to)
	case held == nil:
		return move(p, from, to, topology.ReasonManual), nil
	case held.State != topology.ReplicaInSync:
		return refuse("to: the replica of %s on %q is %s: only an in-sync one can take the primary role",
			p.ID, to, held.State)
	case from != p.Primary:
		return refuse("to: %q holds a replica of %s already", to, p.ID)
	}
	return moveRole(p, to, topology.ReasonManual), nil
}

func refuse(format string, args ...any) (topology.MoveStart, error) {
	return topology.MoveStart{}, fmt.Errorf("%w: %s", topology.ErrInvalid, fmt.Sprintf(format, args...))
}
