package main

import (
	"context"
	"encoding/json"
	"errors"
	"hash/crc32"
	"net"
	"net/rpc"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

// Some peers are libraries, whose users write their own server and client. This file provides both
// with net/rpc, which multiplexes concurrent calls on one connection.

const shardCount = 3

func shardOf(key string) int { return int(crc32.ChecksumIEEE([]byte(key)) % shardCount) }

// nodeConfig is the only argument of a node, in JSON. Index is its position in the address lists.
type nodeConfig struct {
	Index             int
	Dir               string
	RPC, Raft, Gossip []string
}

// librarySystem completes a system whose nodes run this binary, which calls serve.
func librarySystem(system cluster.System, count int, serve func(context.Context, nodeConfig) error) cluster.System {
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
			Raft: cluster.Addrs(all, cluster.Raft), Gossip: cluster.Addrs(all, cluster.Gossip),
		})
		n.Args = []string{program, string(config)}
		n.Setenv(cluster.ServeVariable, system.Name)
		return errors.Join(programErr, err)
	}
	connect := func(_ context.Context, nodes nodeSet) (cluster.Deployment, error) {
		return rpcCluster{nodes, newRPCPool(cluster.Addrs(nodes, cluster.KV))}, nil
	}
	system.Start = launcher{count, configure, connect}.start
	return system
}

// Pair is a key and its value. An empty value deletes the key.
type Pair struct{ Key, Value string }

// rpcService is the interface of a node, in the form that net/rpc requires.
type rpcService interface {
	Set(p Pair, _ *struct{}) error
	Get(key string, value *string) error
	// Leaders returns the index of the leader of each shard, or fails if one is unknown.
	Leaders(_ struct{}, leaders *[shardCount]int) error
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
	pool rpcPool
}

func (c rpcCluster) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	node := max(slices.IndexFunc(c.nodeSet, (*cluster.Node).Running), 0)
	leaders, err := call[[shardCount]int](ctx, c.pool, node, "Leaders", struct{}{})
	return func(key string) *cluster.Node { return c.nodeSet[leaders[shardOf(key)]] }, err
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
	client := &rpcClient{pool: c.pool, stop: stop}
	client.poller.Go(func() { client.pollLeaders(ctx) })
	return client, nil
}

// rpcClient sends each request to the leader of its shard, and retries until the context ends.
type rpcClient struct {
	pool    rpcPool
	leaders [shardCount]atomic.Int64
	stop    context.CancelFunc
	poller  sync.WaitGroup
}

// pollLeaders asks the nodes in turn for the leaders.
func (c *rpcClient) pollLeaders(ctx context.Context) {
	for i := 0; cluster.Sleep(ctx, 10*time.Millisecond) == nil; i++ {
		attempt, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		leaders, err := call[[shardCount]int](attempt, c.pool, i%len(c.pool.addrs), "Leaders", struct{}{})
		cancel()
		if err == nil {
			for shard, leader := range leaders {
				c.leaders[shard].Store(int64(leader))
			}
		}
	}
}

func callLeader[Response any](ctx context.Context, c *rpcClient, key, method string, request any) (Response, error) {
	for {
		response, err := call[Response](ctx, c.pool, int(c.leaders[shardOf(key)].Load()), method, request)
		if err == nil || cluster.Sleep(ctx, 5*time.Millisecond) != nil {
			return response, err
		}
	}
}

func (c *rpcClient) Get(ctx context.Context, key string) (string, error) {
	return callLeader[string](ctx, c, key, "Get", key)
}

func (c *rpcClient) Set(ctx context.Context, key, value string) error {
	_, err := callLeader[struct{}](ctx, c, key, "Set", Pair{key, value})
	return err
}

func (c *rpcClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

func (c *rpcClient) Close() error {
	c.stop()
	c.poller.Wait()
	return nil
}
