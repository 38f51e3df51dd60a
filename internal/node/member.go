package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/lease"
	"github.com/skshohagmiah/clusterkit/internal/peer"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/topology"
)

// member is the part of a node that needs to know its cluster: everything
// behind the cluster port and gossip. It is built once, by launch.
type member struct {
	*base
	record topology.Node // this node, as it registers
	store  *raftstore.Store
	gossip *gossip.Gossip
	port   *peer.Port
	client *peer.Client
	loop   *rebalance.Loop
	leases *lease.Leases

	// hooksDone is closed when no hook is waited for any more; stopHooks ends the
	// context of them all.
	hooksDone   chan struct{}
	hookContext context.Context
	stopHooks   context.CancelFunc
	acks        *acks
	roundRobin  atomic.Uint64 // see anyMember
	news        wakeup.Set    // the topology, who leads, who lives or who has a lease may have changed
	deciding    chan struct{} // cap 1, held while a restart is decided on
}

// voterEvery is how often the leader looks after the Raft configuration when
// nothing happens.
const voterEvery = time.Second

// tellTimeout bounds the telling of evidence: after it the news is old.
const tellTimeout = time.Second

// noticeWithin is how long voters have for the death of one of them: an election and a commit.
const noticeWithin = 100 * time.Millisecond

// launch opens the cluster port, the log and gossip, and starts everything.
// On error what it opened is closed.
func (n *Node) launch(target joinTarget) (err error) {
	c := n.config
	n.identity.Seek(target.clusterID)
	if target.bootstrap {
		if err := n.identity.SetClusterID(target.clusterID); err != nil {
			return fmt.Errorf("clusterkit: %w", err)
		}
	}
	port, err := n.listen(target.clusterID, n.logger)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	host, _, _ := net.SplitHostPort(c.RaftAddr)
	_, opened, _ := net.SplitHostPort(port.Addr().String())
	m := &member{
		base: &n.base, port: port, client: peer.NewClient(port), hooksDone: make(chan struct{}),
		deciding: make(chan struct{}, 1),
		record: topology.Node{
			ID: c.NodeID, UUID: n.identity.UUID(), Incarnation: n.identity.Run(), Name: c.NodeName, IP: n.httpAddr,
			RaftAddr: net.JoinHostPort(host, opened), GossipAddr: c.GossipAddr, Zone: c.Zone, Weight: c.Weight,
			Services: c.Services, Stores: n.replicated(), Begun: n.begun, Volatile: c.Volatile,
		},
	}
	m.hookContext, m.stopHooks = context.WithCancel(n.ctx)
	m.acks = newAcks(m.commitAcks)
	if err := m.open(target); err != nil {
		port.Close()
		return err
	}
	wake, _ := m.news.Subscribe()
	m.leases = lease.New(lease.Config{
		Self:    m.record.Run(),
		Streams: port.Streams(peer.Lease), Speaks: m.authenticate, Consensus: m.store, Topology: m, Clock: c.Clock,
		Fit:  m.store.Fit,
		Wake: wake, Changed: m.leaseChanged, Quiet: m.news.Wake, Shortest: c.MinLease, Logger: n.logger,
	})
	wake, _ = m.news.Subscribe()
	m.loop = rebalance.NewLoop(rebalance.LoopConfig{
		Store: m.store, Members: m.gossip.Members, Lease: m.leases.Of, WaitVersion: m.client.WaitVersion,
		Self:     m.record.UUID,
		Settings: c.Settings, Wake: wake, Logger: m.logger,
	})
	m.hooks.SetSelf(m.record.UUID, m.record.Incarnation, m)
	n.member.Store(m)
	n.startMember(m)
	if target.bootstrap {
		n.task("found", func(ctx context.Context) error { return m.found(ctx, target.clusterID) })
		n.task("second cluster", m.yieldToOlder)
	}
	return nil
}

// open opens gossip and the log.
func (m *member) open(target joinTarget) error {
	c := m.config
	var err error
	gc := gossip.Config{
		ClusterID: target.clusterID, Profile: gossipProfiles[c.Profile], Seeds: target.seeds, Keys: c.GossipKeys,
		Network: m.towardsNodes(), Believe: c.Gossiped, Changed: m.news.Wake, Logger: m.logger,
		Resolve: machine{names: m.names}.LookupHost,
		Self:    m.record.Member(),
	}
	if !c.CrashLinksOff {
		gc.Links, gc.OnReport, gc.Speaks = m.port.Streams(peer.Link), m.tellVoters, m.authenticate
	}
	if m.gossip, err = gossip.New(gc); err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	m.record.GossipAddr = m.gossip.Self().GossipAddr
	m.store, err = raftstore.Open(raftstore.Config{
		Identity: m.identity,
		Streams:  m.port.Streams(peer.Raft),
		Address:  m.record.RaftAddr, Resolve: m.resolve, Elsewhere: m.elsewhere, Speaks: m.authenticate,
		// m.leases is set before the port runs, and so before this is called.
		Silent: func(term uint64) bool { return m.leases.Silent(term) },
		Logger: m.logger,
	})
	switch {
	case err != nil:
		err = fmt.Errorf("clusterkit: %w", err)
	case target.wrongCluster != nil:
		if len(m.store.Servers()) > 1 {
			m.logger.Warn("JoinAddr is a member of another cluster, and the node goes back to its own",
				"error", target.wrongCluster)
		} else {
			err = errors.Join(target.wrongCluster, m.store.Close())
		}
	}
	if err != nil {
		m.gossip.Close()
	}
	return err
}

var gossipProfiles = map[config.Profile]gossip.Profile{config.ProfileLocal: gossip.Local,
	config.ProfileLAN: gossip.LAN, config.ProfileWAN: gossip.WAN}

// resolve returns the newest address of a Raft server: by gossip, or else the
// one that it registered.
func (m *member) resolve(uuid string) (string, bool) {
	if known, ok := m.gossip.Member(uuid); ok && known.State == topology.MemberAlive {
		return known.RaftAddr, true
	}
	if n := m.Topology().NodeByUUID(uuid); n != nil {
		return n.RaftAddr, true
	}
	return "", false
}

// elsewhere reports whether gossip hears a Raft server at another address.
func (m *member) elsewhere(uuid, addr string) bool {
	known, ok := m.gossip.Member(uuid)
	return ok && known.State == topology.MemberAlive && known.RaftAddr != addr
}

// startMember starts every loop of a member. This is the list of its goroutines.
func (n *Node) startMember(m *member) {
	n.task("cluster port", m.port.Run)
	n.task("calls", func(ctx context.Context) error {
		defer m.client.Close()
		return peer.NewServer(m.port, m, m.logger).Run(ctx)
	})
	n.task("streams", func(ctx context.Context) error {
		return n.streams.Run(ctx, m.port.Streams(peer.App), m.record.ID,
			func(conn net.Conn, id string) error { return m.port.Far(conn).SpeaksFor(id) })
	})
	n.task("raft", func(ctx context.Context) error {
		return errors.Join(m.store.Run(ctx), m.store.Close())
	})
	n.task("gossip", m.gossip.Run)
	n.task("publish", m.publish)
	n.task("hooks", func(context.Context) error {
		defer close(m.hooksDone)
		return m.hooks.Run(m.hookContext)
	})
	n.task("leases", m.leases.Run)
	n.task("ownership", m.watchOwnership)
	n.task("rebalance", m.loop.Run)
	n.task("voters", m.reconcileVoters)
	n.task("register", m.register)
	n.task("elect", m.elect)
	n.task("lifecycle", func(context.Context) error { return n.lifecycle.Run(m.hookContext, m.record) })
}

// found founds the cluster, if this DataDir has none. That takes as long as the
// disk does: a node that does not lead yet is no reason to end.
func (m *member) found(ctx context.Context, clusterID string) error {
	hash := cmp.Or(m.config.Hash, "xxhash64")
	for failures := 1; ; failures++ {
		err := m.store.Bootstrap(ctx, topology.Found{ClusterID: clusterID, Config: m.config.Cluster, Hash: hash})
		if err == nil || errors.Is(err, raftstore.ErrHasState) || ctx.Err() != nil {
			return nil
		}
		m.logger.Warn("the cluster is not founded yet, and will be tried again", "error", err)
		if !backOff(ctx, failures) {
			return nil
		}
	}
}

// yieldToOlder ends a node that has just founded a cluster, is alone in it, and is
// called by members of another one: they know its address from before, so that it
// was a member of theirs and has lost its DataDir. Two clusters would each own
// every partition.
func (m *member) yieldToOlder(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case from := <-m.port.Foreign():
			if m.identity.Incarnation() > 1 || len(m.Topology().Nodes) > 1 {
				m.logger.Warn("a node of another cluster calls this one: one of them has a wrong address",
					"from", from)
				return nil
			}
			why := "this node has founded a second cluster: first wipe its DataDir, which belongs to that one. " +
				"At the start: " + m.secondCluster(from)
			return errors.Join(fmt.Errorf("%w: %s", ErrRefused, why), m.identity.StayOut(why))
		}
	}
}

// publish turns every applied topology into the view that lookups read, and
// tells everybody.
func (m *member) publish(ctx context.Context) error {
	changed, cancel := m.store.Subscribe()
	defer cancel()
	var told peerList
	for {
		if t := m.store.Topology(); t.Founded() {
			prev := m.view.Load()
			if prev == nil || prev.topology != t {
				if err := m.splitData(ctx, t); err != nil {
					return err
				}
				v, err := newView(t, prev, m.record.ID, m.record.Incarnation)
				if err != nil {
					return err
				}
				if m.config.OnQuorumLoss != config.Serve {
					v.leases = m.leases
				} else {
					v.confirmed, v.shown = true, t // it serves by what it knows
				}
				m.history.Keep(t, remembered) // first: whoever sees the view may ask for the way to it
				m.view.Store(v)
				m.logLosses(prev, t)
				m.published.Wake()
			}
			m.setPeers(t, &told)
		}
		m.news.Wake()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// logLosses logs which partitions this node serves with a copy that may lack
// acknowledged writes.
func (m *member) logLosses(prev *view, t *topology.Topology) {
	if prev == nil {
		return
	}
	for _, p := range topology.Losses(prev.topology, t) {
		if p.Primary == m.record.ID {
			m.logger.Error("data is lost: all in-sync replicas of a partition are gone, "+
				"and it is served from this node's incomplete copy", "partition", p.ID, "epoch", p.Epoch)
		}
	}
}

// peerList is whom the topology and Raft know.
type peerList struct {
	nodes  []*topology.Node
	leader string
	voters []string
}

// setPeers tells gossip the list, unless it is the one that was told: most commits concern partitions.
func (m *member) setPeers(t *topology.Topology, told *peerList) {
	leader, _ := m.store.Leader()
	voters := m.store.Voters()
	if leader == told.leader && slices.Equal(voters, told.voters) && slices.Equal(t.Nodes, told.nodes) {
		return
	}
	*told = peerList{t.Nodes, leader, voters}
	peers := make([]gossip.Peer, len(t.Nodes))
	for i, n := range t.Nodes {
		peers[i] = gossip.Peer{
			UUID: n.UUID, Incarnation: n.Incarnation, RaftAddr: n.RaftAddr, GossipAddr: n.GossipAddr,
			Active: n.State == topology.NodeActive,
		}
		host, _, _ := net.SplitHostPort(n.RaftAddr)
		m.names.Learn(host)
	}
	m.gossip.SetPeers(peers, leader, voters)
}

// reconcileVoters keeps the Raft configuration in step with the topology
// while this node leads.
func (m *member) reconcileVoters(ctx context.Context) error {
	news, cancel := m.news.Subscribe()
	defer cancel()
	again := time.NewTimer(voterEvery)
	defer again.Stop()
	for {
		if _, leading := m.store.Leading(); leading {
			again.Reset(voterEvery)
			if err := m.store.ReconcileVoters(ctx, m.alive()); err != nil && ctx.Err() == nil {
				m.logger.Debug("voters not reconciled", "error", err)
			}
			m.stepDownIfUnconfirmed(ctx)
		}
		select {
		case <-news:
		case <-again.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// alive returns which nodes are: those that gossip sees, and those that renew their leases.
func (m *member) alive() func(uuid string) bool {
	alive := make(map[string]bool)
	for _, n := range m.store.Topology().Nodes {
		row, _ := m.gossip.Member(n.UUID)
		alive[n.UUID] = m.leases.Of(n).Renewing || row.State == topology.MemberAlive
	}
	return func(uuid string) bool { return alive[uuid] }
}

// unsureFor is how long a leader goes on that no quorum confirms. Raft itself ends
// one that is not heard; this is for one whose heartbeats alone get through.
const unsureFor = 2 * lease.Longest

// stepDownIfUnconfirmed hands the leadership over when nobody can have a lease of this node.
func (m *member) stepDownIfUnconfirmed(ctx context.Context) {
	since := m.leases.Unsure()
	if since < unsureFor {
		return
	}
	m.logger.Warn("no quorum confirms this leader, transferring leadership: "+
		"check the network and the MTU between it and the voters", "since", since.Round(time.Millisecond))
	ctx, cancel := context.WithTimeout(ctx, handOverWithin)
	defer cancel()
	if err := m.store.TransferLeadership(ctx); err != nil {
		m.logger.Warn("leadership was not handed over", "error", err)
	}
}

// tellVoters passes this node's evidence on to the leader and the voters: one
// of them leads next. Voters have two links of their own to each other, so that
// a voter's death is told only if they do not seem to have noticed: the calls of
// all witnesses would take the processors from the failover.
func (m *member) tellVoters(ctx context.Context, crash topology.Crash) {
	if slices.Contains(m.store.Voters(), crash.UUID) {
		wakeup.Sleep(ctx, noticeWithin)
		if n := m.Topology().NodeByUUID(crash.UUID); n != nil && n.State != topology.NodeActive {
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	var told sync.WaitGroup
	for _, s := range m.store.Servers() {
		if s.UUID == m.record.UUID || s.UUID == crash.UUID || !s.Voter {
			continue
		}
		told.Go(func() {
			_ = m.client.Crash(ctx, m.addressOf(s), crash) // other witnesses tell as well
		})
	}
	told.Wait()
}

// alone reports whether no other node is active.
func alone(t *topology.Topology, self string) bool {
	return !slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		return n.ID != self && n.State == topology.NodeActive
	})
}

// authenticate returns an error unless the other end of a stream may speak for one of the nodes.
func (m *member) authenticate(conn net.Conn, uuids ...string) error {
	return m.speaks(m.port.Far(conn), uuids...)
}
