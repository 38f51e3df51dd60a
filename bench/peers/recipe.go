package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net/rpc"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// recipe is what services that shard their state are often made of: memberlist says who is
// alive, Raft's leader writes that down for all, and a ring of those who are gives each shard
// an owner, who has every write on its disk and on those of the next two before it answers.
type recipe struct {
	seat  seat
	raft  *raft.Raft
	list  *memberlist.Memberlist
	disk  Disk
	nodes *fronted              // the others
	alive atomic.Pointer[[]int] // as the log has it
}

// serveRecipe is such a node, with the defaults of both libraries.
func serveRecipe(ctx context.Context) error {
	s, err := takeSeat()
	if err != nil {
		return err
	}
	r := &recipe{seat: s, nodes: &fronted{addrs: s.Fronts, conns: make(map[string]*rpc.Client)}}
	r.alive.Store(new([]int))
	if err := errors.Join(os.MkdirAll(s.Dir, 0o700), r.openRaft(), r.openList()); err != nil {
		return err
	}
	if r.disk.db, err = pebble.Open(filepath.Join(s.Dir, "values"), &pebble.Options{}); err != nil {
		return err
	}
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	var background sync.WaitGroup // ends with the process
	background.Go(func() { r.follow(serving) })
	background.Go(func() {
		<-ctx.Done()
		r.leave()
		stop()
	})
	return serveFront(serving, s.Fronts[s.Number], r, r.disk)
}

func (r *recipe) openRaft() error {
	c := raft.DefaultConfig()
	c.LocalID, c.LogLevel = raft.ServerID(strconv.Itoa(r.seat.Number)), "WARN"
	store, err := raftboltdb.NewBoltStore(filepath.Join(r.seat.Dir, "raft.db"))
	if err != nil {
		return err
	}
	snapshots, err := raft.NewFileSnapshotStore(r.seat.Dir, 1, io.Discard)
	if err != nil {
		return err
	}
	transport, err := raft.NewTCPTransport(r.seat.Rafts[r.seat.Number], nil, 3, 10*time.Second, os.Stderr)
	if err != nil {
		return err
	}
	var members raft.Configuration
	for i, addr := range r.seat.Rafts {
		members.Servers = append(members.Servers,
			raft.Server{ID: raft.ServerID(strconv.Itoa(i)), Address: raft.ServerAddress(addr)})
	}
	if err := raft.BootstrapCluster(c, store, store, snapshots, transport, members); err != nil &&
		!errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}
	r.raft, err = raft.NewRaft(c, r, store, store, snapshots, transport)
	return err
}

func (r *recipe) openList() (err error) {
	c := memberlist.DefaultLANConfig()
	c.Name, c.BindAddr = strconv.Itoa(r.seat.Number), "127.0.0.1"
	if _, err := fmt.Sscanf(r.seat.Gossips[r.seat.Number], "127.0.0.1:%d", &c.BindPort); err != nil {
		return err
	}
	c.AdvertisePort = c.BindPort
	if r.list, err = memberlist.Create(c); err != nil {
		return err
	}
	_, err = r.list.Join(r.seat.Gossips)
	return err
}

// follow has the log say what memberlist does, while this node leads Raft.
func (r *recipe) follow(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		var alive []int
		for _, m := range r.list.Members() {
			number, _ := strconv.Atoi(m.Name) // openList has named it
			alive = append(alive, number)
		}
		slices.Sort(alive)
		if r.raft.State() == raft.Leader && !slices.Equal(alive, *r.alive.Load()) {
			text, _ := json.Marshal(alive)                 // numbers
			_ = r.raft.Apply(text, 10*time.Second).Error() // is tried again
		}
	}
}

// leave says goodbye, and serves on until others have taken over.
func (r *recipe) leave() {
	_ = r.list.Leave(time.Second) // the others will notice
	for began := time.Now(); time.Since(began) < 3*time.Second && slices.Contains(*r.alive.Load(), r.seat.Number); {
		time.Sleep(10 * time.Millisecond)
	}
	if r.raft.State() == raft.Leader {
		_ = r.raft.LeadershipTransfer().Error() // an election does it as well
	}
	time.Sleep(50 * time.Millisecond) // clients look who leads
}

// holders returns who has a shard, the owner first.
func (r *recipe) holders(shard int) []int {
	rank := func(node int) uint64 {
		h := fnv.New64a()
		_, _ = fmt.Fprintf(h, "%d of %d", shard, node) // never fails
		return h.Sum64()
	}
	all := slices.SortedFunc(slices.Values(*r.alive.Load()), func(a, b int) int {
		return cmp.Compare(rank(a), rank(b))
	})
	return all[:min(3, len(all))]
}

func (r *recipe) leaders() []int {
	all := make([]int, shards)
	for i := range all {
		if all[i] = -1; len(r.holders(i)) > 0 {
			all[i] = r.holders(i)[0]
		}
	}
	return all
}

var errNotOwner = errors.New("another node owns the key")

func (r *recipe) set(ctx context.Context, key, value string) error {
	holders := r.holders(shardOf(key))
	if len(holders) == 0 || holders[0] != r.seat.Number {
		return errNotOwner
	}
	errs := make([]error, len(holders))
	var copies sync.WaitGroup
	for i, node := range holders[1:] {
		copies.Go(func() { errs[i+1] = r.nodes.ask(ctx, node, "Disk.Put", Pair{key, value}, new(struct{})) })
	}
	errs[0] = r.disk.Put(Pair{key, value}, nil)
	copies.Wait()
	return errors.Join(errs...)
}

// get asks the other holders for what is not here: this node may have come back.
func (r *recipe) get(ctx context.Context, key string) (string, error) {
	holders := r.holders(shardOf(key))
	if len(holders) == 0 || holders[0] != r.seat.Number {
		return "", errNotOwner
	}
	value := new(string)
	err := r.disk.Get(key, value)
	for _, node := range holders[1:] {
		if err == nil && *value == "" {
			value = new(string)
			err = r.nodes.ask(ctx, node, "Disk.Get", key, value)
		}
	}
	return *value, err
}

func (r *recipe) settled(context.Context) error {
	if len(*r.alive.Load()) < len(r.seat.Fronts) {
		return errBehind
	}
	return nil
}

// Disk is the values of a node. The others use it by net/rpc.
type Disk struct{ db *pebble.DB }

// Put returns when a value is on disk.
func (d Disk) Put(p Pair, _ *struct{}) error {
	return d.db.Set([]byte(p.Key), []byte(p.Value), pebble.Sync)
}

// Get finds a value, or "".
func (d Disk) Get(key string, value *string) error {
	found, closer, err := d.db.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	*value = string(found)
	return closer.Close()
}

// Apply is of raft.FSM, as are Snapshot and Restore: the state is who is alive.
func (r *recipe) Apply(l *raft.Log) any {
	var alive []int
	_ = json.Unmarshal(l.Data, &alive) // follow wrote it
	r.alive.Store(&alive)
	return nil
}

func (r *recipe) Snapshot() (raft.FSMSnapshot, error) { return aliveSnapshot(*r.alive.Load()), nil }

func (r *recipe) Restore(in io.ReadCloser) error {
	var alive []int
	defer r.alive.Store(&alive)
	return errors.Join(json.NewDecoder(in).Decode(&alive), in.Close())
}

type aliveSnapshot []int

func (s aliveSnapshot) Persist(sink raft.SnapshotSink) error {
	return errors.Join(json.NewEncoder(sink).Encode(s), sink.Close())
}

func (aliveSnapshot) Release() {}
