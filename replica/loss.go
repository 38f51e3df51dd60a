package replica

import (
	"context"
	"encoding/binary"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

// Losses returns how often the partition of a key has begun again without changes that were
// answered: all its Volatile replicas had ended, or an operator has given its copies up. While the
// number is the same, a key that is absent was removed, or has expired. It is for callers and for
// functions of Reconcile; on nodes ClusterKit.OnDataLoss tells without being asked.
//
// Errors: ErrUnavailable with that of ctx.
func (t *Table[S]) Losses(ctx context.Context, key string) (uint64, error) {
	b, err := t.asker.ask(ctx, key, fields.Append([]byte{askLosses}, rowOf(t.name, key)))
	n, _ := binary.Uvarint(b)
	return n, err
}

// losses answers as the primary.
func (c *core) losses(p *clusterkit.Partition) []byte {
	if err := c.host.Read(p, func(host.State) {}); err != nil {
		return unable(err)
	}
	return binary.AppendUvarint(say(tellDone, 0), p.Losses)
}
