package register

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

const (
	// StoreService is the ClusterKit service name under which a node publishes its store ID.
	StoreService = "kv-store"
	// operationTimeout limits a read or write that a node coordinates.
	operationTimeout = 5 * time.Second
	// retryInterval is the pause after a failed adoption or state transfer.
	retryInterval = 20 * time.Millisecond
	// maxTransfers limits the partitions that are copied concurrently.
	maxTransfers = 4
)

// Node is one node of the store. It serves its replica, coordinates requests from the HTTP API,
// and drives membership changes. It is safe for concurrent use.
type Node struct {
	cluster     *clusterkit.ClusterKit
	data        *store.Store
	logger      *slog.Logger
	ctx         context.Context
	cancel      context.CancelFunc
	tasks       sync.WaitGroup
	replica     *Replica
	peers       *Peers
	coordinator *Coordinator
	adopted     atomic.Uint64 // the topology version that was adopted last
}

// pebbleStorage adapts a store.Store to Storage.
type pebbleStorage struct{ *store.Store }

// Apply implements Storage.
func (s pebbleStorage) Apply(r store.Record) (Waiter, error) { return s.Store.Apply(r) }

// NewNode starts a Node, which runs until Close. Call NewNode and register Node.Transition before
// the cluster starts. The caller keeps ownership of data.
func NewNode(cluster *clusterkit.ClusterKit, data *store.Store, logger *slog.Logger) (*Node, error) {
	id, err := data.ID()
	if err != nil {
		return nil, err
	}
	n := &Node{cluster: cluster, data: data, logger: logger}
	n.replica = NewReplica(Member{Node: cluster.GetMyNodeID(), Store: id}, pebbleStorage{data})
	nodes, err := cluster.Streams().Listen(streamProtocol(id))
	if err != nil {
		return nil, err
	}
	clients, err := cluster.Streams().ListenClients(streamProtocol(id))
	if err != nil {
		return nil, err
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tasks.Go(func() { n.serve(nodes, n.replica.Handle) })
	n.tasks.Go(func() { n.serve(clients, n.replica.HandleClient) })
	n.peers = NewPeers(func(ctx context.Context, node, protocol string) (net.Conn, error) {
		return cluster.Streams().Dial(ctx, node, protocol)
	})
	n.peers.local = n.replica
	n.coordinator = NewCoordinator(nodeConfigs{n}, n.peers)
	n.tasks.Go(n.adoptLoop)
	n.tasks.Go(n.reconfigureLoop)
	n.tasks.Go(n.transferLoop)
	return n, nil
}

// Close cancels the work in progress and waits for the node's goroutines. Stop the cluster first.
func (n *Node) Close() {
	n.cancel()
	n.replica.Close()
	n.peers.Close()
	n.tasks.Wait()
}

// serve accepts streams from l and serves RPCs on them until the node is closed.
func (n *Node) serve(l net.Listener, handle service) {
	defer context.AfterFunc(n.ctx, func() { _ = l.Close() })()
	for {
		stream, err := l.Accept()
		if err != nil {
			return
		}
		n.tasks.Go(func() { serveConn(n.ctx, stream, handle) })
	}
}

// nodeConfigs is a node's ConfigCache. It returns the Configs that the local replica has adopted.
type nodeConfigs struct{ n *Node }

// Config implements ConfigCache.
func (c nodeConfigs) Config(partition int) Config { return c.n.replica.Config(partition) }

// Learn does nothing, because a node takes Configs only from its own topology.
func (c nodeConfigs) Learn(int, Config) {}

// Refresh waits for a newer topology. It waits only briefly, because the round may have failed for
// another reason.
func (c nodeConfigs) Refresh(ctx context.Context, _ int) {
	ctx, cancel := context.WithTimeout(ctx, retryInterval)
	defer cancel()
	_ = c.n.cluster.WaitVersion(ctx, c.n.adopted.Load()+1) // the caller retries after a timeout, too
}

// configKey returns the custom data key that holds a partition's Config.
func configKey(partition int) string { return "register/" + strconv.Itoa(partition) }

// configOf returns a partition's Config and its version for compare-and-set.
func configOf(t *clusterkit.Topology, partition int) (Config, uint64, error) {
	d := t.Datum(configKey(partition))
	if d == nil {
		return Config{}, 0, nil
	}
	c, err := DecodeConfig(d.Value)
	return c, d.Version, err
}

// adoptLoop passes the Configs of every new topology to the replica.
func (n *Node) adoptLoop() {
	seen := make(map[int]uint64)
	for n.cluster.WaitVersion(n.ctx, n.adopted.Load()+1) == nil {
		t := n.cluster.Snapshot()
		if err := n.adopt(t, seen); err != nil {
			n.logger.Error("failed to adopt partition configs", "error", err)
			if !sleep(n.ctx, retryInterval) {
				return
			}
			continue
		}
		n.adopted.Store(t.Version)
	}
}

// adopt passes the changed Configs to the replica. seen holds the last version seen for each
// partition.
func (n *Node) adopt(t *clusterkit.Topology, seen map[int]uint64) error {
	changed := make(map[int]Config)
	for i := range t.Partitions {
		c, version, err := configOf(t, i)
		if err != nil {
			return fmt.Errorf("%s: %w", configKey(i), err)
		}
		if version > seen[i] {
			seen[i] = version
			changed[i] = c
		}
	}
	if len(changed) == 0 {
		return nil
	}
	if err := n.data.Bind(t.ClusterID); err != nil {
		return err
	}
	return n.replica.Adopt(changed)
}

// Transition is the node's clusterkit.TransitionFunc. For a learner it blocks until transferLoop
// has copied the partition. Other roles need no work, because the Config decides which members
// serve requests.
func (n *Node) Transition(ctx context.Context, t clusterkit.Transition) error {
	if t.After != clusterkit.RoleLearner {
		return nil
	}
	for {
		changed := n.replica.changed()
		if n.replica.Synced(t.Partition) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-n.ctx.Done():
			return n.ctx.Err()
		}
	}
}

// transferLoop copies the partitions that this node has joined, and deletes those that it has
// left.
func (n *Node) transferLoop() {
	for n.ctx.Err() == nil {
		changed := n.replica.changed()
		toCopy, toDrop := n.replica.pendingWork()
		limit := make(chan struct{}, maxTransfers)
		var failed atomic.Bool
		var work sync.WaitGroup
		for _, i := range toCopy {
			limit <- struct{}{}
			work.Go(func() {
				defer func() { <-limit }()
				if err := n.replica.Sync(n.ctx, n.peers, i); err != nil {
					failed.Store(true)
					n.logger.Debug("state transfer failed, retrying", "partition", i, "error", err)
				}
			})
		}
		for _, i := range toDrop {
			if err := n.replica.Drop(i); err != nil {
				failed.Store(true)
				n.logger.Warn("failed to drop partition", "partition", i, "error", err)
			}
		}
		work.Wait()
		if failed.Load() {
			sleep(n.ctx, retryInterval)
			continue
		}
		select {
		case <-changed:
		case <-n.ctx.Done():
		}
	}
}

// Stats is the response of GET /kv/stats.
type Stats struct {
	// Member is the ID of this node's store.
	Member string `json:"member"`
	// Keys and Tombstones count the records in all partitions of this node.
	Keys       int `json:"keys"`
	Tombstones int `json:"tombstones"`
	// Partitions counts the partitions that have this node as a member. Of those, Changing have a
	// membership change in progress, and Copying have an incomplete state transfer.
	Partitions int    `json:"partitions"`
	Changing   int    `json:"changing"`
	Copying    int    `json:"copying"`
	DiskBytes  uint64 `json:"disk_bytes"`
}

// Stats implements kvapi.Store. It returns a Stats value, and scans all local records to do so.
func (n *Node) Stats() (any, error) {
	s := Stats{Member: n.replica.self.Store, DiskBytes: n.data.DiskBytes()}
	for i := range n.cluster.Snapshot().Partitions {
		c := n.replica.Config(i)
		if !c.Has(n.replica.self) {
			continue
		}
		s.Partitions++
		if c.Joint() {
			s.Changing++
		}
		if !n.replica.Synced(i) {
			s.Copying++
		}
		keys, tombstones, err := n.data.Count(i)
		if err != nil {
			return nil, err
		}
		s.Keys += keys
		s.Tombstones += tombstones
	}
	return s, nil
}

// Set implements kvapi.Store. The node acts as the coordinator; see Coordinator.Write.
func (n *Node) Set(ctx context.Context, key string, value []byte) (kvapi.WriteResponse, error) {
	return n.write(ctx, key, value, false)
}

// Delete implements kvapi.Store. It writes a tombstone; see Coordinator.Write.
func (n *Node) Delete(ctx context.Context, key string) (kvapi.WriteResponse, error) {
	return n.write(ctx, key, nil, true)
}

func (n *Node) write(ctx context.Context, key string, value []byte, deleted bool) (kvapi.WriteResponse, error) {
	p, err := n.cluster.GetPartition(key)
	if err != nil {
		return kvapi.WriteResponse{}, fmt.Errorf("%w: %w", kvapi.ErrUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	err = n.coordinator.Write(ctx, p.Index, key, value, deleted)
	return kvapi.WriteResponse{Role: "coordinator", Node: n.cluster.GetMyNodeID(), Partition: p.ID}, err
}

// Get implements kvapi.Store. The read is linearizable; see Coordinator.Read.
func (n *Node) Get(ctx context.Context, key string) ([]byte, bool, error) {
	p, err := n.cluster.GetPartition(key)
	if err != nil {
		return nil, false, fmt.Errorf("%w: %w", kvapi.ErrUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	return n.coordinator.Read(ctx, p.Index, key)
}
