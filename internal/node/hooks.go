package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// OnPartitionChange adds a hook that is called when a partition is assigned to a node.
func (n *Node) OnPartitionChange(f hooks.ChangeFunc) {
	n.splitter.countDataHook()
	n.hooks.OnPartitionChange(f)
	n.declareDataHook(topology.HookPartitionChange)
}

// OnTransition adds a hook that is called when this node's role in a partition changes.
func (n *Node) OnTransition(f hooks.TransitionFunc) {
	n.splitter.countDataHook()
	n.Ownership.AddTransitionHook(n.hooks, f)
	n.declareDataHook(topology.HookTransition)
}

// declareDataHook records that the program has a hook for its data. Registering a hook cannot return an error, so a
// running node with StorageNone terminates with the error that Start would have returned.
func (n *Node) declareDataHook(kind topology.HookSet) {
	n.Stores.hooks.Or(uint32(kind))
	if n.config.Storage == topology.StorageNone && errors.Is(n.lifecycle.checkNotStarted(), ErrStarted) {
		n.terminate(errStoreWithoutStorage)
		return
	}
	n.Ownership.NotifySubscribers() // The node updates its record.
}

// Events returns the dispatcher of node and cluster events.
func (n *Node) Events() *hooks.Lifecycle { return n.events }

// OnPosition sets the function that returns the log position of this node's replica of a partition.
// The cluster compares positions to choose the most recent replica as the primary.
func (n *Node) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	n.positions.callback.Store(&f)
	n.declareDataHook(topology.HookPosition)
	if n.member.Load() != nil && n.Stores.attachedTables() != nil {
		n.logger.Error("OnPosition has no effect", "error", errPositionWithTables)
	}
}

// positionSource provides the positions of the tables or of the application's data. A program cannot have both, because
// each could be newest on another replica. It is safe for concurrent use.
type positionSource struct {
	callback atomic.Pointer[func(partition int) (epoch, sequence uint64)]
	// These fields are set before the node joins, if the program declares tables.
	tables        tablehost.Replicas
	durableTables bool
}

// isSet reports whether the node reports positions.
func (s *positionSource) isSet() bool {
	return s.durableTables || (s.tables == nil && s.callback.Load() != nil)
}

// isRequested reports whether the node reports positions, and t waits for one.
func (s *positionSource) isRequested(t *topology.Topology, nodeID string) bool {
	return s.isSet() && slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.NeedsPosition(nodeID)
	})
}

// collect returns the positions that t requests from the node, by partition index. It requires isSet. It omits the
// partitions whose position it cannot read, and returns the last such fault.
func (s *positionSource) collect(
	ctx context.Context, t *topology.Topology, nodeID string,
) (_ map[int]fsm.PositionReport, fault error) {
	reports := make(map[int]fsm.PositionReport)
	for i, p := range t.Partitions {
		if !p.NeedsPosition(nodeID) {
			continue
		}
		report := fsm.PositionReport{Epoch: p.Epoch}
		var err error
		if s.tables != nil {
			report.Last, report.Committed, err = s.tables.Position(ctx, i, t.Version)
		} else {
			report.Last.Known = true
			err = guard.Run(func() { report.Last.Epoch, report.Last.Sequence = (*s.callback.Load())(i) })
		}
		if err != nil {
			fault = err
			continue
		}
		reports[i] = report
	}
	return reports, fault
}

// errPositionWithTables refuses a program that has two sources of positions.
var errPositionWithTables = fmt.Errorf("%w: the program has both OnPosition and tables or locks, and their newest "+
	"data could be on different replicas: remove OnPosition, or run the tables in another cluster", topology.ErrInvalid)
