package node

import (
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks"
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

// positionSource holds the application's OnPosition callback. It is safe for concurrent use.
type positionSource struct {
	callback atomic.Pointer[func(partition int) (epoch, sequence uint64)]
	// tables is set before the node joins, if it has durable tables.
	tables tablehost.Replicas
}

// isSet reports whether the application has called OnPosition.
func (s *positionSource) isSet() bool { return s.callback.Load() != nil || s.tables != nil }

// isRequested reports whether the callback is set and t requests a position from the node.
func (s *positionSource) isRequested(t *topology.Topology, nodeID string) bool {
	return s.isSet() && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.NeedsPosition(nodeID)
	})
}

// collect returns the positions that t requests from the node, by partition. The callback must be set.
// It omits the partitions for which the callback fails, and returns the last such fault.
func (s *positionSource) collect(t *topology.Topology, nodeID string) (_ map[int]topology.Position, fault error) {
	positions := make(map[int]topology.Position)
	for i, p := range t.Partitions {
		if !p.NeedsPosition(nodeID) {
			continue
		}
		if s.tables != nil {
			positions[i] = s.tables.Position(i)
			continue
		}
		callback := *s.callback.Load()
		err := guard.Run(func() {
			epoch, sequence := callback(i)
			positions[i] = topology.Position{Known: true, Epoch: epoch, Sequence: sequence}
		})
		if err != nil {
			fault = err
		}
	}
	return positions, fault
}
