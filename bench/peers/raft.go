package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// raftBatchEntries is the largest MaxAppendEntries that hashicorp/raft accepts. It also limits the entries of one
	// write to the log, and those of one ApplyBatch.
	raftBatchEntries = 1024
	// raftCachedEntries keeps replication and ApplyBatch from reading the log back from its file.
	raftCachedEntries = 8 * raftBatchEntries
	// raftConnections is the size of the pool for each peer, and raftSnapshots the number of snapshots on disk.
	raftConnections, raftSnapshots = 3, 2
)

// raftSystem is one group of hashicorp/raft on raft-boltdb, whose three nodes run this binary. Raft always combines
// concurrent entries into one write, and the ledger applies them in one transaction. With isBatched, the client also
// combines concurrent deposits into one request and one entry, as that of dragonboat does.
func raftSystem(name string, isBatched bool) cluster.System {
	connect := func(_ context.Context, nodes nodeSet) (cluster.Deployment, error) {
		return raftCluster{newRPCCluster(nodes), isBatched}, nil
	}
	return cluster.System{
		Name: name, Durability: "2 of 3 disks", Linearizable: true,
		Start: launcher{3, configureRPCNode(name), connect}.start, Serve: serveRaft,
	}
}

// serveRaft serves until ctx ends.
func serveRaft(ctx context.Context) (err error) {
	node, err := readRPCNodeConfig()
	if err != nil {
		return err
	}
	state, err := openRaftLedger(filepath.Join(node.Dir, "ledger"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, state.close()) }()
	// Without a stored freelist, a commit writes fewer pages. bbolt then rebuilds the list when it opens the file.
	store, err := raftboltdb.New(raftboltdb.Options{
		Path:        filepath.Join(node.Dir, "raft.db"),
		BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	group, err := startRaft(node, state, store)
	if err != nil {
		return err
	}
	return errors.Join(serveRPC(ctx, node.RPC, raftNode{group, state}), group.Shutdown().Error())
}

func startRaft(node rpcNodeConfig, state raft.BatchingFSM, store *raftboltdb.BoltStore) (*raft.Raft, error) {
	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(strconv.Itoa(node.Index))
	config.LogLevel = "WARN"
	config.BatchApplyCh = true
	config.MaxAppendEntries = raftBatchEntries
	log, logErr := raft.NewLogCache(raftCachedEntries, store)
	snapshots, snapshotsErr := raft.NewFileSnapshotStore(node.Dir, raftSnapshots, os.Stderr)
	ownAddr := node.Raft[node.Index]
	transport, transportErr := raft.NewTCPTransport(ownAddr, nil, raftConnections, attemptTimeout, os.Stderr)
	if err := errors.Join(logErr, snapshotsErr, transportErr); err != nil {
		return nil, err
	}
	var members raft.Configuration
	for i, addr := range node.Raft {
		server := raft.Server{ID: raft.ServerID(strconv.Itoa(i)), Address: raft.ServerAddress(addr)}
		members.Servers = append(members.Servers, server)
	}
	err := raft.BootstrapCluster(config, log, store, snapshots, transport, members)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // A restarted node has a configuration.
		return nil, err
	}
	return raft.NewRaft(config, state, log, store, snapshots, transport)
}

// raftNode has the methods that net/rpc serves.
type raftNode struct {
	group *raft.Raft
	state *raftLedger
}

// Deposit proposes the whole batch as one entry. It uses CBOR, as a state machine of ClusterKit does.
func (n raftNode) Deposit(deposits []Deposit, results *[]ledger.Result) error {
	entry, err := cbor.Marshal(deposits)
	if err != nil {
		return err
	}
	future := n.group.Apply(entry, attemptTimeout)
	if err := future.Error(); err != nil {
		return err
	}
	*results, _ = future.Response().([]ledger.Result)
	return nil
}

// Get waits once for all earlier entries. It fails on a follower.
func (n raftNode) Get(tenants []string, sums *[]string) error {
	if err := n.group.Barrier(attemptTimeout).Error(); err != nil {
		return err
	}
	for _, tenant := range tenants {
		sum, err := n.state.sum(tenant)
		if err != nil {
			return err
		}
		*sums = append(*sums, sum)
	}
	return nil
}

// Leader returns the index of the leader.
func (n raftNode) Leader(_ struct{}, leader *int) (err error) {
	_, id := n.group.LeaderWithID()
	if id == "" {
		return errNoLeader
	}
	*leader, err = strconv.Atoi(string(id))
	return err
}

// Applied returns the last entry that Raft has passed to the ledger.
func (n raftNode) Applied(_ struct{}, index *uint64) error {
	*index = n.group.AppliedIndex()
	return nil
}

// raftCluster is a deployment of raftSystem.
type raftCluster struct {
	rpcCluster
	isBatched bool
}

// WaitSettled waits until every node has the entries that the leader had applied before.
func (c raftCluster) WaitSettled(ctx context.Context) error {
	return retry(ctx, "the nodes to settle", func(ctx context.Context) error {
		owner, err := c.Owners(ctx)
		if err != nil {
			return err
		}
		applied := func(n *cluster.Node) (uint64, error) {
			return call[uint64](ctx, c.pool, slices.Index(c.nodeSet, n), "Applied", struct{}{})
		}
		want, err := applied(owner(""))
		for _, n := range cluster.Running(c.nodeSet) {
			if index, indexErr := applied(n); index < max(want, 1) {
				return errors.Join(errBehind, indexErr)
			}
		}
		return err
	})
}

func (c raftCluster) NewClient(context.Context) (cluster.Client, error) {
	client := newRPCClient(c.pool)
	shared := new(batcher[Deposit, []ledger.Result])
	propose := func(ctx context.Context, d Deposit) (ledger.Result, error) {
		var results []ledger.Result
		var position int
		var err error
		if c.isBatched {
			results, position, err = callLeader(ctx, client, shared, "Deposit", d)
		} else {
			err = cluster.Poll(ctx, "a deposit", func() (err error) {
				results, err = call[[]ledger.Result](ctx, c.pool, int(client.leader.Load()), "Deposit", []Deposit{d})
				return err
			})
		}
		if err != nil {
			return ledger.Result{}, err
		}
		return results[position], nil
	}
	return ledgerClient{ledgerReader: client, propose: propose}, nil
}
