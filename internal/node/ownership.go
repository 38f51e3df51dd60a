package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Token names one period in which one node owns a partition: no other node, and no other
// life of this one, ever has the same (PartitionID, Epoch).
type Token struct {
	PartitionID string
	Partition   int // the index in PartitionID
	Epoch       uint64

	ctx context.Context
}

// Context returns the context that Acquire bound to the ownership; for a token
// from elsewhere it is context.Background().
func (t Token) Context() context.Context {
	if t.ctx == nil {
		return context.Background()
	}
	return t.ctx
}

// Token returns the token of a partition that this node owns now; otherwise
// ErrNotPrimary. It does not block.
func (n *Node) Token(p *topology.Partition) (Token, error) {
	v := n.lookup(p)
	if v == nil || v.split(p) || !v.owns(p.Index) {
		return Token{}, topology.ErrNotPrimary
	}
	now := v.topology.Partitions[p.Index]
	return Token{PartitionID: now.ID, Partition: now.Index, Epoch: now.Epoch}, nil
}

// Acquire waits until this node owns the partition, and returns its token.
func (n *Node) Acquire(ctx context.Context, p *topology.Partition) (Token, error) {
	var token Token
	err := n.until(ctx, func() (owns bool, _ error) {
		if v := n.lookup(p); v != nil && v.split(p) {
			return false, topology.OutcomeConflict.Errorf("%s has become two: look the key up again", p.ID)
		}
		var not error
		token, not = n.Token(p)
		return not == nil, nil
	})
	if err != nil {
		return Token{}, fmt.Errorf("clusterkit: acquire: %w", err)
	}
	held, end := context.WithCancelCause(ctx)
	token.ctx = held
	go func() {
		err := n.until(held, func() (bool, error) { return !n.view.Load().ownsIn(token.Partition, token.Epoch), nil })
		end(cmp.Or(err, error(topology.ErrNotPrimary)))
	}()
	return token, nil
}

// watchOwnership ends the contexts of writes whose ownership has ended, until ctx does.
func (m *member) watchOwnership(ctx context.Context) error {
	return m.until(ctx, func() (bool, error) {
		m.writes.Cancel(topology.ErrNotPrimary, func(partition int) bool { return !m.view.Load().leads(partition) })
		return false, nil
	})
}
