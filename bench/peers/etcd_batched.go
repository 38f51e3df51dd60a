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
	gets := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		gets[i] = clientv3.OpGet(key)
	}
	reads, err := c.Txn(ctx).Then(gets...).Commit()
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

// writeBatch keeps only the last write of each key, because etcd refuses a transaction that writes a key twice.
func (c *batchedEtcdClient) writeBatch(pairs []Pair) (struct{}, error) {
	ctx, cancel := context.WithTimeout(context.Background(), etcdBatchTimeout)
	defer cancel()
	values := make(map[string]string, len(pairs))
	for _, pair := range pairs {
		values[pair.Key] = pair.Value
	}
	return struct{}{}, c.SetMany(ctx, values)
}
