package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"hash/fnv"
	"net"
	"net/rpc"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// Some peers are libraries, whose users write a server and a client around them. Here that
// is net/rpc, whose calls share a connection.

// shards is how many parts the keys are in.
const shards = 3

func shardOf(key string) int {
	h := fnv.New32a()
	_, _ = h.Write([]byte(key)) // never fails
	return int(h.Sum32() % shards)
}

// A backend is the program around a library. All nodes know each other by numbers from 0.
type backend interface {
	set(ctx context.Context, key, value string) error
	get(ctx context.Context, key string) (string, error)
	// leaders returns the node that leads each shard, as far as this one knows, -1 for none.
	leaders() []int
	// settled returns nil when this node has all that it should have.
	settled(ctx context.Context) error
}

// A Front serves a backend by net/rpc, which wants its methods exported.
type Front struct{ backend }

// A Pair is what Set stores.
type Pair struct{ Key, Value string }

// Set answers when the value is stored.
func (f Front) Set(p Pair, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return f.set(ctx, p.Key, p.Value)
}

// Get answers with a value.
func (f Front) Get(key string, value *string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	*value, err = f.get(ctx, key)
	return err
}

// Leaders answers with the node that leads each shard.
func (f Front) Leaders(_ struct{}, leaders *[]int) error {
	*leaders = f.leaders()
	return nil
}

// Settled answers whether the node has all that it should have.
func (f Front) Settled(_ struct{}, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return f.settled(ctx)
}

// serveFront serves a backend at an address until ctx ends, and what its nodes ask each other.
func serveFront(ctx context.Context, addr string, b backend, others ...any) error {
	server := rpc.NewServer()
	for _, service := range append(others, Front{b}) {
		if err := server.Register(service); err != nil {
			return err
		}
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	var conns sync.WaitGroup // they end with the process
	for {
		c, err := l.Accept()
		if err != nil {
			return ctx.Err()
		}
		conns.Go(func() { server.ServeConn(c) })
	}
}

// A seat is what a node of this program knows of itself and the others.
type seat struct {
	Number int
	Dir    string
	// The addresses of all nodes: for clients, for Raft, and for gossip.
	Fronts, Rafts, Gossips []string
}

// takeSeat reads that from the command line.
func takeSeat() (s seat, err error) {
	err = json.Unmarshal([]byte(flag.Arg(0)), &s)
	return s, err
}

// fronted is nodes of this program, and a client that follows who leads what.
type fronted struct {
	group
	addrs []string
	mu    sync.Mutex
	conns map[string]*rpc.Client
	known atomic.Pointer[[]int]
	end   func()
}

// openFronted starts so many nodes of a kind.
func openFronted(kind string, count int) func(ctx context.Context, dir string) (store, error) {
	return func(ctx context.Context, dir string) (store, error) {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		ports, err := procs.FreePorts(3 * count)
		if err != nil {
			return nil, err
		}
		var all [3][]string
		for i, port := range ports {
			all[i%3] = append(all[i%3], net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		}
		var commands [][]string
		for i := range count {
			text, err := json.Marshal(seat{
				i, filepath.Join(dir, "node-"+strconv.Itoa(i+1), "data"), all[0], all[1], all[2],
			})
			if err != nil {
				return nil, err
			}
			commands = append(commands, []string{self, string(text)})
		}
		f := &fronted{addrs: all[0], conns: make(map[string]*rpc.Client)}
		f.known.Store(new(make([]int, shards)))
		if f.group, err = begin(dir, commands, nodeVariable+"="+kind); err != nil {
			f.kill()
			return nil, err
		}
		ctx, cancel := context.WithCancel(ctx)
		var following sync.WaitGroup
		following.Go(func() { f.follow(ctx) })
		f.end = func() { cancel(); following.Wait() }
		return f, nil
	}
}

// follow asks the nodes in turn who leads what.
func (f *fronted) follow(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		asking, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		var leaders []int
		if f.ask(asking, i%len(f.addrs), "Front.Leaders", struct{}{}, &leaders) == nil &&
			!slices.Contains(leaders, -1) {
			f.known.Store(&leaders)
		}
		cancel()
		time.Sleep(10 * time.Millisecond)
	}
}

// ask calls a method of a node.
func (f *fronted) ask(ctx context.Context, node int, method string, args, reply any) error {
	c, err := f.conn(ctx, f.addrs[node])
	if err != nil {
		return err
	}
	select {
	case call := <-c.Go(method, args, reply, make(chan *rpc.Call, 1)).Done:
		if _, answered := errors.AsType[rpc.ServerError](call.Error); call.Error != nil && !answered {
			f.drop(f.addrs[node], c)
		}
		return call.Error
	case <-ctx.Done():
		return ctx.Err()
	}
}

// conn returns the connection to a node.
func (f *fronted) conn(ctx context.Context, addr string) (*rpc.Client, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.conns[addr]; c != nil {
		return c, nil
	}
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	f.conns[addr] = rpc.NewClient(raw)
	return f.conns[addr], nil
}

func (f *fronted) drop(addr string, c *rpc.Client) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.conns[addr] == c {
		delete(f.conns, addr)
	}
	_ = c.Close() // it is broken
}

// lead asks the leader of a key, until it answers.
func (f *fronted) lead(ctx context.Context, key, method string, args, reply any) error {
	for {
		err := f.ask(ctx, (*f.known.Load())[shardOf(key)], method, args, reply)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func (f *fronted) set(ctx context.Context, key, value string) error {
	return f.lead(ctx, key, "Front.Set", Pair{key, value}, new(struct{}))
}

func (f *fronted) get(ctx context.Context, key string) (string, error) {
	value := new(string) // a call that is given up may still write it
	if err := f.lead(ctx, key, "Front.Get", key, value); err != nil {
		return "", err
	}
	return *value, nil
}

func (f *fronted) owners(context.Context) (func(string) *procs.Process, error) {
	leaders := *f.known.Load()
	return func(key string) *procs.Process { return f.group[leaders[shardOf(key)]] }, nil
}

func (f *fronted) settled(ctx context.Context) error {
	return until(ctx, func(ctx context.Context) error {
		for i := range f.addrs {
			if err := f.ask(ctx, i, "Front.Settled", struct{}{}, new(struct{})); err != nil {
				return err
			}
		}
		return nil
	})
}

func (f *fronted) close() {
	f.end()
	f.kill()
}
