package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/rebalance"
)

// member is the part of a node that needs a cluster ID: the cluster port, gossip, Raft and leases.
// Node.startMember creates it once. It has no reference to its Node.
type member struct {
	// The Node provides these fields.
	config        *config.Config
	logger        *slog.Logger
	identity      *raftstore.Identity
	ports         *listen.Ports
	joiner        *join.Joiner
	ownership     *ownership.Manager
	failovers     *failover.Recorder
	splitter      *splitter
	workloads     *workloads
	stop          *stopClock
	declaredHooks func() topology.HookSet
	positions     *positionSource
	tables        tablehost.Replicas // nil if the program declares no tables
	// tableService is nil if tables is.
	tableService tablehost.Service
	// declarations are the tables that this node registers.
	declarations []fsm.TableDeclaration

	record     topology.Node // the record that this node registers
	port       *peer.Port
	client     *peer.Client
	gossip     *gossip.Gossip
	store      *raftstore.Store
	leases     *lease.Leases
	loads      *loadMonitor
	summaries  *summaryCache
	rebalancer *rebalance.Loop

	peers        *directory
	search       *leaderSearch
	committer    *committer
	lifecycleLog *lifecycleLog
	// Writes wait for a revocation, so it never shares a proposal with copies, which the leader may delay.
	copyAcks, revokeAcks *ackOutbox

	// clusterChanged is signaled when the topology, the Raft leader, gossip or a lease may have changed.
	clusterChanged wakeup.Set

	hooksCtx    context.Context // the parent context of all hooks
	cancelHooks context.CancelFunc
	hooksDone   chan struct{} // closed when the hook dispatcher has returned

	// isStopping is true once shutDown has begun.
	isStopping atomic.Bool
	// hasLeft is true once the node knows that the cluster has removed its record. Its topology may still list it.
	hasLeft  atomic.Bool
	releases releaseLog

	// registrationError is the error of the latest registration attempt, if it was logged as a warning.
	registrationError atomic.Pointer[string]

	handOverCaches func(context.Context)
}

// memberSlot holds a node's member. It is empty until the node has found its cluster, and is safe for concurrent use.
type memberSlot struct{ atomic.Pointer[member] }

// hasQuorum reports whether a quorum has recently confirmed the node. A gap in a short lease does not change that.
func (s *memberSlot) hasQuorum() bool {
	m := s.Load()
	return m != nil && m.leases.HasQuorum()
}

var (
	_ peer.Handler   = (*member)(nil)
	_ hooks.Acker    = (*member)(nil)
	_ lease.Topology = (*member)(nil)
)

// defaultHash is the hash function of a new cluster unless Config.Hash is set.
const defaultHash = "xxhash64"

// bootstrap creates the cluster unless the Raft log already has state. It retries failures,
// because on a slow disk the node may need a long time to elect itself.
func (m *member) bootstrap(ctx context.Context, clusterID string) error {
	cmd := fsm.Bootstrap{
		ClusterID: clusterID, Config: m.config.Cluster, Hash: cmp.Or(m.config.Hash, defaultHash),
		ClusterVersion: m.record.MaxClusterVersion, TokensAt: time.Now().UnixMilli(),
	}
	cmd.Config.Buckets = cmp.Or(cmd.Config.Buckets, fsm.DefaultBuckets(cmd.Config.PartitionCount))
	for failures := 1; ; failures++ {
		err := m.store.Bootstrap(ctx, cmd)
		if err == nil || errors.Is(err, raftstore.ErrHasState) || ctx.Err() != nil {
			return nil
		}
		m.logger.Warn("cluster bootstrap failed, retrying", "error", err)
		if !backOff(ctx, failures) {
			return nil
		}
	}
}

// topology returns the topology that lookups use. It can lag behind m.store.Topology,
// for example while the application splits its data.
func (m *member) topology() *topology.Topology { return m.ownership.Topology() }

// isRegistered reports whether t lists this process as active.
func (m *member) isRegistered(t *topology.Topology) bool {
	return membership.IsRegistered(t, &m.record)
}

// isLeader reports whether this node is the Raft leader.
func (m *member) isLeader() bool {
	_, leading := m.store.Leading()
	return leading
}

// Nodes implements lease.Topology. It returns the active nodes of the latest applied topology,
// to which the leader grants leases.
func (m *member) Nodes() []lease.Node { return lease.ActiveNodes(m.store.Topology()) }

// Registration implements lease.Topology. It reads this node's registration from the topology that
// lookups use, because the lease must be valid for that topology.
func (m *member) Registration() uint64 { return m.ownership.Registration() }

// notifyLeaseChanged is called when this node gains or loses its lease.
// On the leader, it is also called when any other node does.
func (m *member) notifyLeaseChanged() {
	m.ownership.NotifySubscribers()
	m.clusterChanged.Wake()
}

// Propose implements peer.Handler.
func (m *member) Propose(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	return m.committer.submit(ctx, entry)
}

// Crash implements peer.Handler. It passes a crash report on to gossip. A remote caller must be
// the node that witnessed the crash.
func (m *member) Crash(ctx context.Context, crash topology.CrashReport) error {
	if caller, isRemote := peer.CallerOf(ctx); isRemote {
		if err := m.peers.authenticateCaller(caller, crash.Witness); err != nil {
			return err
		}
	}
	m.gossip.Report(crash)
	return nil
}

// WaitVersion implements peer.Handler.
func (m *member) WaitVersion(ctx context.Context, version uint64) error {
	return m.ownership.WaitVersion(ctx, version)
}

// Identity implements peer.Handler.
func (m *member) Identity() peer.Identity {
	vote := m.ownSplitVote()
	return peer.Identity{
		NodeID:        m.record.ID,
		UUID:          m.record.UUID,
		Incarnation:   m.record.Incarnation,
		GossipAddr:    m.record.GossipAddr,
		Splits:        vote.CanSplit,
		SplitObstacle: vote.Obstacle,
		MinLease:      cmp.Or(m.config.MinLease, lease.DefaultDuration),
		Stopping:      m.isStopping.Load(),
	}
}
