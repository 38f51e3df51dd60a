package node

import (
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/topology"
)

// OnPartitionChange adds a hook that is called when a partition is assigned to a node.
func (n *Node) OnPartitionChange(f hooks.ChangeFunc) {
	n.splitter.countDataHook()
	n.hooks.OnPartitionChange(f)
}

// OnTransition adds a hook that is called when this node's role in a partition changes.
func (n *Node) OnTransition(f hooks.TransitionFunc) {
	n.splitter.countDataHook()
	n.hooks.OnTransition(f)
}

// Events returns the dispatcher of node and cluster events.
func (n *Node) Events() *hooks.Lifecycle { return n.events }

// OnPosition sets the function that returns the log position of this node's replica of a partition.
// The cluster compares positions to choose the most recent replica as the primary.
func (n *Node) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	n.positions.callback.Store(&f)
}

// positionSource provides the positions of the application's data and of the tables. It is safe for concurrent use.
type positionSource struct {
	callback atomic.Pointer[func(partition int) (epoch, sequence uint64)]
	// These fields are set before the node joins, if the program declares tables.
	tables        tablehost.Replicas
	durableTables bool
}

// isSet reports whether the node reports positions.
func (s *positionSource) isSet() bool { return s.callback.Load() != nil || s.durableTables }

// isRequested reports whether the node reports positions, and t waits for one.
func (s *positionSource) isRequested(t *topology.Topology, nodeID string) bool {
	return s.isSet() && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return fsm.AwaitsPositions(t, p, nodeID)
	})
}

// collect returns the positions that t requests from the node. It requires isSet. It omits the partitions that are
// still receiving their tables. It also omits those for which the callback fails, and returns the last such fault.
func (s *positionSource) collect(t *topology.Topology, nodeID string) (_ fsm.ReportPositions, fault error) {
	callback := s.callback.Load()
	application := make(map[int]topology.Position)
	tables := make(map[int]topology.Position)
	for i, p := range t.Partitions {
		if !fsm.AwaitsPositions(t, p, nodeID) {
			continue
		}
		if s.tables != nil {
			position := s.tables.Position(i)
			if position.Compare(fsm.PendingTableTransfer(t, p).Position) < 0 {
				continue
			}
			tables[i] = position
		}
		if callback == nil {
			continue
		}
		err := guard.Run(func() {
			epoch, sequence := (*callback)(i)
			application[i] = topology.Position{Known: true, Epoch: epoch, Sequence: sequence}
		})
		if err != nil {
			fault = err
		}
	}
	switch {
	case callback == nil:
		return fsm.ReportPositions{Node: nodeID, Positions: tables}, nil
	case s.tables == nil:
		return fsm.ReportPositions{Node: nodeID, Positions: application}, fault
	}
	return fsm.ReportPositions{Node: nodeID, Positions: application, TablePositions: tables}, fault
}
