// Package operator executes the operations behind clusterkit.Admin and the POST endpoints. It is not public API.
//
// To drain node-3, for example, [Operator.Drain] proposes a command, and then follows the published topologies until
// node-3 is empty. An operation that only commits a command needs no code here: pass it to [Operator.Operate].
package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/admission"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
	"github.com/skshohagmiah/clusterkit/rebalance"
)

const (
	// operateTimeout limits an operation whose context has no deadline.
	operateTimeout = 10 * time.Second
	// splitRetryInterval is how long writes continue after a split has waited in vain for a lagging replica.
	splitRetryInterval = 2 * time.Second
	// rejoinTimeout is how long an announced restart waits for lagging replicas.
	rejoinTimeout = 5 * time.Second
)

// Operator executes operations through one node. Its methods are safe for concurrent use.
type Operator struct {
	// Store points to nil without package store. Set it before the first call.
	Store *atomic.Pointer[attach.Store]

	config    *config.Config
	ownership *ownership.Manager
	proposer  func() *propose.Proposer
	tables    func() attach.Tables
}

// New returns an Operator. proposer returns nil until the node has found its cluster, and tables if it has none.
func New(
	c *config.Config, manager *ownership.Manager, proposer func() *propose.Proposer, tables func() attach.Tables,
) *Operator {
	return &Operator{config: c, ownership: manager, proposer: proposer, tables: tables}
}

// Operate commits the commands as one entry, and waits until this node has applied it. It returns
// the error of the first rejected command. A command that changes nothing is not an error.
// Without commands, Operate makes the leader plan immediately with rebalance.Input.SkipDelays.
func (o *Operator) Operate(ctx context.Context, cmds ...fsm.Command) error {
	for _, cmd := range cmds {
		// Validate data here, because an oversized value could not even be sent to the leader.
		if err := fsm.CheckDataChange(cmd); err != nil {
			return err
		}
	}
	proposer := o.proposer()
	if proposer == nil {
		return ownership.ErrNotReady
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	before, voters := o.ownership.Topology(), proposer.Store.Voters()
	result, err := proposer.Propose(ctx, cmds...)
	err = o.awaitApplied(ctx, result, err)
	for _, cmd := range cmds {
		if restart, ok := cmd.(fsm.ExpectRestart); ok && err == nil && restart.TTL > 0 && !restart.Force {
			err = o.confirmRestart(ctx, restart.Node, before, voters)
		}
	}
	return err
}

// confirmRestart waits for the lagging replicas that an announced restart counts on. Only their return shows that they
// are slow, and not stuck. If they stay out, it withdraws the announcement, unless that existed before.
func (o *Operator) confirmRestart(ctx context.Context, id string, before *topology.Topology, voters []string) error {
	ctx, cancel := context.WithTimeout(ctx, rejoinTimeout)
	defer cancel()
	var refusal error
	err := o.ownership.WaitUntil(ctx, func() (bool, error) {
		refusal = admission.CheckAbsence(o.ownership.Topology(), voters, id, topology.AbsenceStop)
		return refusal == nil, nil
	})
	if n := before.Node(id); err != nil && (n == nil || n.RestartTTL == 0) {
		_ = o.Operate(context.WithoutCancel(ctx), fsm.ExpectRestart{Node: id}) // Otherwise it ends with its TTL.
	}
	return cmp.Or(refusal, err)
}

// Acknowledge is like Operate for one acknowledgement, which shares its proposal with others. It may give up after
// the timeout of the propose.Outbox, even if ctx allows more time.
func (o *Operator) Acknowledge(ctx context.Context, ack fsm.Command) error {
	proposer := o.proposer()
	if proposer == nil {
		return ownership.ErrNotReady
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	result, err := proposer.CopyAcks.Post(ack).Wait(ctx)
	return o.awaitApplied(ctx, result, err)
}

// awaitApplied takes the results of a proposal. It returns their error, or waits until this node has applied the entry.
func (o *Operator) awaitApplied(ctx context.Context, result fsm.Result, err error) error {
	if err := cmp.Or(err, result.Err()); err != nil || !result.Changed() {
		return err
	}
	if err := o.ownership.WaitVersion(ctx, result.Index); err != nil {
		return fmt.Errorf("clusterkit: the operation was committed, but this node has not applied it yet: %w", err)
	}
	return nil
}

// WithDefaultTimeout adds operateTimeout to ctx unless it already has a deadline.
func WithDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, operateTimeout)
}

// DrainProgress describes what remains on a draining node.
type DrainProgress struct {
	// Primaries counts the partitions that the node still leads, and Replicas those that it still holds.
	Primaries, Replicas int
}

// Drain moves a node's replicas and primary roles to other nodes, and waits until it is empty.
// If progress is not nil, Drain calls it whenever the counts change.
func (o *Operator) Drain(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	if err := o.Operate(ctx, fsm.SetIntent{Node: nodeID, Intent: topology.IntentDrain}); err != nil {
		return err
	}
	return o.AwaitDrained(ctx, nodeID, progress)
}

// AwaitDrained waits until a node holds no replicas or has been removed.
// It returns topology.ErrConflict if the drain is canceled.
func (o *Operator) AwaitDrained(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	last := DrainProgress{Primaries: -1, Replicas: -1} // impossible counts, so that the first ones are reported
	return o.awaitTopology(ctx, func(t *topology.Topology) (bool, error) {
		record := t.Node(nodeID)
		if record == nil {
			return true, nil
		}
		if !record.Draining() {
			return false, fmt.Errorf("%w: the drain of %s was canceled", topology.ErrConflict, nodeID)
		}
		var current DrainProgress
		current.Primaries, current.Replicas = t.ReplicaCounts(nodeID)
		if current != last && progress != nil {
			progress(current)
		}
		last = current
		return current.Replicas == 0, nil
	}, func() string {
		text := fmt.Sprintf("%s still leads %d partitions and holds %d replicas, and the drain continues", nodeID,
			last.Primaries, last.Replicas)
		if shortage := health.RoomShortage(o.ownership.Topology()); shortage != "" {
			text += "; " + shortage
		}
		return text
	})
}

// awaitTopology waits until a published topology satisfies condition.
// If ctx is done first, the error includes the text from describePending.
func (o *Operator) awaitTopology(
	ctx context.Context, condition func(*topology.Topology) (bool, error), describePending func() string,
) error {
	err := o.ownership.WaitUntil(ctx, func() (bool, error) { return condition(o.ownership.Topology()) })
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("clusterkit: %s: %w", describePending(), err)
	}
	return err
}

// MovePartition starts to move a replica of a partition from one node to another.
func (o *Operator) MovePartition(ctx context.Context, partitionID, from, to string) error {
	t := o.ownership.Topology()
	if !t.Bootstrapped() {
		return ownership.ErrNotReady
	}
	move, err := rebalance.ManualMove(t, partitionID, from, to)
	if err != nil {
		return err
	}
	return o.Operate(ctx, move)
}

// UnpinPartition releases the pins of a partition.
func (o *Operator) UnpinPartition(ctx context.Context, partitionID string) error {
	p, err := o.partition(partitionID)
	if err != nil {
		return err
	}
	return o.Operate(ctx, fsm.Unpin{Partition: p.Index})
}

// ResetReplica clears the error of a failed replica, so that it copies the partition again.
func (o *Operator) ResetReplica(ctx context.Context, partitionID, nodeID string) error {
	p, err := o.partition(partitionID)
	if err != nil {
		return err
	}
	return o.Operate(ctx, fsm.ResetReplica{Partition: p.Index, Node: nodeID})
}

// partition returns the partition with the given ID.
func (o *Operator) partition(partitionID string) (*topology.Partition, error) {
	t := o.ownership.Topology()
	if !t.Bootstrapped() {
		return nil, ownership.ErrNotReady
	}
	return t.FindPartition(partitionID)
}

// PromoteReplica makes a node the primary of offline partitions, even if its replicas are missing
// writes (an unclean election). Without partitionIDs, it selects every offline partition that has a
// replica on the node or no replica at all, and for a new node all of them. For a listed partition that is online
// and has no intact replica, it accepts the loss of the damaged keys, and of the state that a machine has lost.
// A running replica that is newer wins instead of the node. It also ends the wait of a primary for its witnesses.
func (o *Operator) PromoteReplica(ctx context.Context, nodeID string, partitionIDs ...string) error {
	o.awaitPositions(ctx)
	var resumed []string
	if store := o.Store.Load(); store != nil {
		resumed = (*store).EndWait(ctx, nodeID, partitionIDs)
	}
	var cmds []fsm.Command
	t := o.ownership.Topology()
	for _, p := range t.Partitions {
		_, offline := t.OfflineStatus(p)
		promotable := offline && (p.Replica(nodeID) != nil || len(p.Replicas) == 0 || t.MayPromoteEmpty(p, nodeID))
		if (promotable && len(partitionIDs) == 0) ||
			(slices.Contains(partitionIDs, p.ID) && !slices.Contains(resumed, p.ID)) {
			discard := p.Primary != "" && p.NoIntactReplica()
			if tables := o.tables(); discard && tables != nil && t.HasMachines() {
				if err := tables.CheckPromotion(ctx, p); err != nil {
					return err
				}
			}
			cmds = append(cmds, fsm.PromoteReplica{Partition: p.Index, Node: nodeID, DiscardDamaged: discard})
		}
	}
	switch {
	case !t.Bootstrapped():
		return ownership.ErrNotReady
	case t.Node(nodeID) == nil:
		return fmt.Errorf("%w: there is no node %q", topology.ErrNotFound, nodeID)
	case len(cmds) == 0 && len(resumed) > 0:
		return nil
	case len(cmds)+len(resumed) < len(partitionIDs):
		return fmt.Errorf("%w: %d of the partitions %s do not exist, or are named twice", topology.ErrInvalid,
			len(partitionIDs)-len(cmds), strings.Join(partitionIDs, ", "))
	case len(cmds) == 0:
		return fmt.Errorf("%w: no offline partition has a replica on %s", topology.ErrConflict, nodeID)
	}
	return o.Operate(ctx, cmds...)
}

// awaitPositions gives the running replicas of offline partitions a moment to report their positions.
func (o *Operator) awaitPositions(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout/2)
	defer cancel()
	// After a timeout, the state machine refuses the promotion and names the silent node.
	_ = o.ownership.WaitUntil(ctx, func() (bool, error) {
		t := o.ownership.Topology()
		return !slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
			election, _ := t.Election(p)
			return p.Primary == "" && len(election.Silent) > 0
		}), nil
	})
}

// Preview simulates a change, and returns everything that the planner would do in response.
// It commits nothing.
func (o *Operator) Preview(change topology.Scenario) (topology.Preview, error) {
	t := o.ownership.Topology()
	if !t.Bootstrapped() {
		return topology.Preview{}, ownership.ErrNotReady
	}
	preview, err := rebalance.Preview(t, change, o.config.Settings)
	if err != nil {
		return topology.Preview{}, fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	return preview, nil
}

// AnnounceRestart announces that this node will be down for at most ttl, and waits until other nodes
// have taken over its primary roles. A zero ttl withdraws the announcement. AnnounceRestart returns
// topology.ErrConflict if the cluster cannot spare the node now.
func (o *Operator) AnnounceRestart(ctx context.Context, ttl time.Duration) error {
	id := o.config.NodeID
	if err := o.Operate(ctx, fsm.ExpectRestart{Node: id, TTL: ttl}); err != nil || ttl == 0 {
		return err
	}
	remaining := 0
	return o.awaitTopology(ctx, func(t *topology.Topology) (bool, error) {
		remaining = membership.CountTransferablePrimaries(t, id)
		return remaining == 0, nil
	}, func() string { return fmt.Sprintf("this node still leads %d partitions", remaining) })
}

// SafeToStop reports whether the cluster would keep all partitions and its Raft quorum if the given
// node stopped now. It treats nodes that have announced a restart as already stopped.
func (o *Operator) SafeToStop(nodeID string) topology.StopCheck {
	t := o.ownership.Topology()
	check := t.SafeToStop(nodeID)
	proposer := o.proposer()
	if proposer == nil || t.Node(nodeID) == nil {
		return check
	}
	if !proposer.Peers.HasQuorum() {
		check.Safe = false
		check.Reasons = append(check.Reasons, "this node reaches no quorum: its view of the other nodes may be stale")
	}
	if risk := admission.StopQuorumRisk(t, proposer.Store.Voters(), nodeID); risk != "" {
		check.Safe = false
		check.Reasons = append(check.Reasons, risk)
	}
	return check
}

// SplitPartitions raises the partition count to count by splitting every partition, and waits for
// the split to finish. It returns topology.ErrConflict if the split is refused or aborted.
//
// Writes stop during a split, so one attempt waits only briefly for a lagging replica. SplitPartitions repeats the
// attempt until the replica has worked off its backlog, or ctx is done.
func (o *Operator) SplitPartitions(ctx context.Context, count int) error {
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	hasEnded := func(t *topology.Topology) (bool, error) { return t.Splitting == nil, nil }
	describePending := func() string { return "the split continues, and waits for jobs, writes or lagging replicas" }
	for {
		if err := o.Operate(ctx, fsm.Split{Count: count}); err != nil {
			return err
		}
		if err := o.awaitTopology(ctx, hasEnded, describePending); err != nil {
			return err
		}
		switch t := o.ownership.Topology(); {
		case len(t.Partitions) >= count:
			return nil
		case !t.HasLaggingReplica():
			return fsm.OutcomeConflict.Errorf("the split was aborted, and nothing has changed: " +
				"a write took too long, or a node was lost; try again")
		case !wakeup.Sleep(ctx, splitRetryInterval):
			return fsm.OutcomeConflict.Errorf("the split was aborted, and nothing has changed: " +
				"a lagging replica has not caught up; reduce the writes, or drain its node, and try again")
		}
	}
}
