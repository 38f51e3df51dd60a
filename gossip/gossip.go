package gossip

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Profile selects probe timings for a type of network.
type Profile uint8

const (
	// LAN is the default. It declares an unresponsive node dead within seven seconds.
	LAN Profile = iota
	// Local is for nodes on one machine.
	Local
	// WAN is for distant nodes. It uses longer timeouts than LAN.
	WAN
)

// Config configures a Gossip. ClusterID, Self, Network and Logger are required.
type Config struct {
	// ClusterID labels every packet. Packets of other clusters are dropped.
	ClusterID string
	// Self describes this node, and needs NodeID, UUID, Incarnation, RaftAddr and HTTPAddr. Its
	// GossipAddr is the address to listen on, where port 0 selects a free port.
	Self    topology.Member
	Profile Profile
	// Seeds are the gossip addresses of members to join first.
	Seeds []string
	// Keys encrypt and authenticate all gossip. The first key encrypts, and any key may decrypt. Other
	// traffic is dropped. The default key is derived from ClusterID and is not secret.
	Keys [][]byte
	// Links opens and accepts crash links. Nil disables them.
	Links Links
	// AuthorizePeer returns an error unless the remote end of conn is authenticated as one of the given nodes.
	// By default every peer is trusted.
	AuthorizePeer func(conn net.Conn, uuids ...string) error
	// OnReport receives each crash report from this node's own links, so that the caller can forward it
	// to other nodes. It is called at most once per link, on a goroutine of Run, and may block. It may
	// be nil.
	OnReport func(context.Context, topology.CrashReport)
	// OnCrash is called when reports have confirmed the crash of a process, before Members shows it. age is the time
	// since the first of those reports. It must not block or call the Gossip, and may be nil.
	OnCrash func(process topology.Incarnation, age time.Duration)
	// Changed is called after the member table changes. It must not block, and may be nil. In a node, it wakes the
	// planner (rebalance.LoopConfig.Wake) and the elector, through clusterChanged in internal/node/member.go.
	Changed func()
	// CheckAddrs returns an error if a node's advertised addresses are not acceptable. Gossip then ignores
	// the node. It is called often and must not block. By default all addresses are accepted.
	CheckAddrs func(gossip netip.Addr, raftAddr string) error
	Network    Network
	// Resolve looks up the IP addresses of a host. It is required if gossip addresses contain host
	// names.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
	Logger  *slog.Logger
}

// Peer is a node in the committed topology.
type Peer struct {
	UUID        string
	Incarnation uint64
	RaftAddr    string
	GossipAddr  string
	// Active is true unless the topology lists the node as down.
	Active bool
}

const (
	// rejoinInterval is how often Run tries to join addresses that have no live member. memberlist
	// forgets dead nodes, so the two sides of a network partition would otherwise never merge again.
	rejoinInterval = 10 * time.Second
	// minRejoinInterval is the minimum delay before a join attempt that was requested early.
	minRejoinInterval = 250 * time.Millisecond
	// maxConcurrentJoins limits how many addresses are joined in parallel.
	maxConcurrentJoins = 8
	// largeCluster is the number of peers from which a join gets joinHeadStart before the next one begins.
	largeCluster  = 50
	joinHeadStart = 50 * time.Millisecond
	// retransmitMult is memberlist's RetransmitMult. Each node forwards an update this many times per
	// decimal digit of the cluster size, to random nodes that may be dead. The default of 4 was too low
	// in a five-node cluster with one dead node: one update in 25 missed a live node. That node then had
	// to wait up to 10 s for the next full state exchange.
	retransmitMult = 16
	// leaveTimeout limits how long Leave waits for memberlist to broadcast the leave message.
	leaveTimeout = 500 * time.Millisecond
)

// Gossip is one node's view of cluster membership. Its methods may be called concurrently.
type Gossip struct {
	*roster
	config    Config
	list      *memberlist.Memberlist
	transport *transport
	delegate  *delegate
	links     *linkManager
	rejoin    chan struct{} // capacity 1; requests an early join attempt

	closeMu chan struct{} // capacity 1; a mutex that serializes Leave and Close

	// The fields below are guarded by roster.mu.
	peers []Peer
	seeds []string
	// lastJoinErr is the error of the most recent failed join.
	lastJoinErr error
}

// New opens the gossip sockets and starts responding to probes. It joins no other node until Run. The
// caller must call Run or Close.
func New(c Config) (*Gossip, error) {
	t, err := newTransport(c.Network, c.Self.GossipAddr, c.ClusterID, c.Logger)
	if err != nil {
		return nil, err
	}
	g, err := newGossip(c, t)
	if err != nil {
		return nil, errors.Join(err, t.Shutdown())
	}
	return g, nil
}

func newGossip(c Config, t *transport) (*Gossip, error) {
	_, port, _ := net.SplitHostPort(t.addr())
	host, _, _ := net.SplitHostPort(c.Self.GossipAddr) // already validated by newTransport
	self := c.Self
	self.GossipAddr = net.JoinHostPort(host, port)
	g := &Gossip{
		config: c, transport: t, seeds: c.Seeds, rejoin: make(chan struct{}, 1), closeMu: make(chan struct{}, 1),
	}
	g.roster = &roster{
		self: self, start: time.Now(), changed: c.Changed, onCrash: c.OnCrash, table: newTable(self),
		recheck: make(chan struct{}, 1), reprobe: make(chan struct{}, 1),
	}
	meta, err := encodeMeta(nodeMeta{NodeID: self.NodeID, Raft: self.RaftAddr, HTTP: self.HTTPAddr, Build: self.Build,
		HasLoopbackServer: self.HasLoopbackServer})
	if err != nil {
		return nil, err
	}
	g.delegate = &delegate{roster: g.roster, checkAddrs: c.CheckAddrs, meta: meta}
	listConfig, err := g.memberlistConfig()
	if err != nil {
		return nil, err
	}
	g.list, err = memberlist.Create(listConfig)
	if err != nil {
		return nil, fmt.Errorf("gossip: start memberlist: %w", err)
	}
	if c.Links != nil {
		g.links = &linkManager{
			config: &g.config, roster: g.roster, changed: make(chan struct{}, 1), open: make(map[net.Conn]struct{}),
		}
	}
	return g, nil
}

// memberlistConfig returns memberlist's configuration. The LAN timings declare an unresponsive node
// dead within 7 s. Faster probes would account for half of an idle node's CPU time, and leases detect
// such a node sooner anyway. A restarted node does not wait for these probes; see runReprobes.
func (g *Gossip) memberlistConfig() (*memberlist.Config, error) {
	ip, port, err := advertiseAddr(g.self.GossipAddr, g.transport.addr())
	if err != nil {
		return nil, fmt.Errorf("gossip: GossipAddr %s: %w", g.self.GossipAddr, err)
	}
	listConfig := memberlist.DefaultLANConfig()
	listConfig.ProtocolVersion = memberlist.ProtocolVersion2Compatible // must not follow the library's default
	listConfig.ProbeInterval, listConfig.ProbeTimeout = time.Second, 500*time.Millisecond
	listConfig.SuspicionMult = 3
	listConfig.GossipInterval, listConfig.GossipNodes = time.Second, 6
	listConfig.RetransmitMult = retransmitMult
	listConfig.PushPullInterval = 10 * time.Second
	listConfig.TCPTimeout = 2 * time.Second
	listConfig.DeadNodeReclaimTime = rejoinInterval // a wrong address must not block a node forever
	switch g.config.Profile {
	case Local:
		listConfig.ProbeInterval, listConfig.ProbeTimeout = 100*time.Millisecond, 50*time.Millisecond
		listConfig.GossipInterval, listConfig.GossipNodes = 20*time.Millisecond, 3
		listConfig.IndirectChecks = 1
	case WAN:
		listConfig.ProbeInterval, listConfig.ProbeTimeout = time.Second, 600*time.Millisecond
		listConfig.SuspicionMult = 4
		listConfig.GossipInterval, listConfig.GossipNodes = 200*time.Millisecond, 3
		listConfig.TCPTimeout = 10 * time.Second
	}
	listConfig.Name = memberName(g.self.UUID, g.self.Incarnation)
	listConfig.BindAddr, listConfig.BindPort = ip, port
	listConfig.AdvertiseAddr, listConfig.AdvertisePort = ip, port
	listConfig.Label = g.config.ClusterID
	listConfig.Transport = g.transport
	listConfig.Delegate, listConfig.Events, listConfig.Alive = g.delegate, g.delegate, g.delegate
	listConfig.Logger = debugLogger(g.config.Logger)
	listConfig.DNSConfigPath = ""
	// Compression does not shrink probes, and each compressor allocates 72 KB. That was 80 % of the
	// garbage on an idle node.
	listConfig.EnableCompression = false
	keys := g.config.Keys
	if len(keys) == 0 {
		// Gossip is always encrypted. This default key is not secret, because every node reveals its
		// ClusterID.
		key := sha256.Sum256([]byte("clusterkit gossip " + g.config.ClusterID))
		keys = [][]byte{key[:]}
	}
	listConfig.Keyring, err = memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip: GossipKeys: %w", err)
	}
	// Never send or accept plaintext.
	listConfig.GossipVerifyIncoming, listConfig.GossipVerifyOutgoing = true, true
	return listConfig, nil
}

// Self returns this node as other nodes see it, with the gossip port that it actually listens on.
func (g *Gossip) Self() topology.Member { return g.self }

// Run joins the seeds, rejoins lost members and maintains the crash links until ctx is canceled. It
// closes the Gossip, and returns nil after all its goroutines have exited.
func (g *Gossip) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer g.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, g.transport.halt)() // abort joins that are dialing
	if g.links != nil {
		wg.Go(func() { g.links.run(ctx) })
	}
	wg.Go(func() { g.runReprobes(ctx) })
	var lastAttempt time.Time // when the last join attempt finished
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.rejoin:
			if !lastAttempt.IsZero() && !wakeup.Sleep(ctx, minRejoinInterval-time.Since(lastAttempt)) {
				return nil
			}
		case <-timer.C:
		}
		seeds := g.currentSeeds()
		g.joinMissing(ctx)
		g.forgetDeparted(seeds)
		lastAttempt = time.Now()
		// Jitter keeps nodes that started together from rejoining at the same time.
		timer.Reset(rejoinInterval*3/4 + rand.N(rejoinInterval/2)) //#nosec G404 -- jitter need not be unpredictable
	}
}

// joinMissing joins every known address that has no live member. Joins run in parallel, so that an
// unreachable address does not delay the rest.
//
// Each join returns the peer's full member list, so joinMissing skips addresses that an earlier join
// has revealed. A new node knows every address, and would otherwise download the list once per member.
//
// Suppose that 1,000 nodes start together. Each then misses hundreds of peers, and a list has over 100 kB. A node of a
// large cluster therefore waits briefly for one list before it asks for the next. It picks the addresses at random, so
// that the nodes do not all ask the same peer.
func (g *Gossip) joinMissing(ctx context.Context) {
	slots := make(chan struct{}, maxConcurrentJoins)
	var joins sync.WaitGroup
	defer joins.Wait()
	for untried := g.missingAddrs(); len(untried) > 0; {
		slots <- struct{}{}
		missing := g.missingAddrs()
		maps.DeleteFunc(untried, func(addr string, _ bool) bool { return !missing[addr] })
		if len(untried) == 0 || ctx.Err() != nil {
			return
		}
		addr := slices.Collect(maps.Keys(untried))[rand.N(len(untried))] //#nosec G404 -- it only spreads the load
		delete(untried, addr)
		headStart, endHeadStart := context.WithTimeout(ctx, joinHeadStart)
		joins.Go(func() {
			g.join(ctx, addr)
			endHeadStart()
			<-slots
		})
		if g.isLargeCluster() {
			<-headStart.Done()
		}
	}
}

func (g *Gossip) isLargeCluster() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.peers) >= largeCluster
}

// join exchanges member lists with the node at addr.
func (g *Gossip) join(ctx context.Context, addr string) {
	resolved, err := g.resolve(ctx, addr)
	if err == nil {
		_, err = g.list.Join(resolved)
	}
	if err == nil {
		return
	}
	err = oneLine(err)
	g.config.Logger.Debug("gossip join failed", "addr", addr, "error", err)
	g.mu.Lock()
	g.lastJoinErr = err
	g.mu.Unlock()
}

// LastJoinError returns the error of the most recent failed join, or nil if none has failed.
func (g *Gossip) LastJoinError() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lastJoinErr
}

// missingAddrs returns the set of seed and peer addresses that have no live member. It also matches
// peers by UUID, because the topology may hold host names while memberlist knows only IP addresses.
func (g *Gossip) missingAddrs() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	missing := make(map[string]bool)
	for _, addr := range g.seeds {
		missing[addr] = true
	}
	alive := []string{""} // An empty address is never missing.
	for _, p := range g.peers {
		if r := g.table.rows[p.UUID]; r != nil && r.alive() {
			alive = append(alive, p.GossipAddr)
		} else {
			missing[p.GossipAddr] = true
		}
	}
	for _, r := range g.table.rows {
		if r.alive() {
			delete(missing, r.member.GossipAddr)
		}
	}
	for _, addr := range alive {
		delete(missing, addr)
	}
	return missing
}

// Leave announces a graceful shutdown on every crash link and through memberlist. It blocks until
// memberlist has broadcast the message, for at most half a second. The caller must stop Run afterwards.
func (g *Gossip) Leave() {
	if g.links != nil {
		g.links.sendLeave()
	}
	if err := g.leaveUnlessClosed(); err != nil {
		g.config.Logger.Debug("no member confirmed the leave message", "error", err)
	}
}

// Close closes the gossip sockets without a leave message. Run calls it before it returns.
func (g *Gossip) Close() {
	g.delegate.closed.Store(true)
	g.closeMu <- struct{}{}
	defer func() { <-g.closeMu }()
	_ = g.list.Shutdown() // logs its errors and always returns nil
}

// SetPeers sets the committed nodes, and the UUIDs of the Raft leader and the voters. They determine
// which addresses to rejoin and which crash links to keep. It keeps a reference to the peers slice, and
// does not block.
func (g *Gossip) SetPeers(peers []Peer, leader string, voters []string) {
	active := make(map[string]uint64, len(peers))
	for _, p := range peers {
		if p.Active {
			active[p.UUID] = p.Incarnation
		}
	}
	g.mu.Lock()
	hadNoPeers := len(g.peers) == 0
	g.peers = peers
	g.table.setActive(active)
	g.pruneTable()
	g.mu.Unlock()
	if hadNoPeers {
		wakeup.Signal(g.rejoin)
	}
	if g.links != nil {
		g.links.setTargets(linkTargets(g.self.UUID, peers, leader, voters))
	}
}

// currentSeeds returns the seeds. The caller must not modify them.
func (g *Gossip) currentSeeds() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.seeds
}

// forgetDeparted stops the attempts to reach nodes that are gone. Run calls it after each round of joins.
// Once this node is an active peer, it drops the given seeds, because the peers are a more recent list.
func (g *Gossip) forgetDeparted(triedSeeds []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.table.active[g.self.UUID] != g.self.Incarnation {
		return
	}
	g.pruneTable()
	wasTried := func(addr string) bool { return slices.Contains(triedSeeds, addr) }
	g.seeds = slices.DeleteFunc(slices.Clone(g.seeds), wasTried)
}

// pruneTable drops the dead members that are not peers. The caller holds g.mu.
func (g *Gossip) pruneTable() {
	known := make(map[string]bool, len(g.peers))
	for _, p := range g.peers {
		known[p.UUID] = true
	}
	g.table.prune(func(uuid string) bool { return known[uuid] })
}

// MarkVerified records that the caller has verified an incarnation at its cluster port, which overrides
// gossip. It reports whether the table changed. It ignores a node that memberlist does not know, unless
// the table is full.
func (g *Gossip) MarkVerified(m topology.Member) bool {
	restored := false
	if _, known := g.Member(m.UUID); !known {
		// The row may have been dropped after a false crash report. memberlist then has no event to restore it.
		name := memberName(m.UUID, m.Incarnation)
		if slices.ContainsFunc(g.list.Members(), func(n *memberlist.Node) bool { return n.Name == name }) {
			m.State = topology.MemberAlive
			restored = g.update(func(t *table) bool { return t.observe(m) })
		}
	}
	return g.update(func(t *table) bool { return t.recordVerified(m) }) || restored
}

// AddSeeds adds gossip addresses and requests an early attempt to join all that have no live member.
// It does not block, and attempts are rate-limited.
func (g *Gossip) AddSeeds(addrs []string) {
	g.mu.Lock()
	for _, addr := range addrs {
		if !slices.Contains(g.seeds, addr) {
			g.seeds = append(slices.Clone(g.seeds), addr)
		}
	}
	g.mu.Unlock()
	wakeup.Signal(g.rejoin)
}

// delegate implements memberlist's callbacks. They run on memberlist's goroutines, some with its locks
// held, so they copy their arguments and return quickly.
type delegate struct {
	roster     *roster
	checkAddrs func(gossip netip.Addr, raftAddr string) error // see Config
	meta       []byte

	closed atomic.Bool // memberlist may invoke callbacks after Shutdown
}

// observe records a memberlist event in the member table.
func (d *delegate) observe(n *memberlist.Node, state topology.MemberState) {
	m, err := decodeNode(n)
	if d.closed.Load() || err != nil {
		return
	}
	m.State = state
	d.roster.update(func(t *table) bool {
		changed := t.observe(m)
		if r := t.rows[m.UUID]; r != nil && r.contested() {
			wakeup.Signal(d.roster.reprobe)
		}
		return changed
	})
}

func decodeNode(n *memberlist.Node) (topology.Member, error) {
	return decodeMember(n.Name, net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port))), n.Meta)
}

// NotifyAlive rejects a node with an invalid name, invalid metadata or unacceptable addresses.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	m, err := decodeNode(n)
	if err != nil || d.checkAddrs == nil || m.UUID == d.roster.self.UUID {
		return err
	}
	ip, ok := netip.AddrFromSlice(n.Addr)
	if !ok {
		return fmt.Errorf("gossip: %.40q has no IP address", m.NodeID)
	}
	if err := d.checkAddrs(ip, m.RaftAddr); err != nil {
		return fmt.Errorf("gossip: rejected the addresses of node %.40q: %w", m.NodeID, err)
	}
	return nil
}

func (d *delegate) NotifyJoin(n *memberlist.Node)   { d.observe(n, topology.MemberAlive) }
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.observe(n, topology.MemberAlive) }

// NotifyLeave is called when a node has failed its probes or has left. memberlist does not report
// which, so only a crash link can reveal a graceful leave.
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.observe(n, topology.MemberDead) }

// NodeMeta returns this node's metadata. encodeMeta has already enforced the size limit.
func (d *delegate) NodeMeta(int) []byte { return d.meta }

// ClusterKit uses gossip only for liveness, so it neither sends nor receives user messages.
func (d *delegate) NotifyMsg([]byte)                {}
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d *delegate) LocalState(bool) []byte          { return nil }
func (d *delegate) MergeRemoteState([]byte, bool)   {}
