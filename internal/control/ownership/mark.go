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

// MarkOutOfSync removes a replica from the in-sync set of the token's partition. It returns topology.ErrNotPrimary if
// the token is stale. It commits nothing if the replica is gone, leaving, in the error state or awaits its store.
func (m *Manager) MarkOutOfSync(ctx context.Context, token Token, nodeID string) error {
	t := m.Topology()
	if token.Partition < 0 || token.Partition >= len(t.Partitions) {
		return fmt.Errorf("%w: the token names no partition: take it from Write or Token", topology.ErrInvalid)
	}
	p := t.Partitions[token.Partition]
	if p.Epoch != token.Epoch || p.Primary != m.config.NodeID {
		return topology.ErrNotPrimary
	}
	if nodeID == p.Primary {
		return fmt.Errorf("%w: %s is the primary of %s, and in-sync by definition", topology.ErrInvalid, nodeID, p.ID)
	}
	replica := p.Replica(nodeID)
	if replica == nil || !replica.TakesWrites() || t.AwaitsStore(replica) {
		return nil
	}
	command := fsm.MarkReplica{Partition: p.Index, Epoch: p.Epoch, Node: nodeID, Session: replica.Session}
	err := m.config.Commit(ctx, command)
	if errors.Is(err, topology.ErrConflict) {
		// A concurrent removal came first, or the replica has left. Any new copy begins after the missed write.
		return m.awaitRemoval(ctx, command)
	}
	return err
}

// awaitRemoval waits until this node has applied the change that made a removal unnecessary. The caller can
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
