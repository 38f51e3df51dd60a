package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/topology"
)

// operateTimeout bounds an operation whose caller set no deadline.
const operateTimeout = 10 * time.Second

// Operate has commands committed, and applied on this node. It returns the error of
// the first that was not carried out; to ask for what is so already is none. Without commands
// it makes the leader plan at once, without waiting for further nodes to join.
func (n *Node) Operate(ctx context.Context, cmds ...topology.Command) error {
	for _, cmd := range cmds {
		if put, ok := cmd.(topology.PutData); ok { // one that is too large would reach no leader
			if err := topology.ValidateDatum(put.Key, put.Value); err != nil {
				return fmt.Errorf("%w: %w", topology.ErrInvalid, err)
			}
		}
	}
	m := n.member.Load()
	if m == nil {
		return ErrNotReady
	}
	ctx, cancel := withDefaultTimeout(ctx, operateTimeout)
	defer cancel()
	res, err := m.propose(ctx, cmds...)
	if err = cmp.Or(err, res.Err()); err != nil || !res.Changed() {
		return err
	}
	if err := n.WaitVersion(ctx, res.Index); err != nil {
		return fmt.Errorf("clusterkit: the operation was committed, but this node has not applied it yet: %w", err)
	}
	return nil
}

func withDefaultTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

// DrainProgress is how far a drain has come.
type DrainProgress struct {
	// Primaries and Replicas are what the node still leads and holds.
	Primaries, Replicas int
}

// Drain moves every role and every replica of the node to others, roles first, and returns
// when it holds nothing.
func (n *Node) Drain(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	if err := n.Operate(ctx, topology.SetIntent{Node: nodeID, Intent: topology.IntentDrain}); err != nil {
		return err
	}
	return n.awaitEmpty(ctx, nodeID, progress)
}

// awaitEmpty waits until a node holds nothing.
func (n *Node) awaitEmpty(ctx context.Context, nodeID string, progress func(DrainProgress)) error {
	last := DrainProgress{-1, -1}
	return n.await(ctx, func(t *topology.Topology) (bool, error) {
		node := t.Node(nodeID)
		if node == nil {
			return true, nil
		}
		if !node.Draining() {
			return false, fmt.Errorf("%w: the drain of %s was called off", topology.ErrConflict, nodeID)
		}
		var now DrainProgress
		now.Primaries, now.Replicas = t.Held(nodeID)
		if now != last && progress != nil {
			progress(now)
		}
		last = now
		return now.Replicas == 0, nil
	}, func() string {
		return fmt.Sprintf("%s still leads %d partitions and holds %d replicas, and the drain goes on", nodeID,
			last.Primaries, last.Replicas)
	})
}

// await waits until a topology satisfies done; left says what is missing.
func (n *Node) await(ctx context.Context, done func(*topology.Topology) (bool, error), left func() string) error {
	err := n.until(ctx, func() (bool, error) { return done(n.Topology()) })
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("clusterkit: %s: %w", left(), err)
	}
	return err
}

// led counts the partitions that the node leads and another one could lead.
func led(t *topology.Topology, node string) int {
	count := 0
	for _, p := range t.Partitions {
		if p.Primary == node && slices.ContainsFunc(t.Sources(p, node), (*topology.Node).MayLead) {
			count++
		}
	}
	return count
}

// MovePartition moves a replica of a partition from one node to another.
func (n *Node) MovePartition(ctx context.Context, partitionID, from, to string) error {
	t := n.Topology()
	if !t.Founded() {
		return ErrNotReady
	}
	move, err := rebalance.Manual(t, partitionID, from, to)
	if err != nil {
		return err
	}
	return n.Operate(ctx, move)
}

// ResetReplica lets a replica in error (see Replica.Problem) copy again.
func (n *Node) ResetReplica(ctx context.Context, partitionID, nodeID string) error {
	t := n.Topology()
	if !t.Founded() {
		return ErrNotReady
	}
	i := slices.IndexFunc(t.Partitions, func(p *topology.Partition) bool { return p.ID == partitionID })
	if i < 0 {
		return fmt.Errorf("%w: there is no partition %q", topology.ErrNotFound, partitionID)
	}
	return n.Operate(ctx, topology.ResetReplica{Partition: i, Node: nodeID})
}

// PromoteReplica has a node serve offline partitions with the copies that it has, whatever
// they lack.
func (n *Node) PromoteReplica(ctx context.Context, nodeID string, partitionIDs ...string) error {
	var cmds []topology.Command
	t := n.Topology()
	for _, p := range t.Partitions {
		_, offline := t.Waits(p)
		mine := offline && (p.Replica(nodeID) != nil || len(p.Replicas) == 0)
		if mine && len(partitionIDs) == 0 || slices.Contains(partitionIDs, p.ID) {
			cmds = append(cmds, topology.PromoteReplica{Partition: p.Index, Node: nodeID})
		}
	}
	switch {
	case !t.Founded():
		return ErrNotReady
	case t.Node(nodeID) == nil:
		return fmt.Errorf("%w: there is no node %q", topology.ErrNotFound, nodeID)
	case len(cmds) < len(partitionIDs):
		return fmt.Errorf("%w: %d of the partitions %s do not exist, or are named twice", topology.ErrInvalid,
			len(partitionIDs)-len(cmds), strings.Join(partitionIDs, ", "))
	case len(cmds) == 0:
		return fmt.Errorf("%w: no partition is offline of which %s has a copy", topology.ErrConflict, nodeID)
	}
	return n.Operate(ctx, cmds...)
}

// Preview is a dry run: what the planner would do after the change, until it has
// nothing left to do.
func (n *Node) Preview(change topology.Scenario) (topology.Preview, error) {
	t := n.Topology()
	if !t.Founded() {
		return topology.Preview{}, ErrNotReady
	}
	p, err := rebalance.Preview(t, change, n.config.Settings)
	if err != nil {
		return topology.Preview{}, fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	return p, nil
}
