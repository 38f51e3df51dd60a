package ownership

import (
	"cmp"
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Token is a fencing token. It identifies one period in which one node owns a partition. No other
// node, and no other incarnation of this node, ever receives the same PartitionID and Epoch.
type Token struct {
	// PartitionID is the partition's name, such as "partition-7".
	PartitionID string
	// Partition is the partition's index.
	Partition int
	// Epoch increases each time the partition gets a new primary, and with each restore.
	Epoch uint64
}

// Token returns the fencing token of a partition that this node owns now. Otherwise it returns
// topology.ErrNotPrimary. It does not block.
func (l Lookups) Token(p *public.Partition) (Token, error) {
	v := l.viewContaining(p)
	if v == nil || v.predatesSplit(p.Version) || !v.owns(p.Index) {
		return Token{}, topology.ErrNotPrimary
	}
	current := v.topology.Partitions[p.Index]
	return Token{PartitionID: current.ID, Partition: current.Index, Epoch: current.Epoch}, nil
}

// Acquire waits until this node owns the partition, and returns its fencing token. The returned
// context derives from ctx, and is canceled when the node loses the partition.
// Acquire returns topology.ErrConflict if the partition has been split.
func (m *Manager) Acquire(ctx context.Context, partition *topology.Partition) (Token, context.Context, error) {
	l, p := m.Lookups(), partition.Public()
	var token Token
	err := m.WaitUntil(ctx, func() (bool, error) {
		if v := l.viewContaining(p); v != nil && v.predatesSplit(p.Version) {
			return false, fsm.OutcomeConflict.Errorf("%s was split: look the key up again", p.ID)
		}
		var notPrimary error
		token, notPrimary = l.Token(p)
		return notPrimary == nil, nil
	})
	if err != nil {
		return Token{}, nil, fmt.Errorf("clusterkit: acquire: %w", err)
	}

	ownedCtx, cancel := context.WithCancelCause(ctx)
	m.config.Go(func() {
		err := m.WaitUntil(ownedCtx, func() (bool, error) {
			return !m.view.Load().ownsInEpoch(token.Partition, token.Epoch), nil
		})
		cancel(cmp.Or(err, error(topology.ErrNotPrimary)))
	})
	return token, ownedCtx, nil
}
