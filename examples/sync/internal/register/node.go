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
	"github.com/skshohagmiah/clusterkit/examples/internal/store"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	// StoreService is the service under which a node registers its store's id,
	// so that every node can tell which Member it is.
	StoreService = "kv-store"
	// opWithin bounds an operation whose caller set no deadline.
	opWithin = 5 * time.Second
	// syncAgain is the pause after something that failed.
	syncAgain = 20 * time.Millisecond
	// copiers bounds the partitions that are copied at once.
	copiers = 4
)

// Cluster is what the package needs of ClusterKit.
type Cluster interface {
	GetPartition(key string) (*clusterkit.Partition, error)
	GetMyNodeID() string
	Snapshot() *clusterkit.Topology
	WaitVersion(ctx context.Context, version uint64) error
	CompareAndSetCustomData(ctx context.Context, key string, version uint64, value []byte) error
	ListenStream(protocol string) (net.Listener, error)
	ListenClients(protocol string) (net.Listener, error)
	DialStream(ctx context.Context, nodeID, protocol string) (clusterkit.Stream, error)
}

var _ Cluster = (*clusterkit.ClusterKit)(nil)

// Node is one node of the store. It is safe for concurrent use.
type Node struct {
	cluster     Cluster
	data        *store.Store
	logger      *slog.Logger
	ctx         context.Context
	cancel      context.CancelFunc
	tasks       sync.WaitGroup
	replica     *Replica
	peers       Peers
	coordinator *Coordinator
	adopted     atomic.Uint64 // the topology version that was adopted last
}

// disk is the Cells of a store.
type disk struct{ *store.Store }

func (d disk) Apply(r store.Record) (Waiter, error) { return d.Store.Apply(r) }

// NewNode returns a node that follows its cluster until Close. Call it, and register its
// Transition, before the cluster starts.
func NewNode(cluster Cluster, data *store.Store, logger *slog.Logger) (*Node, error) {
	id, err := data.ID()
	if err != nil {
		return nil, err
	}
	n := &Node{cluster: cluster, data: data, logger: logger}
	n.replica = NewReplica(Member{Node: cluster.GetMyNodeID(), Store: id}, disk{data})
	nodes, err := cluster.ListenStream(protocolOf(id))
	if err != nil {
		return nil, err
	}
	clients, err := cluster.ListenClients(protocolOf(id))
	if err != nil {
		return nil, err
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tasks.Go(func() { n.serve(nodes, n.replica.Handle) })
	n.tasks.Go(func() { n.serve(clients, n.replica.HandleClient) })
	n.peers = NewPeers(func(ctx context.Context, node, protocol string) (net.Conn, error) {
		return cluster.DialStream(ctx, node, protocol)
	})
	n.coordinator = NewCoordinator(nodeConfigs{n}, direct{n})
	n.tasks.Go(n.follow)
	n.tasks.Go(n.drive)
	n.tasks.Go(n.tend)
	return n, nil
}

// Close ends what is under way and returns when nothing of the node runs any
// more. Stop the cluster before.
func (n *Node) Close() {
	n.cancel()
	n.peers.Close()
	n.tasks.Wait()
	n.replica.Close()
}

// serve answers the streams of a listener.
func (n *Node) serve(l net.Listener, handle wire.Handler) {
	defer context.AfterFunc(n.ctx, func() { _ = l.Close() })()
	for {
		stream, err := l.Accept()
		if err != nil {
			return
		}
		n.tasks.Go(func() { wire.Serve(n.ctx, stream, handle) })
	}
}

// direct is the Transport of a node: its own replica needs no network.
type direct struct{ n *Node }

func (d direct) Ask(to Member, kind byte, body []byte, answers chan<- Answer) {
	if to != d.n.replica.self {
		d.n.peers.Ask(to, kind, body, answers)
		return
	}
	d.n.replica.Handle(kind, body, func(kind byte, body []byte) {
		answers <- Answer{From: to, Kind: kind, Body: body}
	})
}

// nodeConfigs is what a node knows of the Configs: its own topology.
type nodeConfigs struct{ n *Node }

func (c nodeConfigs) Config(partition int) Config { return c.n.replica.Config(partition) }

// Learn does nothing: what another node says is not in this node's log yet.
func (c nodeConfigs) Learn(int, Config) {}

// Refresh waits for a newer topology, but not for long: what was missing may
// have been an answer.
func (c nodeConfigs) Refresh(ctx context.Context, _ int) {
	ctx, cancel := context.WithTimeout(ctx, syncAgain)
	defer cancel()
	_ = c.n.cluster.WaitVersion(ctx, c.n.adopted.Load()+1) // tries again at any rate
}

// configKey is where ClusterKit keeps a partition's Config.
func configKey(partition int) string { return "register/" + strconv.Itoa(partition) }

// configOf returns a partition's Config and the version to change it by.
func configOf(t *clusterkit.Topology, partition int) (Config, uint64, error) {
	d := t.Datum(configKey(partition))
	if d == nil {
		return Config{}, 0, nil
	}
	c, err := DecodeConfig(d.Value)
	return c, d.Version, err
}

// follow adopts what every new topology says.
func (n *Node) follow() {
	seen := make(map[int]uint64)
	for n.cluster.WaitVersion(n.ctx, n.adopted.Load()+1) == nil {
		t := n.cluster.Snapshot()
		if err := n.adopt(t, seen); err != nil {
			n.logger.Error("the members of the partitions were not followed: this node answers nothing newer",
				"error", err)
			if !wakeup.Sleep(n.ctx, syncAgain) {
				return
			}
			continue
		}
		n.adopted.Store(t.Version)
	}
}

// adopt takes over the Configs that have changed; seen has the version of each.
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

// Transition is the node's clusterkit.TransitionFunc. A learner is in sync when
// it is a member and has copied, which tend sees to. No other role matters: who
// answers is for the Config to say, and it follows ClusterKit's replicas.
func (n *Node) Transition(ctx context.Context, t clusterkit.Transition) error {
	if t.After != clusterkit.RoleLearner {
		return nil
	}
	for {
		changed := n.replica.news()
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

// tend copies what this node is a member of and has not copied, and removes
// what it is no member of any more.
func (n *Node) tend() {
	for n.ctx.Err() == nil {
		changed := n.replica.news()
		copying, gone := n.replica.chores()
		limit := make(chan struct{}, copiers)
		var failed atomic.Bool
		var work sync.WaitGroup
		for _, i := range copying {
			limit <- struct{}{}
			work.Go(func() {
				defer func() { <-limit }()
				if err := n.replica.Sync(n.ctx, direct{n}, i); err != nil {
					failed.Store(true)
					n.logger.Debug("a copy is tried again", "partition", i, "error", err)
				}
			})
		}
		for _, i := range gone {
			if err := n.replica.Forget(i); err != nil {
				failed.Store(true)
				n.logger.Warn("a partition was not removed", "partition", i, "error", err)
			}
		}
		work.Wait()
		if failed.Load() {
			wakeup.Sleep(n.ctx, syncAgain)
			continue
		}
		select {
		case <-changed:
		case <-n.ctx.Done():
		}
	}
}

// Stats is what GET /kv/stats answers.
type Stats struct {
	// Member is the id of this node's store.
	Member string `json:"member"`
	// Keys and Tombstones count what this node holds, of all its partitions.
	Keys       int `json:"keys"`
	Tombstones int `json:"tombstones"`
	// Partitions counts those that this node is a member of; Changing those of
	// them whose members change, Copying those that it has not copied yet.
	Partitions int    `json:"partitions"`
	Changing   int    `json:"changing"`
	Copying    int    `json:"copying"`
	DiskBytes  uint64 `json:"disk_bytes"`
}

// Stats counts what the node holds, by reading through it.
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
		s.Keys, s.Tombstones = s.Keys+keys, s.Tombstones+tombstones
	}
	return s, nil
}

// Set, Get and Delete carry out what any client asks of this node.
func (n *Node) Set(ctx context.Context, key string, value []byte) (kvapi.Written, error) {
	return n.write(ctx, key, value, false)
}

// Delete removes a key.
func (n *Node) Delete(ctx context.Context, key string) (kvapi.Written, error) {
	return n.write(ctx, key, nil, true)
}

func (n *Node) write(ctx context.Context, key string, value []byte, deleted bool) (kvapi.Written, error) {
	p, err := n.cluster.GetPartition(key)
	if err != nil {
		return kvapi.Written{}, fmt.Errorf("%w: %w", kvapi.ErrUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, opWithin)
	defer cancel()
	err = n.coordinator.Write(ctx, p.Index, key, value, deleted)
	return kvapi.Written{Role: "coordinator", Node: n.cluster.GetMyNodeID(), Partition: p.ID}, err
}

// Get returns a key's value.
func (n *Node) Get(ctx context.Context, key string) ([]byte, bool, error) {
	p, err := n.cluster.GetPartition(key)
	if err != nil {
		return nil, false, fmt.Errorf("%w: %w", kvapi.ErrUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, opWithin)
	defer cancel()
	return n.coordinator.Read(ctx, p.Index, key)
}
