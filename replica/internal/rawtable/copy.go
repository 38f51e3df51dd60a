package rawtable

import (
	"cmp"
	"context"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// AddMissing stores those records of a scan whose keys the table lacks, each with its TTL setting and the time that it
// has left. It returns how many it has stored. It is not atomic, and stops at the first error.
func (t *Table) AddMissing(ctx context.Context, records []protocol.Record) (added int, err error) {
	if len(records) == 0 {
		return 0, nil
	}
	_, cancel, err := t.begin(ctx, records[0].Name)
	cancel()
	if err != nil {
		return 0, err
	}
	mutations := make([]protocol.Mutation, len(records))
	writes := make([]*router.ConditionalWrite, len(records))
	for i, record := range records {
		mutations[i] = protocol.Mutation{
			Key: t.Key(record.Name), Value: record.Value, Condition: protocol.IfAbsent,
			TTL: cmp.Or(record.TTL, protocol.NoTTL), InheritsTTL: record.InheritsTTL,
			Remaining: record.Remaining, Deadline: record.Deadline,
		}
		writes[i] = &router.ConditionalWrite{Mutations: mutations[i : i+1]}
	}
	err = router.Merger{Router: t.router, Timeout: t.timeout, Sift: t.refuseExisting}.Write(ctx, writes)
	for _, write := range writes {
		if write.IsApplied {
			added++
		}
	}
	return added, err
}

// refuseExisting is the router.Merger.Sift of AddMissing. A copy that brings back a few lost keys finds most others,
// and each of those would cost two requests. It ignores errors, because the conditions of the writes still decide.
func (t *Table) refuseExisting(ctx context.Context, writes []*router.ConditionalWrite) {
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	keys := make([]protocol.Key, len(writes))
	byName := make(map[string]*router.ConditionalWrite, len(writes))
	for i, write := range writes {
		keys[i] = write.Mutations[0].Key
		byName[keys[i].Name] = write
	}
	router.NewBatch(t.router).ReadKeys(ctx, keys, func(name string, _ *protocol.Record) {
		byName[name].IsRefused = true
	})
}
