package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/rebalance"
)

// This file connects the components of a member. startMember creates them in the order of their dependencies.
// startMemberTasks runs them in the order of the diagram in ARCHITECTURE.md.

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
	m := n.newMember(j, port)
	if err := m.openGossip(target); err != nil {
		port.Close()
		return err
	}
	if err := m.openRaft(target); err != nil {
		m.gossip.Close()
		port.Close()
		return err
	}
	m.leases = m.newLeases()
	m.peers.leases.Store(m.leases)
	m.loads = m.newLoadMonitor()
	m.summaries = newSummaryCache(m.fetchLoadSummary)
	m.rebalancer = m.newRebalancer()
	m.committer = m.newCommitter(n.ctx)
	m.lifecycleLog = &lifecycleLog{
		examined: m.store.Topology(),
		logger:   m.logger, self: &m.record, ownership: m.ownership, store: m.store, peers: m.peers,
		clusterChanged: &m.clusterChanged,
	}
	n.hooks.SetSelf(m.record.UUID, m.record.Incarnation, m)

	n.member.Store(m)
	n.startMemberTasks(m)
	if target.Bootstrap {
		n.startTask("bootstrap", func(ctx context.Context) error { return m.bootstrap(ctx, target.ClusterID) })
		n.startTask("second cluster", func(ctx context.Context) error {
			return j.WatchForSplitBrain(ctx, m.port, m.topology)
		})
	}
	if n.config.DiscoversMembers() {
		n.startTask("rival cluster", func(ctx context.Context) error { return j.WatchForRival(ctx, m.store) })
	}
	return nil
}

// startMemberTasks starts the long-running goroutines that every member has. They all run concurrently.
func (n *Node) startMemberTasks(m *member) {
	// The cluster port carries the connections between nodes.
	n.startTask("cluster port", m.port.Run)
	n.startTask("calls", func(ctx context.Context) error {
		defer m.client.Close()
		return peer.NewServer(m.port, m, m.logger).Run(ctx)
	})
	n.startTask("streams", func(ctx context.Context) error {
		return n.Connections.peerStreams.Run(ctx, m.port.Streams(peer.App), m.record.ID, m.authenticateStream)
	})
	n.startTask("tunnels", func(ctx context.Context) error {
		return n.Connections.acceptTunnels(ctx, m.port.Streams(peer.Tunnel))
	})
	n.startTask("connections", n.Connections.run)

	// Gossip and leases detect failures.
	n.startTask("gossip", m.gossip.Run)
	n.startTask("leases", m.leases.Run)

	// The planner on the leader turns failures into commands. Each node proposes its own registration and departure.
	n.startTask("rebalance", m.rebalancer.Run)
	n.startTask("load", m.loads.Run)
	n.startTask("load summary", m.summaries.Run)
	n.startTask("register", func(ctx context.Context) error {
		if !n.Stores.awaitOpen(ctx) {
			return nil
		}
		err := m.maintainMembership(ctx)
		if errors.Is(err, ErrLeft) {
			m.drainAsOutsider(ctx, ctx, m.newLeaveDrain())
		}
		return err
	})
	n.startTask("data loss", m.commitDataLosses)

	// Raft commits the commands and applies them. The other tasks keep one cluster with a working leader and voters.
	n.startTask("raft", func(ctx context.Context) error {
		err := m.store.Run(ctx)
		return errors.Join(err, m.store.Close())
	})
	n.startTask("elect", m.runElector)
	n.startTask("voters", m.reconcileVoters)
	n.startTask("spares", m.keepSpares)
	n.startTask("suspension", m.avoidSuspendedLeadership)
	n.startTask("recall", join.Recaller{
		Self: m.record.UUID, Port: m.port, Gossip: m.gossip, Store: m.store, Changed: &m.clusterChanged,
		Storage: m.config.Storage,
	}.Run)

	// Each new topology goes to lookups and writes, and then to the application's hooks.
	n.startTask("publish", func(ctx context.Context) error { return n.publishTopologies(ctx, m) })
	n.startTask("ownership", n.Ownership.CancelLostWrites)
	n.startTask("workloads", func(ctx context.Context) error { return n.runWorkloads(ctx, m) })
	n.startTask("stragglers", m.endOwnStragglers)
	n.startTask("problems", func(ctx context.Context) error { return n.reportProblems(ctx, m) })
	n.startTask("hooks", func(context.Context) error {
		defer close(m.hooksDone)
		if !n.Stores.awaitOpen(m.hooksCtx) {
			return nil
		}
		return n.hooks.Run(m.hooksCtx)
	})
	n.startTask("copy acks", m.copyAcks.run)
	n.startTask("revoke acks", m.revokeAcks.run)
	n.startTask("lifecycle", func(context.Context) error { return n.events.Run(m.hooksCtx, m.record) })

	// These tasks log and time what happens.
	n.startTask("failovers", m.timeFailovers)
	n.startTask("quorum watch", func(ctx context.Context) error { return watchQuorum(ctx, m.failovers) })
	n.startTask("refusal log", m.lifecycleLog.logRefusedWrites)
	n.startTask("event log", m.lifecycleLog.logChanges)
	n.startTask("quorum log", m.lifecycleLog.logQuorum)
	n.startTask("readiness log", n.Readiness.poll)
}

// newMember returns a member that has only its cluster port.
func (n *Node) newMember(j *join.Joiner, port *peer.Port) *member {
	m := &member{
		config:       n.config,
		logger:       n.logger,
		identity:     n.identity,
		ports:        n.ports,
		joiner:       j,
		ownership:    &n.Ownership,
		failovers:    n.failovers,
		splitter:     &n.splitter,
		workloads:    &n.workloads,
		stop:         &n.stop.clock,
		positions:    &n.positions,
		tables:       n.Stores.tableReplicas,
		tableService: n.Stores.attachedTables(),
		declarations: n.Stores.declarations,
		record:       n.newRecord(port.Addr()),
		port:         port,
		client:       peer.NewClient(port),
		hooksDone:    make(chan struct{}),
	}
	m.copyAcks, m.revokeAcks = newAckOutbox(m.propose), newAckOutbox(m.propose)
	m.handOverCaches, m.declaredHooks = n.Stores.handOverCaches, n.Stores.declaredHooks
	m.hooksCtx, m.cancelHooks = context.WithCancel(n.ctx)
	m.peers = &directory{self: m.record.UUID, port: port, topology: m.topology, lifetime: n.ctx}
	return m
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
		ForwardOnly:   n.config.ForwardOnly,
		NonVoter:      n.config.NonVoter,
		Services:      *n.Connections.services.Load(),
		Stores:        n.Stores.names,
		EnabledStores: n.Stores.onDisk,
		RideThrough:   n.config.RideThrough,
		Tables:        fsm.DeclaredNames(n.Stores.declarations),
		Storage:       n.config.Storage,

		RoleChangeTimeout: n.config.RoleChangeTimeout,
		Release:           version.Release,
		MinClusterVersion: version.Cluster().Min,
		MaxClusterVersion: version.Cluster().Max,
	}
}

var gossipProfiles = map[config.Profile]gossip.Profile{
	config.ProfileLocal: gossip.Local,
	config.ProfileLAN:   gossip.LAN,
	config.ProfileWAN:   gossip.WAN,
}

// openGossip opens the gossip port, and stores its bound address in the node's record.
func (m *member) openGossip(target join.Target) error {
	gossipConfig := gossip.Config{
		Self:       topology.MemberOf(&m.record),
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
		gossipConfig.OnCrash = m.failovers.CrashConfirmed
		gossipConfig.AuthorizePeer = m.peers.authenticateConn
	}
	var err error
	m.gossip, err = gossip.New(gossipConfig)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	m.peers.gossip = m.gossip
	m.search = &leaderSearch{seeds: target.Seeds}
	m.record.GossipAddr = m.gossip.Self().GossipAddr
	return nil
}

// openRaft opens the Raft log, and resolves a mismatch between JoinAddr and DataDir.
func (m *member) openRaft(target join.Target) error {
	self := m.record.Process()
	var err error
	m.store, err = raftstore.Open(raftstore.Config{
		Identity:       m.identity,
		Streams:        m.port.Streams(peer.Raft),
		Address:        m.record.RaftAddr,
		Resolve:        m.peers.resolveRaftAddr,
		AliveElsewhere: m.peers.hasMoved,
		AuthorizePeer:  m.peers.authenticateConn,
		// Only incoming requests call LeaderSilent, and m.leases is set before the port accepts any.
		LeaderSilent: func(term uint64) bool { return m.leases.LeaderSilent(term) },
		OnApply:      func(before, after *topology.Topology) { m.failovers.Apply(before, after, self) },
		Logger:       m.logger,
	})
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	m.peers.store = m.store
	if target.ClusterMismatch == nil {
		return nil
	}
	if len(m.store.Members()) <= 1 {
		return errors.Join(target.ClusterMismatch, m.store.Close())
	}
	m.logger.Warn("JoinAddr is a member of another cluster; rejoining the cluster in DataDir",
		"error", target.ClusterMismatch)
	return nil
}

// newLeases connects the lease protocol to the cluster port and Raft.
func (m *member) newLeases() *lease.Leases {
	leaseWake, _ := m.clusterChanged.Subscribe()
	return lease.New(lease.Config{
		Self:           m.record.Process(),
		Streams:        m.port.Streams(peer.Lease),
		AuthorizePeer:  m.peers.authenticateConn,
		Consensus:      m.store,
		Topology:       m,
		Clock:          m.config.Clock,
		CanServe:       m.store.Healthy,
		Wake:           leaseWake,
		Changed:        m.notifyLeaseChanged,
		OnLeaderSilent: m.clusterChanged.Wake,
		Observer:       m.failovers,
		BaseDuration:   m.config.MinLease,
		RideThrough:    m.config.RideThrough,
		Logger:         m.logger,
	})
}

// newLoadMonitor connects the meters of the nodes to the planner.
func (m *member) newLoadMonitor() *loadMonitor {
	return &loadMonitor{
		self: m.record.ID, meter: m.ownership.Meter(), store: m.store, client: m.client,
		clusterChanged: &m.clusterChanged, updated: func() { m.rebalancer.Replan() },
	}
}

// newRebalancer connects the planner to the failure detectors and Raft.
func (m *member) newRebalancer() *rebalance.Loop {
	rebalancerWake, _ := m.clusterChanged.Subscribe()
	return rebalance.NewLoop(rebalance.LoopConfig{
		Store:       m.store,
		Members:     m.gossip.Members,
		Lease:       m.leases.StateOf,
		WaitVersion: m.client.WaitVersion,
		Load:        m.loads.Estimate,
		Self:        m.record.UUID,
		Settings:    m.config.Settings,
		Wake:        rebalancerWake,
		Logger:      m.logger,
	})
}

// newCommitter connects the proposals of nodes and operators to Raft.
func (m *member) newCommitter(lifetime context.Context) *committer {
	c := &committer{
		nodeID: m.record.ID, allowed: m.config.Allowed, names: m.ports.Names, lifetime: lifetime,
		client: m.client, gossip: m.gossip, store: m.store, leases: m.leases, rebalancer: m.rebalancer,
		collectSplitVotes: m.collectSplitVotes, restartLock: make(chan struct{}, 1),
		collectResponders: m.collectResponders, admissions: make(chan struct{}, maxAdmissions),
	}
	if m.config.DiscoversMembers() {
		c.expectedNodes = m.config.BootstrapExpect
	}
	c.revokeAcks = newAckBatcher(c.commitAcks)
	c.copyAcks = newAckBatcher(c.commitAcks)
	c.copyAcks.linger = func() time.Duration { return copyAckLinger(c.store.Topology()) }
	return c
}
