package main

import (
	"context"
	"errors"
	"slices"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// etcdCopyPrefix stands for the second table of a copy.
const etcdCopyPrefix = "copy/"

var errConditionFailed = errors.New("the condition of a transaction has failed")

func openEtcd(_ context.Context, t *command.Trial, r rows.Row) (rows.Calls, error) {
	e := &etcdRows{Row: r, client: t.Client.(*batchedEtcdClient)}
	switch r.Interface {
	case rows.HTTP:
		return etcdGateway{Row: r, web: rows.Web{Nodes: t.Nodes()}}.calls(), nil
	case rows.CLI:
		calls, err := openEtcdctl(r, e.client.Endpoints()[0])
		// etcdctl cannot copy, so the Go client does.
		calls.Copy = e.copy
		calls.DeleteCopy = func(ctx context.Context) error { return e.deletePrefix(ctx, etcdCopyPrefix) }
		return calls, err
	}
	calls := byteStore{Row: r, client: e.client, read: e.client.getAll, write: e.write}.calls()
	calls.Scan, calls.DeletePrefix = e.scan, e.deletePrefix
	calls.Transact, calls.Watch, calls.Lock = e.transact, e.watch, e.lock
	return calls, nil
}

// inTransactions splits a load into the transactions with which etcd is fastest: four at a time, of 500 writes each.
func inTransactions[T any](ctx context.Context, writes []T, commit func(context.Context, []T) error) error {
	parts := slices.Collect(slices.Chunk(writes, 500))
	if len(parts) == 1 {
		return commit(ctx, writes)
	}
	return workload.ForEach(ctx, 4, len(parts), func(ctx context.Context, i int) error { return commit(ctx, parts[i]) })
}

// etcdRows has the calls of etcd's Go client, which is connected to the leader.
type etcdRows struct {
	rows.Row
	client *batchedEtcdClient

	mu       sync.Mutex
	sessions []*concurrency.Session // the unused ones; they end with the client
}

func (e *etcdRows) write(ctx context.Context, pairs []Pair) error {
	return inTransactions(ctx, pairs, e.client.putAll)
}

func (e *etcdRows) scan(ctx context.Context, prefix string) (int, error) {
	found, err := e.client.KV.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	for _, pair := range found.Kvs {
		if err := decodeValue(e.Row, string(pair.Value)); err != nil {
			return 0, err
		}
	}
	return len(found.Kvs), nil
}

func (e *etcdRows) deletePrefix(ctx context.Context, prefix string) error {
	_, err := e.client.KV.Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}

func (e *etcdRows) copy(ctx context.Context, prefix string) (int, error) {
	found, err := e.client.KV.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	for batch := range slices.Chunk(found.Kvs, e.BatchSize()) {
		pairs := make([]Pair, len(batch))
		for i, pair := range batch {
			pairs[i] = Pair{etcdCopyPrefix + string(pair.Key), string(pair.Value)}
		}
		if err := e.write(ctx, pairs); err != nil {
			return 0, err
		}
	}
	return len(found.Kvs), nil
}

func (e *etcdRows) transact(ctx context.Context, _ string, keys []string, v rows.Value) error {
	reads, err := e.client.Txn(ctx).Then(getOps(keys)...).Commit()
	if err != nil {
		return err
	}
	unchanged, puts := make([]clientv3.Cmp, len(keys)), make([]clientv3.Op, len(keys))
	for i, key := range keys {
		stored, err := encodeValue(v)
		if err != nil {
			return err
		}
		unchanged[i] = clientv3.Compare(clientv3.ModRevision(key), "<", reads.Header.Revision+1)
		puts[i] = clientv3.OpPut(key, stored)
	}
	result, err := e.client.Txn(ctx).If(unchanged...).Then(puts...).Commit()
	if err == nil && !result.Succeeded {
		return errConditionFailed
	}
	return err
}

func (e *etcdRows) watch(ctx context.Context, prefix string, ready, changed func()) error {
	for response := range e.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		if err := response.Err(); err != nil {
			return err
		}
		ready()
		for _, event := range response.Events {
			if err := decodeValue(e.Row, string(event.Kv.Value)); err != nil {
				return err
			}
			changed()
		}
	}
	return nil
}

func (e *etcdRows) lock(ctx context.Context, name string) (func(context.Context) error, error) {
	session, err := e.takeSession()
	if err != nil {
		return nil, err
	}
	mutex := concurrency.NewMutex(session, name)
	unlock := func(ctx context.Context) error {
		err := mutex.Unlock(ctx)
		e.mu.Lock()
		defer e.mu.Unlock()
		e.sessions = append(e.sessions, session)
		return err
	}
	return unlock, mutex.Lock(ctx)
}

// takeSession returns a session that no other caller has, because those of one session would share their locks.
func (e *etcdRows) takeSession() (*concurrency.Session, error) {
	e.mu.Lock()
	last := len(e.sessions) - 1
	if last < 0 {
		e.mu.Unlock()
		return concurrency.NewSession(e.client.Client)
	}
	defer e.mu.Unlock()
	session := e.sessions[last]
	e.sessions = e.sessions[:last]
	return session, nil
}
