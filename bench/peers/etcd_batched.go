package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcdBatchTimeout limits a transaction that several callers share.
const etcdBatchTimeout = 10 * time.Second

// batchedEtcdClient sends concurrent reads as one transaction, and concurrent writes as another, as the client
// of a table does. The official client has no such mode. Every operation stays linearizable.
type batchedEtcdClient struct {
	etcdClient
	reads  batcher[string, []string]
	writes batcher[Pair, struct{}]
}

func (c *batchedEtcdClient) Get(ctx context.Context, key string) (string, error) {
	sent, position := c.reads.add(key, c.readBatch)
	values, err := sent.wait(ctx)
	if err != nil {
		return "", err
	}
	return values[position], nil
}

func (c *batchedEtcdClient) Set(ctx context.Context, key, value string) error {
	sent, _ := c.writes.add(Pair{key, value}, c.writeBatch)
	_, err := sent.wait(ctx)
	return err
}

func (c *batchedEtcdClient) readBatch(keys []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), etcdBatchTimeout)
	defer cancel()
	return c.getAll(ctx, keys)
}

func (c *batchedEtcdClient) writeBatch(pairs []Pair) (struct{}, error) {
	ctx, cancel := context.WithTimeout(context.Background(), etcdBatchTimeout)
	defer cancel()
	return struct{}{}, c.putAll(ctx, pairs)
}

// getAll reads the keys with one request. An absent key has the value "".
func (c etcdClient) getAll(ctx context.Context, keys []string) ([]string, error) {
	if len(keys) == 1 { // A transaction would cost more.
		value, err := c.Get(ctx, keys[0])
		return []string{value}, err
	}
	reads, err := c.Txn(ctx).Then(getOps(keys)...).Commit()
	if err != nil {
		return nil, err
	}
	values := make([]string, len(keys))
	for i, response := range reads.Responses {
		for _, pair := range response.GetResponseRange().Kvs {
			values[i] = string(pair.Value)
		}
	}
	return values, nil
}

func getOps(keys []string) []clientv3.Op {
	gets := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		gets[i] = clientv3.OpGet(key)
	}
	return gets
}

// putAll writes the pairs in their order, with one request. It keeps only the last write of each key, because etcd
// refuses a transaction that writes a key twice.
func (c etcdClient) putAll(ctx context.Context, pairs []Pair) error {
	if len(pairs) == 1 { // A transaction would cost more.
		return c.Set(ctx, pairs[0].Key, pairs[0].Value)
	}
	last := make(map[string]int, len(pairs))
	for i, pair := range pairs {
		last[pair.Key] = i
	}
	puts := make([]clientv3.Op, 0, len(last))
	for i, pair := range pairs {
		if last[pair.Key] == i {
			puts = append(puts, clientv3.OpPut(pair.Key, pair.Value))
		}
	}
	_, err := c.Txn(ctx).Then(puts...).Commit()
	return err
}
