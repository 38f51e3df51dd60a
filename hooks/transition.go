package hooks

import (
	"context"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Transition describes a change of this node's assignment for one partition. It is converted to
// clusterkit.Transition, which documents the fields and what each role asks of the application.
type Transition struct {
	PartitionID   string
	Partition     int
	Epoch         uint64
	Session       uint64
	Version       uint64
	Before, After topology.Role
	Sources       []public.Node
	Primary       *public.Node
	Targets       []public.Node
	Reason        string
	Stage         topology.MoveStage
	Resumed       bool
	Attempt       int
}

// localRevocation is the assignment of a primary that has lost its lease, and of every partition on a stopping node.
// The cluster does not know it, so it needs no acknowledgement. Only a store that may be a primary receives it.
var localRevocation = topology.Assignment{Role: topology.RoleRevoked}

// TransitionFunc is a hook that applies a change of this node's role for a partition.
// ClusterKit.OnTransition documents how it is called. The hooks of one partition run in registration
// order, and each receives its own deep copy of t.
type TransitionFunc func(ctx context.Context, t Transition) error

// Split describes how one partition divides into two. The data stays on the same nodes.
type Split struct {
	// From is the index of the existing partition.
	From int
	// Into is the index of the new partition, which takes over some of From's keys.
	Into int
	// Locate returns the index of the partition that a key belongs to after the split.
	Locate func(key string) int
}

// ChangeFunc is a hook that reports that copyTo must obtain a partition's data from copyFrom.
// copyFrom is an active in-sync replica, or nil if there is none. The hook may keep or modify both
// nodes.
//
// When: on every node, after that node has applied the commit that requests the copy. On copyTo, the
// hook must perform the copy: copy.go says when it counts as complete, and a panic is retried. On other
// nodes the call is only a notification, and a panic is not retried.
//
// Goroutine: a background goroutine. Calls for one partition, including TransitionFunc calls, run one
// at a time. Calls for different partitions run concurrently, up to Config.Parallel.
//
// Blocking: allowed, but the hook has no context, so it cannot be canceled. It delays the partition's
// other hooks on this node until it returns.
//
// Skipping: a copy that is aborted before the hook's turn is not reported. A pending copy may be
// reported again after a restart, or after another hook is registered.
type ChangeFunc func(partitionID string, copyFrom, copyTo *public.Node)

// newTransition returns the Transition that takes node self from role before to assignment after. The
// result shares memory with t, so it must be cloned before a hook receives it.
func newTransition(
	t *topology.Topology, self string, p *topology.Partition, before topology.Role, after topology.Assignment,
) Transition {
	tr := Transition{
		PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch, Session: after.Session, Version: t.Version,
		Before: before, After: after.Role,
	}
	if p.Move != nil {
		tr.Reason, tr.Stage = string(p.Move.Reason), p.Move.Stage
	}
	if p.Primary != "" {
		tr.Primary = t.Node(p.Primary).Public()
	}
	for _, n := range t.Sources(p, self) {
		tr.Sources = append(tr.Sources, *n.Public())
	}
	if after.Role == topology.RolePrimary {
		tr.Targets = topology.PublicNodes(t.WriteTargets(p))
	}
	return tr
}

// clone returns a deep copy of t.
func (t Transition) clone() Transition {
	t.Sources = cloneNodes(t.Sources)
	t.Targets = cloneNodes(t.Targets)
	t.Primary = cloneNode(t.Primary)
	return t
}

func cloneNodes(nodes []public.Node) []public.Node {
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i] = *cloneNode(&nodes[i])
	}
	return nodes
}

// cloneNode returns a deep copy of n, or nil if n is nil.
func cloneNode(n *public.Node) *public.Node {
	if n == nil {
		return nil
	}
	clone := *n
	clone.Services = maps.Clone(n.Services)
	return &clone
}

// needsDelivery reports whether the hooks must be called for an assignment. That is the case if:
//   - it differs from the last delivered assignment;
//   - an attempt since the last delivery did not succeed, so the hooks must either retry it or learn
//     that its role has ended; or
//   - some hooks have not handled it yet. A new hook is not called for the role none.
func needsDelivery(delivered, attempted, assignment topology.Assignment, pendingHooks int) bool {
	return assignment != delivered ||
		attempted != (topology.Assignment{}) ||
		(pendingHooks > 0 && assignment.Role != topology.RoleNone)
}

// mustKeepData reports whether an assignment has to wait, because its hooks would overwrite or delete data that may be
// the newest. An offline partition has yet to find its newest replica, and an absentee has yet to report its position.
func mustKeepData(p *topology.Partition, self string, assignment topology.Assignment) bool {
	switch assignment.Role {
	case topology.RoleLearner, topology.RoleOut:
		return p.Primary == "" || p.Absentee(self) != nil
	case topology.RoleNone:
		return p.Absentee(self) != nil
	}
	return false
}

// applicableHooks returns those of the given hooks that handle the assignment. TransitionFuncs handle
// every role. ChangeFuncs handle only the role learner.
func applicableHooks(
	assignment topology.Assignment, transitions []TransitionFunc, changes []ChangeFunc,
) ([]TransitionFunc, []ChangeFunc) {
	if assignment.Role != topology.RoleLearner {
		changes = nil
	}
	return transitions, changes
}

// copyID identifies one copy of a partition to a node.
type copyID struct {
	node    string
	session uint64
}

// remoteCopies returns the pending and completed copies of p to nodes other than self. Completed
// copies are included because a copy may start and finish between two reconciliations. A learner that
// is down is left out, because it gets a new session when it returns.
func remoteCopies(t *topology.Topology, p *topology.Partition, self string) []copyID {
	return filterCopies(p, self, t.Active)
}

// completedCopies returns the copies of p to nodes other than self that are already complete.
func completedCopies(p *topology.Partition, self string) []copyID {
	return filterCopies(p, self, func(string) bool { return false })
}

// filterCopies returns the complete copies, and those of the learners whose nodes satisfy include. It leaves out self,
// but not the primary, whose replica would otherwise look like a new copy after a handover. p may be nil.
func filterCopies(p *topology.Partition, self string, include func(nodeID string) bool) []copyID {
	if p == nil {
		return nil
	}
	var out []copyID
	for _, r := range p.Replicas {
		isComplete := r.State == topology.ReplicaInSync || r.State == topology.ReplicaLagging // Only tables can lag.
		if r.Node != self && !r.Readmitted && (isComplete || (r.State == topology.ReplicaLearner && include(r.Node))) {
			out = append(out, copyID{node: r.Node, session: r.Session})
		}
	}
	return out
}
