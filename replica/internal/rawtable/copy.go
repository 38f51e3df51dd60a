package rawtable

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// concurrentAdds limits the writes that AddMissing has in flight. Each key needs a write of its own, because a failed
// condition refuses a whole write.
const concurrentAdds = 64

// AddMissing stores those records of a scan whose keys the table lacks, each with its TTL setting and the time that it
// has left. It returns how many it has stored. It is not atomic, and stops at the first error.
func (t *Table) AddMissing(ctx context.Context, records []protocol.Record) (int, error) {
	var added atomic.Int64
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(concurrentAdds)
	for _, record := range records {
		options := WriteOptions{condition: protocol.IfAbsent, ttl: cmp.Or(record.TTL, protocol.NoTTL)}
		writes.Go(func() error {
			err := t.write(ctx, protocol.Mutation{
				Key: t.Key(record.Name), Value: record.Value,
				InheritsTTL: record.InheritsTTL, Remaining: record.Remaining, Deadline: record.Deadline,
			}, options)
			if err == nil {
				added.Add(1)
			} else if !errors.Is(err, tableerr.ErrConditionFailed) {
				return err
			}
			return nil
		})
	}
	err := writes.Wait()
	return int(added.Load()), err
}
