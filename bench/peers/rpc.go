package main

import (
	"context"
	"encoding/json"
	"errors"
	"hash/crc32"
	"net"
	"net/rpc"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

// Some peers are libraries, whose users write their own server and client. This file provides both
// with net/rpc, which multiplexes concurrent calls on one connection. Like the client of a table,
// the client sends concurrent requests together.

func shardOf(key string, shards int) int { return int(crc32.ChecksumIEEE([]byte(key))>>1) % shards }

// nodeConfig is the only argument of a node, in JSON. Index is its position in the address lists.
type nodeConfig struct {
	Index     int
	Dir       string
	RPC, Raft []string
}

// librarySystem completes a system whose nodes run this binary, which calls serve.
func librarySystem(
	system cluster.System, count, shards int, serve func(context.Context, nodeConfig) error,
) cluster.System {
	system.Serve = func(ctx context.Context) error {
		var config nodeConfig
		if err := json.Unmarshal([]byte(os.Args[len(os.Args)-1]), &config); err != nil {
			return err
		}
		return serve(ctx, config)
	}
	configure := func(n *cluster.Node, all nodeSet) error {
		program, programErr := os.Executable()
		config, err := json.Marshal(nodeConfig{
			Index: slices.Index(all, n), Dir: n.DataPath(), RPC: cluster.Addrs(all, cluster.KV),
			Raft: cluster.Addrs(all, cluster.Raft),
		})
		n.Args = []string{program, string(config)}
		n.Setenv(cluster.ServeVariable, system.Name)
		return errors.Join(programErr, err)
	}
	connect := func(_ context.Context, nodes nodeSet) (cluster.Deployment, error) {
		return rpcCluster{nodes, newRPCPool(cluster.Addrs(nodes, cluster.KV)), shards}, nil
	}
	system.Start = launcher{count, configure, connect}.start
	return system
}

// Pair is a key and its value. An empty value deletes the key.
type Pair struct{ Key, Value string }

// rpcService is the interface of a node, in the form that net/rpc requires.
type rpcService interface {
	// Set and Get take a batch that is not empty, and whose keys all belong to one shard.
	Set(pairs []Pair, _ *struct{}) error
	Get(keys []string, values *[]string) error
	// Leaders returns the index of the leader of each shard, or fails if one is unknown.
	Leaders(_ struct{}, leaders *[]int) error
	// Settled fails unless the node has caught up with the given number of running nodes.
	Settled(running int, _ *struct{}) error
}

// serveRPC serves until ctx ends. Connections stay open until the process exits.
func serveRPC(ctx context.Context, config nodeConfig, service rpcService) error {
	if err := rpc.RegisterName("Node", service); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", config.RPC[config.Index])
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	rpc.Accept(listener)
	return nil
}

// rpcPool holds one connection per node, and replaces it when it breaks.
type rpcPool struct {
	addrs []string
	conns []atomic.Pointer[rpc.Client]
}

func newRPCPool(addrs []string) rpcPool {
	return rpcPool{addrs, make([]atomic.Pointer[rpc.Client], len(addrs))}
}

// call calls a method of a node and returns its response.
func call[Response any](ctx context.Context, pool rpcPool, node int, method string, request any) (Response, error) {
	var response, none Response
	conn := pool.conns[node].Load()
	for ; conn == nil; conn = pool.conns[node].Load() {
		socket, err := new(net.Dialer).DialContext(ctx, "tcp", pool.addrs[node])
		if err != nil {
			return none, err
		}
		if !pool.conns[node].CompareAndSwap(nil, rpc.NewClient(socket)) {
			_ = socket.Close() // another caller has connected first
		}
	}
	select {
	case done := <-conn.Go("Node."+method, request, &response, make(chan *rpc.Call, 1)).Done:
		if _, answered := errors.AsType[rpc.ServerError](done.Error); done.Error != nil && !answered {
			pool.conns[node].CompareAndSwap(conn, nil)
			_ = conn.Close() // the connection is broken
		}
		return response, done.Error
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// rpcCluster is a deployment of a librarySystem. Its connections end when the nodes are killed.
type rpcCluster struct {
	nodeSet
	pool   rpcPool
	shards int
}

func (c rpcCluster) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	node := max(slices.IndexFunc(c.nodeSet, (*cluster.Node).Running), 0)
	leaders, err := call[[]int](ctx, c.pool, node, "Leaders", struct{}{})
	return func(key string) *cluster.Node { return c.nodeSet[leaders[shardOf(key, c.shards)]] }, err
}

func (c rpcCluster) WaitSettled(ctx context.Context) error {
	return retry(ctx, "the nodes to settle", func(ctx context.Context) error {
		running := cluster.Running(c.nodeSet)
		for _, n := range running {
			if _, err := call[struct{}](ctx, c.pool, slices.Index(c.nodeSet, n), "Settled", len(running)); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c rpcCluster) NewClient(context.Context) (cluster.Client, error) {
	ctx, stop := context.WithCancel(context.Background())
	client := &rpcClient{pool: c.pool, shards: make([]shardClient, c.shards), stop: stop}
	client.poller.Go(func() { client.pollLeaders(ctx) })
	return client, nil
}

// rpcClient sends each request to the leader of its shard, and retries until the context ends.
type rpcClient struct {
	pool   rpcPool
	shards []shardClient
	stop   context.CancelFunc
	poller sync.WaitGroup
}

// shardClient holds the index of a shard's leader, and the requests that wait to be sent to it.
type shardClient struct {
	leader atomic.Int64
	reads  batcher[string, []string]
	writes batcher[Pair, struct{}]
}

// pollLeaders asks the nodes in turn for the leaders.
func (c *rpcClient) pollLeaders(ctx context.Context) {
	for i := 0; cluster.Sleep(ctx, 10*time.Millisecond) == nil; i++ {
		attempt, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		leaders, err := call[[]int](attempt, c.pool, i%len(c.pool.addrs), "Leaders", struct{}{})
		cancel()
		if err == nil {
			for shard, leader := range leaders {
				c.shards[shard].leader.Store(int64(leader))
			}
		}
	}
}

// batcher collects the concurrent requests for one method of one shard. The zero value is ready for use.
type batcher[Request, Response any] struct {
	mu   sync.Mutex
	open *batch[Request, Response] // nil if no request is waiting
	last *batch[Request, Response] // the latest batch that was sent, or nil
}

type batch[Request, Response any] struct {
	requests []Request
	done     chan struct{} // closed when response and err are set
	response Response
	err      error
}

// wait returns the response to the batch.
func (b *batch[Request, Response]) wait(ctx context.Context) (response Response, err error) {
	select {
	case <-b.done:
		return b.response, b.err
	case <-ctx.Done():
		return response, ctx.Err()
	}
}

// add appends a request to the open batch, and returns the batch and the position in it. The first request of a
// batch provides the function that sends it.
func (b *batcher[Request, Response]) add(
	request Request, send func([]Request) (Response, error),
) (*batch[Request, Response], int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil {
		b.open = &batch[Request, Response]{done: make(chan struct{})}
		go b.flush(b.last, send)
	}
	b.open.requests = append(b.open.requests, request)
	return b.open, len(b.open.requests) - 1
}

// flush sends the open batch after the response to the previous one, which makes batches larger. The wait has
// a limit, so that a node that hangs does not block the requests for its successor. Two batches in flight
// made neither etcd nor dragonboat faster.
func (b *batcher[Request, Response]) flush(previous *batch[Request, Response], send func([]Request) (Response, error)) {
	if previous != nil {
		select {
		case <-previous.done:
		case <-time.After(20 * time.Millisecond):
		}
	}
	runtime.Gosched() // lets the other runnable callers join the batch
	b.mu.Lock()
	full := b.open
	b.open = nil
	b.last = full
	b.mu.Unlock()
	full.response, full.err = send(full.requests)
	close(full.done)
}

// callLeader sends a request to the leader of a shard. It returns the response to the whole batch, and the
// position of the request in the batch.
func callLeader[Request, Response any](
	ctx context.Context, pool rpcPool, shard *shardClient, queue *batcher[Request, Response],
	method string, request Request,
) (response Response, position int, err error) {
	send := func(requests []Request) (Response, error) {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		defer cancel()
		return call[Response](ctx, pool, int(shard.leader.Load()), method, requests)
	}
	for {
		sent, position := queue.add(request, send)
		response, err = sent.wait(ctx)
		if err == nil || cluster.Sleep(ctx, 5*time.Millisecond) != nil {
			return response, position, err
		}
	}
}

func (c *rpcClient) Get(ctx context.Context, key string) (string, error) {
	shard := &c.shards[shardOf(key, len(c.shards))]
	values, position, err := callLeader(ctx, c.pool, shard, &shard.reads, "Get", key)
	if err != nil {
		return "", err
	}
	return values[position], nil
}

func (c *rpcClient) Set(ctx context.Context, key, value string) error {
	shard := &c.shards[shardOf(key, len(c.shards))]
	_, _, err := callLeader(ctx, c.pool, shard, &shard.writes, "Set", Pair{key, value})
	return err
}

func (c *rpcClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

func (c *rpcClient) Close() error {
	c.stop()
	c.poller.Wait()
	return nil
}
