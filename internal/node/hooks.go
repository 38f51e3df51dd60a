package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/operator"
)

// OnPartitionChange adds a hook that is called when a partition is assigned to a node.
func (n *Node) OnPartitionChange(f hooks.ChangeFunc) {
	n.Splitter.CountDataHook()
	n.hooks.OnPartitionChange(f)
	n.declareDataHook(topology.HookPartitionChange)
}

// OnTransition adds a hook that is called when this node's role in a partition changes.
func (n *Node) OnTransition(f hooks.TransitionFunc) {
	n.Splitter.CountDataHook()
	n.Ownership.AddTransitionHook(n.hooks, f)
	n.declareDataHook(topology.HookTransition)
}

// declareDataHook records that the program has a hook for its data. Registering a hook cannot return an error, so a
// running node with StorageNone terminates with the error that Start would have returned.
func (n *Node) declareDataHook(kind topology.HookSet) {
	n.Stores.hooks.Or(uint32(kind))
	if err := n.Stores.lateHookErr.Load(); err != nil && errors.Is(n.lifecycle.CheckNotStarted(), ErrStarted) {
		n.terminate(*err)
		return
	}
	n.Ownership.NotifySubscribers() // The node updates its record.
}

// Events returns the dispatcher of node and cluster events.
func (n *Node) Events() *hooks.Lifecycle { return n.events }

// OnPosition sets the function that returns the log position of this node's replica of a partition.
// The cluster compares positions to choose the most recent replica as the primary.
func (n *Node) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	n.positions.Callback.Store(&f)
	n.declareDataHook(topology.HookPosition)
	if n.member.Load() != nil && n.Stores.attachedTables() != nil {
		n.logger.Error("OnPosition has no effect", "error", errPositionWithTables)
	}
}

// errPositionWithTables refuses a program that has two sources of positions.
var errPositionWithTables = fmt.Errorf("%w: the program has both OnPosition and tables or locks, and their newest "+
	"data could be on different replicas: remove OnPosition, or run the tables in another cluster", topology.ErrInvalid)

// ReportImpairment commits the impairment of this process; see leadership.Manager.ReportImpairment.
func (n *Node) ReportImpairment(ctx context.Context, impairment topology.Impairment) error {
	if !topology.IsValidImpairment(impairment) {
		return fmt.Errorf("%w: impairment %.80q: use one of the Impairment constants", topology.ErrInvalid, impairment)
	}
	m := n.member.Load()
	if m == nil {
		return ErrNotReady
	}
	ctx, cancel := operator.WithDefaultTimeout(ctx)
	defer cancel()
	return m.leadership.ReportImpairment(ctx, impairment)
}
