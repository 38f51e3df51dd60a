package rawtable

import (
	"context"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Query runs a query of a state machine on the primary of a key, and returns the answer.
func (t *Table) Query(ctx context.Context, key string, query protocol.Method) (_ []byte, err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, query.Name, t.name)
	defer span.End(&err)
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return nil, err
	}
	request := protocol.Request{Op: protocol.OpQuery, Keys: []protocol.Key{t.Key(key)}, Method: query}
	response, err := t.Send(ctx, key, &request)
	return response.Result, err
}

// QueryAll runs a query on the primary of every partition, and passes the results to decode. The table must be valid.
func (t *Table) QueryAll(
	ctx context.Context, query protocol.Method, decode func([]router.PartitionResult) error,
) (err error) {
	ctx, span := t.router.Tracer().StartCall(ctx, query.Name, t.name)
	defer span.End(&err)
	ctx, cancel := withDefaultTimeout(ctx, t.timeout)
	defer cancel()
	if !t.isVerified() {
		if err := t.verifyOnAnyNode(ctx, ""); err != nil {
			return err
		}
	}
	request := protocol.Request{Op: protocol.OpQuery, Keys: []protocol.Key{t.Key("")}, Method: query}
	results, err := t.router.ReadAll(ctx, &request)
	if err != nil {
		return err
	}
	return decode(results)
}

// WatchQuery waits for the answer to a Query that has returned ErrNoAnswer. It has no default timeout.
func (t *Table) WatchQuery(ctx context.Context, key string, query protocol.Method) ([]byte, error) {
	if err := t.db.watches.Reserve(ctx, 1); err != nil {
		return nil, err
	}
	defer t.db.watches.Release(ctx, 1)
	request := protocol.Request{Op: protocol.OpWatchQuery, Keys: []protocol.Key{t.Key(key)}, Method: query}
	response, err := t.Send(ctx, key, &request)
	return response.Result, err
}
