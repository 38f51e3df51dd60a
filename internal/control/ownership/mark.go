package ownership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// removalTimeout limits the wait for a committed removal, which a node that has lost the quorum never applies.
const removalTimeout = 5 * time.Second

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
	err := m.config.Commit(ctx, command)
	if !command.InSync && errors.Is(err, topology.ErrConflict) {
		// A concurrent removal came first, or the replica has left. Any new copy begins after the missed write.
		return m.awaitRemoval(ctx, command)
	}
	return err
}

// awaitRemoval waits until this node has applied the change that made a removal unnecessary. The caller of Mark can
// then count the in-sync replicas, as it can after its own removal.
func (m *Manager) awaitRemoval(ctx context.Context, removal fsm.MarkReplica) error {
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	err := m.WaitUntil(ctx, func() (bool, error) {
		replica := m.Topology().Partitions[removal.Partition].Replica(removal.Node)
		return replica == nil || replica.Session != removal.Session || !replica.TakesWrites(), nil
	})
	if err != nil {
		return fmt.Errorf("%w: this node has not applied the removal of %s yet: %w",
			topology.ErrUnavailable, removal.Node, err)
	}
	return nil
}
