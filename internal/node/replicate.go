package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// replicaWait is how long a replica has for a write before it is taken out
	// of the in-sync set.
	replicaWait = time.Second
	// replicaPause is the pause before a write is sent to it again.
	replicaPause = 10 * time.Millisecond
)

// sender sends a write to a node; nil means that the node has it.
type sender func(context.Context, topology.Node) error

// Owned is the ownership of a partition during one write: who else must have it,
// and its place in the order of writes.
type Owned struct {
	// Stamp is the write's; send it along, and store it with the value.
	Stamp topology.Stamp
	// Replicas must have the write: the other nodes that are in-sync or copying.
	// Do not modify it.
	Replicas []topology.Node

	node      *Node
	partition *topology.Partition
}

// Replicate calls send for each of the Replicas, all at once, and returns nil when none can
// become primary without the write.
func (o Owned) Replicate(ctx context.Context, send sender) error {
	return errors.Join(atOnce(o.Replicas, func(n topology.Node) error { return o.replicateTo(ctx, n, send) })...)
}

// replicateTo sends the write to one replica until it has it, or need not.
func (o Owned) replicateTo(ctx context.Context, n topology.Node, send sender) error {
	err := o.node.deliver(ctx, n, send, func() bool { return o.needs(n) })
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("clusterkit: %s has not taken the write: %w: %w", n.ID, context.Cause(ctx), err)
	}
	if o.node.reach.miss(n.ID, missedWrite{o.partition, send}) { // before it asks for its copy
		go o.node.offer(n.ID)
	}
	return o.markOutOfSync(ctx, n, err)
}

// deliver calls send until it succeeds or the write is not due any more, or returns
// why it did not succeed within replicaWait.
func (n *Node) deliver(ctx context.Context, to topology.Node, send sender, due func() bool) error {
	if !due() {
		return nil
	}
	published, unsubscribe := n.published.Subscribe()
	defer unsubscribe()
	try, cancel := context.WithTimeout(ctx, replicaWait)
	defer cancel()
	answers := make(chan error, 1)
	ask := func() { answers <- send(try, to) }
	go ask()
	var again <-chan time.Time
	err := errors.New("no answer")
	for {
		select {
		case answer := <-answers:
			if answer == nil {
				return nil
			}
			err, again = answer, time.After(replicaPause)
		case <-again:
			go ask()
		case <-published:
		case <-try.Done():
			if due() {
				return err
			}
			return nil
		}
		if !due() {
			return nil
		}
	}
}

// needs reports whether a replica must have the write. One that has begun to
// copy since gets it that way, as does one whose copy was refused: its copy waits
// for the writes under way.
func (o Owned) needs(n topology.Node) bool {
	t := o.node.Topology()
	p := t.Partitions[o.partition.Index]
	r := p.Replica(n.ID)
	return t.Receives(p, n.ID) && (r.State == topology.ReplicaInSync ||
		r.Session == o.partition.Replica(n.ID).Session && !o.node.reach.waits(p, r))
}

// markOutOfSync takes a replica out of the in-sync set that has not taken the write.
func (o Owned) markOutOfSync(ctx context.Context, n topology.Node, why error) error {
	err := o.node.Operate(ctx, topology.MarkReplica{
		Partition: o.partition.Index, Epoch: o.partition.Epoch, Node: n.ID, Session: o.partition.Replica(n.ID).Session,
	})
	switch {
	case errors.Is(err, topology.ErrConflict):
		return nil // it copies anew already, or has gone
	case err != nil:
		return fmt.Errorf("%w: %s has not taken the write (%v), and is in-sync still", err, n.ID, why)
	}
	o.node.logger.Warn("a replica is taken out of the in-sync set: it has not taken a write in time, and copies anew",
		"partition", o.partition.ID, "node", n.ID, "waited", replicaWait.String(), "error", why)
	return nil
}

// Mark says, as the owner of a partition, whether a replica is in-sync. That is committed unless
// it needs no telling: it is so already, or the replica is on its way out. Session 0 is whichever
// it has.
func (n *Node) Mark(ctx context.Context, owned Token, nodeID string, session uint64, inSync bool) error {
	t := n.Topology()
	if owned.Partition < 0 || owned.Partition >= len(t.Partitions) {
		return fmt.Errorf("%w: the token names no partition: take it from Token or Acquire", topology.ErrInvalid)
	}
	p := t.Partitions[owned.Partition]
	if p.Epoch != owned.Epoch || p.Primary != n.config.NodeID {
		return topology.ErrNotPrimary
	}
	r := p.Replica(nodeID)
	switch {
	case nodeID == p.Primary:
		return fmt.Errorf("%w: %s is the primary of %s, and in-sync by definition", topology.ErrInvalid, nodeID, p.ID)
	case r == nil && !inSync:
		return nil
	case r == nil:
		return fmt.Errorf("%w: %s holds no replica of %s", topology.ErrInvalid, nodeID, p.ID)
	case session != 0 && r.Session != session:
		return fmt.Errorf("%w: %s copies %s anew", topology.ErrConflict, nodeID, p.ID)
	case r.State != topology.ReplicaLearner && (inSync || r.State != topology.ReplicaInSync):
		return nil
	}
	return n.Operate(ctx, topology.MarkReplica{
		Partition: p.Index, Epoch: p.Epoch, Node: nodeID, Session: r.Session, InSync: inSync,
	})
}
