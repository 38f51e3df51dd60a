package system

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

// tableClient adapts a table to cluster.Client and its optional features. It has either a connection or a node.
type tableClient struct {
	connection *client.Client
	node       *clusterkit.ClusterKit
	table      *replica.Table[string]
}

func (c tableClient) Close() error {
	return c.connection.Close()
}

func (c tableClient) Set(ctx context.Context, key, value string) error {
	return markNotApplied(c.table.Set(ctx, key, value))
}

func (c tableClient) Get(ctx context.Context, key string) (string, error) {
	value, err := c.table.Get(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return "", nil
	}
	return value, err
}

func (c tableClient) Delete(ctx context.Context, key string) error {
	return markNotApplied(c.table.Delete(ctx, key))
}

func (c tableClient) DeletePrefix(ctx context.Context, prefix string) (int, error) {
	return c.table.DeletePrefix(ctx, prefix)
}

func (c tableClient) SetMany(ctx context.Context, values map[string]string) error {
	return c.table.SetMany(ctx, values)
}

func (c tableClient) SetWithTTL(ctx context.Context, key, value string, ttl time.Duration) error {
	return markNotApplied(c.table.Set(ctx, key, value, replica.WithTTL(ttl)))
}

func (c tableClient) Scan(ctx context.Context, prefix string, visit func(key, value string)) error {
	for entry, err := range c.table.Scan(ctx, prefix) {
		if err != nil {
			return err
		}
		visit(entry.Key, entry.Value)
	}
	return nil
}

func (c tableClient) ReadRange(ctx context.Context, after string, limit int) ([]string, error) {
	var values []string
	for entry, err := range c.table.Scan(ctx, "", replica.After(after), replica.Limit(limit)) {
		if err != nil {
			return nil, err
		}
		values = append(values, entry.Value)
	}
	return values, nil
}

func (c tableClient) Transact(ctx context.Context, tag string, keys []string, change func(values []string)) error {
	transaction := func(txn *replica.Txn) error {
		table := c.table.In(txn)
		stored, err := table.GetMany(keys...)
		if err != nil {
			return err
		}
		values := make([]string, len(keys))
		for i, key := range keys {
			values[i] = stored[key]
		}
		change(values)
		for i, key := range keys {
			if values[i] != stored[key] {
				err = errors.Join(err, table.Set(key, values[i]))
			}
		}
		return err
	}
	if c.node != nil {
		return markNotApplied(replica.Transact(ctx, c.node, tag, transaction))
	}
	return markNotApplied(replica.Transact(ctx, c.connection, tag, transaction))
}

func (c tableClient) WatchPrefix(ctx context.Context, prefix string, handle func(cluster.Event)) error {
	for event, err := range c.table.WatchPrefix(ctx, prefix) {
		switch {
		case errors.Is(err, replica.ErrUnavailable): // the watch continues
		case err != nil:
			return err
		case event.Type == replica.EventSynced:
			handle(cluster.Event{Kind: cluster.EventSynced})
		case event.Type == replica.EventResync:
			handle(cluster.Event{Kind: cluster.EventResync})
		default:
			handle(cluster.Event{Kind: cluster.EventPut, Key: event.Key, Value: event.Value})
		}
	}
	return errors.New("the watch has ended without an error")
}

// jepsen uses these features only if the client has them all, so the compiler must check that it does.
var _ interface {
	cluster.Transactor
	cluster.Scanner
	cluster.PrefixWatcher
} = tableClient{}
