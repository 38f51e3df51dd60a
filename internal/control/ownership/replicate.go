package ownership

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	public "github.com/skshohagmiah/clusterkit/topology"
)

const (
	// ReplicaTimeout is how long a replica has to acknowledge a write before the primary removes
	// it from the in-sync set.
	ReplicaTimeout = time.Second
	// sendRetryInterval is the delay before a failed send is repeated.
	sendRetryInterval = 10 * time.Millisecond
)

// SendFunc sends one write to a replica. It returns nil once the replica has stored the write.
type SendFunc func(context.Context, public.Node) error

// Owned describes this node's ownership of a partition during one write.
type Owned struct {
	// Stamp orders the write. Send it to the replicas, and store it with the value.
	Stamp topology.Stamp
	// Replicas are the other nodes that must receive the write: in-sync and lagging replicas, and learners.
	// The slice is shared and must not be modified.
	Replicas []public.Node

	manager   *Manager
	partition *topology.Partition // as it was when the write began
}

// Replicate calls send concurrently for all Replicas, and retries failed sends. It removes a replica
// from the in-sync set after ReplicaTimeout. A nil result guarantees that every node that can
// become the primary has the write.
func (o Owned) Replicate(ctx context.Context, send SendFunc) error {
	errs := make([]error, len(o.Replicas))
	var sends sync.WaitGroup
	for i := range o.Replicas {
		sends.Go(func() { errs[i] = o.replicateTo(ctx, o.Replicas[i], send) })
	}
	sends.Wait()
	return errors.Join(errs...)
}

// replicateTo delivers the write to one replica, or else removes the replica from the in-sync set.
func (o Owned) replicateTo(ctx context.Context, replica public.Node, send SendFunc) error {
	err := o.manager.deliver(ctx, replica, send, func() bool { return o.isNeededBy(replica.ID) })
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("clusterkit: %s did not acknowledge the write: %w: %w", replica.ID, context.Cause(ctx), err)
	}
	// Record the miss first. Once the replica is out of sync, it requests a snapshot.
	firstMiss := o.manager.unreachable.recordMiss(replica.ID, missedWrite{o.partition, send})
	if firstMiss {
		o.manager.config.Go(func() { o.manager.probeUntilReachable(replica.ID) })
	}
	return o.markOutOfSync(ctx, replica.ID, err)
}

// deliver calls send until it succeeds or needed returns false. After ReplicaTimeout it returns
// the last error.
//
// A send to an unreachable replica can hang, so deliver also evaluates needed whenever m.deliveries
// is woken. Every change that can make needed false must wake that set.
func (m *Manager) deliver(ctx context.Context, replica public.Node, send SendFunc, needed func() bool) error {
	changed, unsubscribe := m.deliveries.Subscribe() // before the first check, so that no change is missed
	defer unsubscribe()
	if !needed() {
		return nil
	}
	sendCtx, cancel := context.WithTimeout(ctx, ReplicaTimeout)
	defer cancel()

	results := make(chan error, 1)
	attempt := func() {
		guard.Report(func() error { return send(sendCtx, replica) }, func(err error) { results <- err })
	}
	m.config.Go(attempt)
	var retry <-chan time.Time
	lastErr := errors.New("no response")
	for {
		select {
		case err := <-results:
			if err == nil {
				return nil
			}
			lastErr = err
			retry = time.After(sendRetryInterval)
		case <-retry:
			m.config.Go(attempt)
		case <-changed:
		case <-sendCtx.Done():
			if needed() {
				return lastErr
			}
			return nil
		}
		if !needed() {
			return nil
		}
	}
}

// isNeededBy reports whether a replica must still receive the write. A learner does not need it if
// its snapshot is yet to be taken, because ServeCopy waits for in-flight writes. That is the case
// if the learner has started a new session since the write began, or was refused its snapshot.
func (o Owned) isNeededBy(nodeID string) bool {
	t := o.manager.Topology()
	p := t.Partitions[o.partition.Index]
	if !t.ReceivesWrites(p, nodeID) {
		return false
	}
	replica := p.Replica(nodeID)
	if replica.State != topology.ReplicaLearner {
		return true
	}
	sameSession := replica.Session == o.partition.Replica(nodeID).Session
	return sameSession && !o.manager.unreachable.awaitsSnapshot(p, replica)
}

// markOutOfSync removes a replica that missed the write from the in-sync set.
func (o Owned) markOutOfSync(ctx context.Context, nodeID string, sendErr error) error {
	err := o.manager.config.Commit(ctx, fsm.MarkReplica{
		Partition: o.partition.Index,
		Epoch:     o.partition.Epoch,
		Node:      nodeID,
		Session:   o.partition.Replica(nodeID).Session,
	})
	if errors.Is(err, topology.ErrConflict) {
		return nil // The replica has already started a new session, or was removed.
	}
	if err != nil {
		return fmt.Errorf("%w: %s did not acknowledge the write (%v) and is still in the in-sync set",
			err, nodeID, sendErr)
	}
	o.manager.config.Logger.Warn("replica removed from the in-sync set: write timed out",
		"partition", o.partition.ID, "node", nodeID, "waited", ReplicaTimeout.String(), "error", sendErr)
	return nil
}

// Mark adds a replica to the in-sync set of the token's partition, or removes it. It returns
// topology.ErrNotPrimary if the token is stale. A nonzero session must match the replica's current
// session, or Mark returns topology.ErrConflict. Mark commits nothing if the caller adds a replica
// that is already in-sync, or if the replica is leaving or in the error state.
func (m *Manager) Mark(ctx context.Context, token Token, nodeID string, session uint64, inSync bool) error {
	return m.markReplica(ctx, token, fsm.MarkReplica{Node: nodeID, Session: session, InSync: inSync})
}

// MarkDisconnected removes a replica like Mark, but the removal does not count toward the node's unreachable mark.
func (m *Manager) MarkDisconnected(ctx context.Context, token Token, nodeID string) error {
	return m.markReplica(ctx, token, fsm.MarkReplica{Node: nodeID, Transient: true})
}

// markReplica checks a command against the topology, sets its partition, epoch and session, and commits it.
func (m *Manager) markReplica(ctx context.Context, token Token, command fsm.MarkReplica) error {
	t := m.Topology()
	if token.Partition < 0 || token.Partition >= len(t.Partitions) {
		return fmt.Errorf("%w: the token names no partition: take it from Token or Acquire", topology.ErrInvalid)
	}
	p := t.Partitions[token.Partition]
	if p.Epoch != token.Epoch || p.Primary != m.config.NodeID {
		return topology.ErrNotPrimary
	}
	replica := p.Replica(command.Node)
	switch {
	case command.Node == p.Primary:
		return fmt.Errorf("%w: %s is the primary of %s, and in-sync by definition",
			topology.ErrInvalid, command.Node, p.ID)
	case replica == nil && !command.InSync:
		return nil
	case replica == nil:
		return fmt.Errorf("%w: %s holds no replica of %s", topology.ErrInvalid, command.Node, p.ID)
	case command.Session != 0 && replica.Session != command.Session:
		return fmt.Errorf("%w: %s has restarted its transfer of %s", topology.ErrConflict, command.Node, p.ID)
	}
	if !replica.TakesWrites() || (command.InSync && replica.State == topology.ReplicaInSync) {
		return nil
	}
	command.Partition = p.Index
	command.Epoch = p.Epoch
	command.Session = replica.Session
	return m.config.Commit(ctx, command)
}
