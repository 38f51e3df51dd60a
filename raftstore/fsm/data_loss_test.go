package fsm

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// randomDataLoss returns the registration of a running or a restarted process whose store has lost its data.
func (h *history) randomDataLoss(id string) Command {
	old := h.topo.Node(id)
	if old == nil {
		return h.randomRegistration(id)
	}
	n := *old
	n.StoreGeneration++
	n.Incarnation += uint64(h.pick(2))
	return RegisterNode{Node: n}
}

// checkDataLoss verifies that an emptied store never counts as complete without a copy or a recorded loss, and that no
// copy outlasts its report.
func checkDataLoss(before, after *topology.Topology, prev, next *topology.Partition) error {
	for _, old := range prev.Replicas {
		r := next.Replica(old.Node)
		if r == nil {
			continue
		}
		was, is := before.Node(r.Node), after.Node(r.Node)
		restartedVolatile := is.Storage == topology.StorageVolatile && is.Incarnation > was.Incarnation
		reported := is.StoreGeneration > was.StoreGeneration && !restartedVolatile
		isElected := next.Primary == r.Node && (old.Emptied || reported)
		switch {
		case isElected && (next.Losses == prev.Losses || next.Epoch == prev.Epoch):
			return fmt.Errorf("%s: the emptied %s leads without a recorded loss and a new epoch", prev.ID, r.Node)
		case isElected && countWithData(next) > 1:
			return fmt.Errorf("%s: the emptied %s has won against a replica with data", prev.ID, r.Node)
		case !reported || isElected:
			continue
		case r.State == topology.ReplicaInSync || !r.Emptied:
			return fmt.Errorf("%s: %s has reported a loss, but is %+v", prev.ID, r.Node, r)
		}
		for _, other := range next.Replicas {
			if next.Primary != "" && other.State == topology.ReplicaLearner && other.Session != after.Version {
				return fmt.Errorf("%s: the copy to %s has outlasted the loss on %s", prev.ID, other.Node, r.Node)
			}
		}
	}
	return nil
}

func countWithData(p *topology.Partition) (count int) {
	for _, r := range p.Replicas {
		if !r.Emptied {
			count++
		}
	}
	return count
}
