package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/lease"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/topology"
)

// member is the part of a node that needs a cluster ID: the cluster port, gossip, Raft and leases.
// Node.startMember creates it once. It has no reference to its Node.
type member struct {
	// The Node provides these fields.
	config    *config.Config
	logger    *slog.Logger
	identity  *raftstore.Identity
	ports     *listen.Ports
	joiner    *join.Joiner
	ownership *ownership.Manager
	splitter  *splitter
	positions *positionSource
	tables    tablehost.Replicas // nil if the program declares no tables
	lifetime  context.Context    // canceled when the node terminates

	record     topology.Node // the record that this node registers
	port       *peer.Port
	client     *peer.Client
	gossip     *gossip.Gossip
	store      *raftstore.Store
	leases     *lease.Leases
	rebalancer *rebalance.Loop

	// clusterChanged is signaled when the topology, the Raft leader, gossip or a lease may have changed.
	clusterChanged wakeup.Set

	hooksCtx    context.Context // the parent context of all hooks
	cancelHooks context.CancelFunc
	hooksDone   chan struct{} // closed when the hook dispatcher has returned

	releases    releaseLog
	revokeAcks  *ackBatcher
	copyAcks    *ackBatcher
	restartLock chan struct{} // a semaphore of size 1; see approveRestart
	peerCursor  atomic.Uint64 // the round-robin position of nextLivePeer

	// registrationError is the error of the latest registration attempt, if it was logged as a warning.
	registrationError atomic.Pointer[string]

	unapplied    lockedUnappliedRecords // used by serverName
	joinedLogged sync.Once
	readyLogged  sync.Once
}

var (
	_ peer.Handler   = (*member)(nil)
	_ hooks.Acker    = (*member)(nil)
	_ lease.Topology = (*member)(nil)
)

// defaultHash is the hash function of a new cluster unless Config.Hash is set.
const defaultHash = "xxhash64"

var gossipProfiles = map[config.Profile]gossip.Profile{
	config.ProfileLocal: gossip.Local,
	config.ProfileLAN:   gossip.LAN,
	config.ProfileWAN:   gossip.WAN,
}

// startMember opens the cluster port, gossip and the Raft log, and starts the member's tasks.
// If it fails, it closes what it has opened.
func (n *Node) startMember(j *join.Joiner, target join.Target) error {
	n.identity.ExpectCluster(target.ClusterID)
	if target.Bootstrap {
		if err := n.identity.SetClusterID(target.ClusterID); err != nil {
			return fmt.Errorf("clusterkit: %w", err)
		}
	}
	port, err := n.ports.ListenCluster(target.ClusterID, n.logger)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	m := &member{
		config:      n.config,
		logger:      n.logger,
		identity:    n.identity,
		ports:       n.ports,
		joiner:      j,
		ownership:   &n.Manager,
		splitter:    &n.splitter,
		positions:   &n.positions,
		tables:      n.tableReplicas,
		lifetime:    n.ctx,
		record:      n.newRecord(port.Addr()),
		port:        port,
		client:      peer.NewClient(port),
		hooksDone:   make(chan struct{}),
		restartLock: make(chan struct{}, 1),
	}
	m.hooksCtx, m.cancelHooks = context.WithCancel(n.ctx)
	m.revokeAcks = newAckBatcher(m.commitAcks)
	m.copyAcks = newAckBatcher(m.commitAcks)
	m.copyAcks.linger = func() time.Duration { return copyAckLinger(len(m.store.Topology().Nodes)) }
	if err := m.openGossip(target); err != nil {
		port.Close()
		return err
	}
	if err := m.openRaft(target); err != nil {
		m.gossip.Close()
		port.Close()
		return err
	}

	leaseWake, _ := m.clusterChanged.Subscribe()
	m.leases = lease.New(lease.Config{
		Self:           m.record.Process(),
		Streams:        port.Streams(peer.Lease),
		AuthorizePeer:  m.authenticateConn,
		Consensus:      m.store,
		Topology:       m,
		Clock:          n.config.Clock,
		CanServe:       m.store.Healthy,
		Wake:           leaseWake,
		Changed:        m.notifyLeaseChanged,
		OnLeaderSilent: m.clusterChanged.Wake,
		BaseDuration:   n.config.MinLease,
		Logger:         n.logger,
	})
	rebalancerWake, _ := m.clusterChanged.Subscribe()
	m.rebalancer = rebalance.NewLoop(rebalance.LoopConfig{
		Store:       m.store,
		Members:     m.gossip.Members,
		Lease:       m.leases.StateOf,
		WaitVersion: m.client.WaitVersion,
		Self:        m.record.UUID,
		Settings:    n.config.Settings,
		Wake:        rebalancerWake,
		Logger:      n.logger,
	})
	n.hooks.SetSelf(m.record.UUID, m.record.Incarnation, m)
	n.member.Store(m)
	n.startMemberTasks(m)
	if target.Bootstrap {
		n.startTask("bootstrap", func(ctx context.Context) error { return m.bootstrap(ctx, target.ClusterID) })
		n.startTask("second cluster", func(ctx context.Context) error {
			return j.WatchForSplitBrain(ctx, m.port, m.topology)
		})
	}
	return nil
}

// newRecord returns the record that this node registers, given the address of its open cluster port.
func (n *Node) newRecord(clusterPort net.Addr) topology.Node {
	host, _, _ := net.SplitHostPort(n.config.RaftAddr)
	_, port, _ := net.SplitHostPort(clusterPort.String())
	return topology.Node{
		ID:            n.config.NodeID,
		UUID:          n.identity.UUID(),
		Incarnation:   n.identity.RunID(),
		Name:          n.config.NodeName,
		IP:            n.httpAddr,
		RaftAddr:      net.JoinHostPort(host, port),
		GossipAddr:    n.config.GossipAddr,
		Zone:          n.config.Zone,
		Weight:        n.config.Weight,
		Services:      n.config.Services,
		Stores:        n.storeNames,
		EnabledStores: n.storesOnDisk,
		Volatile:      n.config.Volatile,

		Release:           version.Release,
		MinClusterVersion: version.Cluster().Min,
		MaxClusterVersion: version.Cluster().Max,
	}
}

// openGossip opens the gossip port, and stores its bound address in the node's record.
func (m *member) openGossip(target join.Target) error {
	gossipConfig := gossip.Config{
		Self:       fsm.MemberOf(&m.record),
		ClusterID:  target.ClusterID,
		Profile:    gossipProfiles[m.config.Profile],
		Seeds:      target.Seeds,
		Keys:       m.config.GossipKeys,
		Network:    m.ports.GossipNetwork(),
		Resolve:    m.ports.LookupHost,
		CheckAddrs: m.config.CheckGossipRecord,
		Changed:    m.clusterChanged.Wake,
		Logger:     m.logger,
	}
	if !m.config.CrashLinksOff {
		gossipConfig.Links = m.port.Streams(peer.Link)
		gossipConfig.OnReport = m.reportCrashToVoters
		gossipConfig.AuthorizePeer = m.authenticateConn
	}
	var err error
	m.gossip, err = gossip.New(gossipConfig)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	m.record.GossipAddr = m.gossip.Self().GossipAddr
	return nil
}

// openRaft opens the Raft log, and resolves a mismatch between JoinAddr and DataDir.
func (m *member) openRaft(target join.Target) error {
	var err error
	m.store, err = raftstore.Open(raftstore.Config{
		Identity:       m.identity,
		Streams:        m.port.Streams(peer.Raft),
		Address:        m.record.RaftAddr,
		Resolve:        m.resolveRaftAddr,
		AliveElsewhere: m.hasMoved,
		AuthorizePeer:  m.authenticateConn,
		// Only incoming requests call LeaderSilent, and m.leases is set before the port accepts any.
		LeaderSilent: func(term uint64) bool { return m.leases.LeaderSilent(term) },
		Logger:       m.logger,
	})
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if target.ClusterMismatch == nil {
		return nil
	}
	if len(m.store.Servers()) <= 1 {
		return errors.Join(target.ClusterMismatch, m.store.Close())
	}
	m.logger.Warn("JoinAddr is a member of another cluster; rejoining the cluster in DataDir",
		"error", target.ClusterMismatch)
	return nil
}

// startMemberTasks starts the long-running goroutines that every member has.
func (n *Node) startMemberTasks(m *member) {
	n.startTask("cluster port", m.port.Run)
	n.startTask("calls", func(ctx context.Context) error {
		defer m.client.Close()
		return peer.NewServer(m.port, m, m.logger).Run(ctx)
	})
	n.startTask("streams", func(ctx context.Context) error {
		authenticate := func(conn net.Conn, nodeID string) error { return m.port.RemoteCaller(conn).Authorize(nodeID) }
		return n.peerStreams.Run(ctx, m.port.Streams(peer.App), m.record.ID, authenticate)
	})
	n.startTask("tunnels", func(ctx context.Context) error { return n.acceptTunnels(ctx, m.port.Streams(peer.Tunnel)) })
	n.startTask("raft", func(ctx context.Context) error {
		err := m.store.Run(ctx)
		return errors.Join(err, m.store.Close())
	})
	n.startTask("gossip", m.gossip.Run)
	n.startTask("publish", func(ctx context.Context) error { return n.publishTopologies(ctx, m) })
	n.startTask("hooks", func(context.Context) error {
		defer close(m.hooksDone)
		return n.hooks.Run(m.hooksCtx)
	})
	n.startTask("leases", m.leases.Run)
	n.startTask("ownership", n.CancelLostWrites)
	n.startTask("rebalance", m.rebalancer.Run)
	n.startTask("voters", m.reconcileVoters)
	n.startTask("register", m.maintainMembership)
	n.startTask("recall", join.Recaller{
		Self: m.record.UUID, Port: m.port, Gossip: m.gossip, Store: m.store, Changed: &m.clusterChanged,
	}.Run)
	n.startTask("elect", m.runElector)
	n.startTask("impairment", m.avoidImpairedLeadership)
	n.startTask("membership log", m.logMembership)
	n.startTask("quorum log", m.logQuorum)
	n.startTask("readiness log", n.pollReadiness)
	n.startTask("lifecycle", func(context.Context) error { return n.events.Run(m.hooksCtx, m.record) })
}

// bootstrap creates the cluster unless the Raft log already has state. It retries failures,
// because on a slow disk the node may need a long time to elect itself.
func (m *member) bootstrap(ctx context.Context, clusterID string) error {
	cmd := fsm.Bootstrap{
		ClusterID: clusterID, Config: m.config.Cluster, Hash: cmp.Or(m.config.Hash, defaultHash),
		ClusterVersion: m.record.MaxClusterVersion,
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
