package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/rpc"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// dragonboat is a library, whose users write their own server and client. This file provides the client with net/rpc,
// which multiplexes concurrent calls on one connection. Like the client of a table, it sends concurrent requests
// together. It calls the methods of dragonboatNode.

// rpcNodeConfig is the only argument of a node, in JSON. Index is its position in Raft.
type rpcNodeConfig struct {
	Index    int
	Dir, RPC string
	Raft     []string
}

// configureRPCNode returns a launcher.configure for nodes that run the Serve function of the named system.
func configureRPCNode(system string) func(n *cluster.Node, all nodeSet) error {
	return func(n *cluster.Node, all nodeSet) error {
		program, programErr := os.Executable()
		argument, err := json.Marshal(rpcNodeConfig{
			Index: slices.Index(all, n), Dir: n.DataPath(),
			RPC: n.Addr(cluster.KV), Raft: cluster.Addrs(all, cluster.Raft),
		})
		n.Args = []string{program, string(argument)}
		n.Setenv(cluster.ServeVariable, system)
		return errors.Join(programErr, err)
	}
}

func readRPCNodeConfig() (node rpcNodeConfig, err error) {
	err = json.Unmarshal([]byte(os.Args[len(os.Args)-1]), &node)
	return node, err
}

// serveRPC serves the methods of node until ctx ends. Connections stay open until the process exits.
func serveRPC(ctx context.Context, addr string, node any) error {
	listener, listenErr := net.Listen("tcp", addr)
	if err := errors.Join(listenErr, rpc.RegisterName("Node", node)); err != nil {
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

// rpcCluster is a deployment of dragonboat. Its connections end when the nodes are killed.
type rpcCluster struct {
	nodeSet
	pool rpcPool
}

func connectRPC(_ context.Context, nodes nodeSet) (cluster.Deployment, error) {
	pool := rpcPool{cluster.Addrs(nodes, cluster.KV), make([]atomic.Pointer[rpc.Client], len(nodes))}
	return rpcCluster{nodes, pool}, nil
}

func (c rpcCluster) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	node := max(slices.IndexFunc(c.nodeSet, (*cluster.Node).Running), 0)
	leader, err := call[int](ctx, c.pool, node, "Leader", struct{}{})
	return func(string) *cluster.Node { return c.nodeSet[leader] }, err
}

// WaitSettled reads on every node, because a read waits until that node has applied all committed entries.
func (c rpcCluster) WaitSettled(ctx context.Context) error {
	return retry(ctx, "the nodes to settle", func(ctx context.Context) error {
		for _, n := range cluster.Running(c.nodeSet) {
			if _, err := call[[]string](ctx, c.pool, slices.Index(c.nodeSet, n), "Get", []string{""}); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c rpcCluster) NewClient(context.Context) (cluster.Client, error) {
	ctx, stop := context.WithCancel(context.Background())
	client := &rpcClient{pool: c.pool, stop: stop}
	client.poller.Go(func() { client.pollLeader(ctx) })
	return client, nil
}

// rpcClient sends each request to the leader, and retries until the context ends.
type rpcClient struct {
	pool   rpcPool
	leader atomic.Int64 // an index of pool.addrs
	reads  batcher[string, []string]
	writes batcher[Pair, struct{}]
	stop   context.CancelFunc
	poller sync.WaitGroup
}

// pollLeader asks the nodes in turn for the leader.
func (c *rpcClient) pollLeader(ctx context.Context) {
	for i := 0; cluster.Sleep(ctx, 10*time.Millisecond) == nil; i++ {
		attempt, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		leader, err := call[int](attempt, c.pool, i%len(c.pool.addrs), "Leader", struct{}{})
		cancel()
		if err == nil {
			c.leader.Store(int64(leader))
		}
	}
}

// callLeader adds a request to a batch for the leader. It returns the response to the whole batch, and the position of
// the request in the batch.
func callLeader[Request, Response any](
	ctx context.Context, c *rpcClient, queue *batcher[Request, Response], method string, request Request,
) (response Response, position int, err error) {
	send := func(requests []Request) (Response, error) {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		defer cancel()
		return call[Response](ctx, c.pool, int(c.leader.Load()), method, requests)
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
	values, position, err := callLeader(ctx, c, &c.reads, "Get", key)
	if err != nil {
		return "", err
	}
	return values[position], nil
}

func (c *rpcClient) Set(ctx context.Context, key, value string) error {
	_, _, err := callLeader(ctx, c, &c.writes, "Set", Pair{key, value})
	return err
}

func (c *rpcClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

func (c *rpcClient) Close() error {
	c.stop()
	c.poller.Wait()
	return nil
}
