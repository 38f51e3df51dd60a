package rebalance

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// ManualMove validates an operator's request to move a partition's replica between two nodes, and returns
// the command that starts the move. An empty from selects the primary. If the target already holds an
// in-sync replica, only the primary role moves. The move pins its target when it takes effect.
// Errors wrap [topology.ErrInvalid] or [topology.ErrNotFound]. The function is pure.
func ManualMove(t *topology.Topology, partition, from, to string) (fsm.MoveStart, error) {
	p, err := t.FindPartition(partition)
	if err != nil {
		return fsm.MoveStart{}, err
	}
	if from == "" {
		from = p.Primary
	}
	target, targetReplica := t.Node(to), p.Replica(to)
	switch {
	case p.Primary == "":
		return invalidMove("%s has no primary: wait until it has one", p.ID)
	case p.Move != nil:
		return invalidMove("%s is being moved already (%s to %s, %s): wait until that move finishes",
			p.ID, p.Move.From, p.Move.To, p.Move.Stage)
	case p.Replica(from) == nil:
		return invalidMove("from: %q holds no replica of %s", from, p.ID)
	case target == nil:
		return invalidMove("to: there is no node %q", to)
	case from == to:
		return invalidMove("to: %q is also the source of the move", to)
	case target.Impairment == topology.ImpairmentDiskFull:
		return invalidMove("to: the disk of node %q is full: free some space first", to)
	case target.ForwardOnly:
		return invalidMove("to: node %q has ForwardOnly, so it owns no partitions: choose another node", to)
	case !target.CanTakeReplicas():
		return invalidMove("to: node %q is %s, with intent %q: it accepts no new replicas",
			to, target.State, target.Intent)
	case t.LacksStoreFor(p, target):
		return invalidMove("to: the program of node %q declares no store, so it would lose the data: "+
			"choose another node", to)
	case from == p.Primary && !target.CanBecomePrimary():
		return invalidMove("to: node %q is about to restart, or suspended: "+
			"it cannot become primary until it is stable", to)
	case targetReplica == nil && t.SizeOf(p) > t.DiskUsage().Room(target, topology.WatermarkLow):
		return invalidMove("to: the %d bytes of %s would take node %q above its low disk watermark: "+
			"free some space first", t.SizeOf(p), p.ID, to)
	case targetReplica == nil:
		return replicaMove(p, from, to, topology.ReasonManual), nil
	case targetReplica.State != topology.ReplicaInSync:
		return invalidMove("to: the replica of %s on %q is %s: only an in-sync replica can become primary",
			p.ID, to, targetReplica.State)
	case targetReplica.MachineStopped:
		return invalidMove("to: a state machine of %s has stopped on %q: see clusterkit status", p.ID, to)
	case targetReplica.HasBadData():
		return invalidMove("to: the replica of %s on %q is damaged: wait for its repair", p.ID, to)
	case from != p.Primary:
		return invalidMove("to: %q holds a replica of %s already", to, p.ID)
	}
	return primaryMove(p, to, topology.ReasonManual), nil
}

func invalidMove(format string, args ...any) (fsm.MoveStart, error) {
	return fsm.MoveStart{}, fmt.Errorf("%w: %s", topology.ErrInvalid, fmt.Sprintf(format, args...))
}
