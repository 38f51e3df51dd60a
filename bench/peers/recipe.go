package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net/netip"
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

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

const recipeShards = 3

var recipeSystems = []cluster.System{
	librarySystem(cluster.System{Name: "memberlist-raft", Durability: "3 disks"}, 5, recipeShards, serveRecipe),
}

var errNotOwner = errors.New("another node owns the key")

// recipe is the common way to build a sharded service, with the defaults of both libraries. The Raft
// leader logs the nodes that memberlist reports alive. Rendezvous hashing assigns each shard to three
// of them. The first is the owner, and acknowledges a write when all three have it on disk.
type recipe struct {
	nodeConfig
	membership
	raft   *raft.Raft
	gossip *memberlist.Memberlist
	db     *pebble.DB
	pool   rpcPool
}

func serveRecipe(ctx context.Context, config nodeConfig) (err error) {
	r := &recipe{nodeConfig: config, pool: newRPCPool(config.RPC)}
	r.alive.Store(aliveNodes(""))
	r.db, err = pebble.Open(filepath.Join(r.Dir, "values"), &pebble.Options{})
	if err := errors.Join(err, r.startRaft(), r.startGossip()); err != nil {
		return err
	}
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	var background sync.WaitGroup
	defer background.Wait()
	defer stop()
	background.Go(func() { r.logMembership(serving) })
	context.AfterFunc(ctx, func() {
		r.leave()
		stop()
	})
	return serveRPC(serving, config, r)
}

func (r *recipe) startRaft() error {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(r.Raft[r.Index])
	config.LogLevel = "WARN"
	store, storeErr := raftboltdb.NewBoltStore(filepath.Join(r.Dir, "raft.db"))
	snapshots, snapshotsErr := raft.NewFileSnapshotStore(r.Dir, 1, io.Discard)
	transport, err := raft.NewTCPTransport(r.Raft[r.Index], nil, 3, 10*time.Second, os.Stderr)
	if err := errors.Join(storeErr, snapshotsErr, err); err != nil {
		return err
	}
	var voters raft.Configuration
	for _, addr := range r.Raft {
		voters.Servers = append(voters.Servers, raft.Server{ID: raft.ServerID(addr), Address: raft.ServerAddress(addr)})
	}
	err = raft.BootstrapCluster(config, store, store, snapshots, transport, voters)
	if err == nil || errors.Is(err, raft.ErrCantBootstrap) {
		r.raft, err = raft.NewRaft(config, &r.membership, store, store, snapshots, transport)
	}
	return err
}

func (r *recipe) startGossip() (err error) {
	addr := netip.MustParseAddrPort(r.Gossip[r.Index])
	config := memberlist.DefaultLANConfig()
	config.Name = strconv.Itoa(r.Index)
	config.BindAddr = addr.Addr().String()
	config.BindPort = int(addr.Port())
	config.AdvertisePort = config.BindPort
	r.gossip, err = memberlist.Create(config)
	if err == nil {
		_, err = r.gossip.Join(r.Gossip)
	}
	return err
}

// logMembership copies memberlist's view to the log while this node is the Raft leader.
func (r *recipe) logMembership(ctx context.Context) {
	for cluster.Sleep(ctx, 20*time.Millisecond) == nil {
		var alive []byte
		for _, member := range r.gossip.Members() {
			alive = append(alive, member.Name[0]-'0')
		}
		slices.Sort(alive)
		if r.raft.State() == raft.Leader && aliveNodes(alive) != r.nodes() {
			_ = r.raft.Apply(alive, 10*time.Second).Error() // the loop retries
		}
	}
}

// leave announces the departure, and waits up to 3 s until other nodes have taken over.
func (r *recipe) leave() {
	_ = r.gossip.Leave(time.Second) // otherwise the failure detector notices
	deadline := time.Now().Add(3 * time.Second)
	for time.Now().Before(deadline) && slices.Contains(r.nodes().indexes(), r.Index) {
		time.Sleep(10 * time.Millisecond)
	}
	if r.raft.State() == raft.Leader {
		_ = r.raft.LeadershipTransfer().Error() // otherwise an election follows
	}
	time.Sleep(50 * time.Millisecond) // clients poll for the new owners
}

// replicas returns the nodes that hold a shard, the owner first.
func (r *recipe) replicas(shard int) []int {
	rank := func(node int) uint64 {
		hash := fnv.New64a()
		_, _ = fmt.Fprintf(hash, "%d of %d", shard, node) // a hash never fails
		return hash.Sum64()
	}
	nodes := r.nodes().indexes()
	slices.SortFunc(nodes, func(a, b int) int { return cmp.Compare(rank(a), rank(b)) })
	return nodes[:min(3, len(nodes))]
}

// followers returns the other replicas of a key. It fails unless this node is the owner.
func (r *recipe) followers(key string) ([]int, error) {
	replicas := r.replicas(shardOf(key, recipeShards))
	if len(replicas) == 0 || replicas[0] != r.Index {
		return nil, errNotOwner
	}
	return replicas[1:], nil
}

func (r *recipe) Set(pairs []Pair, _ *struct{}) error {
	followers, err := r.followers(pairs[0].Key)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	errs := make([]error, len(followers))
	var copies sync.WaitGroup
	for i, node := range followers {
		copies.Go(func() { _, errs[i] = call[struct{}](ctx, r.pool, node, "SetLocal", pairs) })
	}
	err = r.SetLocal(pairs, nil)
	copies.Wait()
	return errors.Join(append(errs, err)...)
}

func (r *recipe) Get(keys []string, values *[]string) error {
	followers, err := r.followers(keys[0])
	*values = make([]string, len(keys))
	for i := 0; i < len(keys) && err == nil; i++ {
		err = r.get(keys[i], &(*values)[i], followers)
	}
	return err
}

// get asks the followers for an absent key, which may have been written while this node was down.
func (r *recipe) get(key string, value *string, followers []int) error {
	err := r.GetLocal(key, value)
	for _, node := range followers {
		if err == nil && *value == "" {
			ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
			*value, err = call[string](ctx, r.pool, node, "GetLocal", key)
			cancel()
		}
	}
	return err
}

func (r *recipe) SetLocal(pairs []Pair, _ *struct{}) error {
	writes := r.db.NewBatch()
	for _, p := range pairs {
		if err := writes.Set([]byte(p.Key), []byte(p.Value), nil); err != nil {
			return errors.Join(err, writes.Close())
		}
	}
	return errors.Join(writes.Commit(pebble.Sync), writes.Close())
}

func (r *recipe) GetLocal(key string, value *string) error {
	stored, closer, err := r.db.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	*value = string(stored)
	return closer.Close()
}

func (r *recipe) Leaders(_ struct{}, leaders *[]int) error {
	for shard := range recipeShards {
		replicas := r.replicas(shard)
		if len(replicas) == 0 {
			return errNoLeader
		}
		*leaders = append(*leaders, replicas[0])
	}
	return nil
}

func (r *recipe) Settled(running int, _ *struct{}) error {
	if len(r.nodes()) != running {
		return errBehind
	}
	return nil
}

// membership is the Raft state machine. Each log entry replaces its aliveNodes.
type membership struct{ alive atomic.Value }

func (m *membership) nodes() aliveNodes { return m.alive.Load().(aliveNodes) }

func (m *membership) Apply(entry *raft.Log) any { return m.alive.Swap(aliveNodes(entry.Data)) }

func (m *membership) Snapshot() (raft.FSMSnapshot, error) { return m.nodes(), nil }

func (m *membership) Restore(snapshot io.ReadCloser) error {
	alive, err := io.ReadAll(snapshot)
	m.alive.Store(aliveNodes(alive))
	return err
}

// aliveNodes holds the indexes of the live nodes, one per byte, in ascending order.
type aliveNodes string

func (a aliveNodes) indexes() (indexes []int) {
	for _, index := range a {
		indexes = append(indexes, int(index))
	}
	return indexes
}

func (a aliveNodes) Persist(sink raft.SnapshotSink) error {
	_, err := io.WriteString(sink, string(a))
	return errors.Join(err, sink.Close())
}

func (aliveNodes) Release() {}
