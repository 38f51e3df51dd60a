package gossip

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Profile tunes the probes for a kind of network.
type Profile uint8

const (
	// LAN is the default: a silent node is given up within seven seconds.
	LAN Profile = iota
	// Local is for nodes on one machine.
	Local
	// WAN is for nodes that are far apart: seconds instead of hundreds of
	// milliseconds.
	WAN
)

// Config says who this node is and how it gossips. All fields but Profile,
// Seeds, Keys, Links, Speaks, OnReport, Changed, Believe and Resolve are required.
type Config struct {
	// ClusterID labels every packet; those of other clusters are dropped.
	ClusterID string
	// Self is this node: NodeID, UUID, Incarnation, RaftAddr and HTTPAddr.
	// Its GossipAddr is the address to listen on; port 0 means any.
	Self    topology.Member
	Profile Profile
	// Seeds are gossip addresses of members to begin with.
	Seeds []string
	// Keys encrypt and authenticate all gossip: the first encrypts, and what none of
	// them decrypts is dropped. Default: one that follows from the ClusterID.
	Keys [][]byte
	// Links carries crash links; nil switches them off.
	Links Links
	// Speaks says why what comes on a link is not the word of the node with that UUID,
	// or nil. Default: everybody is who he says.
	Speaks func(conn net.Conn, uuids ...string) error
	// OnReport receives this node's own evidence, to be told to others. It is
	// called on a goroutine of Run, at most once per broken link, and may block.
	OnReport func(context.Context, topology.Crash)
	// Changed is called whenever a row of the table has changed. It must not block.
	// Default: nobody is told.
	Changed func()
	// Believe says why a node is not at the addresses that gossip tells of it, or
	// nil. It is called often and must not block. Default: all are believed.
	Believe func(gossip netip.Addr, raftAddr string) error
	Network Network
	// Resolve returns the addresses of a host that others gossip at. Required
	// where addresses have names.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
	Logger  *slog.Logger
}

// Peer is a node of the committed topology.
type Peer struct {
	UUID        string
	Incarnation uint64
	RaftAddr    string
	GossipAddr  string
	// Active says that the node is not committed as down.
	Active bool
}

const (
	// rejoinEvery is how often addresses that gossip lacks are tried:
	// memberlist forgets the dead, and a healed partition would stay two.
	rejoinEvery = 10 * time.Second
	// lookAgain is the least pause between two attempts that Look asks for.
	lookAgain = 250 * time.Millisecond
	// joinsAtOnce bounds how many of them are tried at one time.
	joinsAtOnce = 8
	// rumorMult times the decimal digits of the number of nodes is how often each
	// node passes a rumor on, to random others, of which some may be dead.
	// memberlist's 4 leave somebody out of one rumor in 25, among five nodes of
	// which one has just died, and for 10 s: until two of them compare all they know.
	rumorMult = 16
	// leaveTimeout bounds the wait until others have heard that this node leaves.
	leaveTimeout = 500 * time.Millisecond
)

// Gossip is one node's view of who is there. Its methods may be called
// concurrently.
type Gossip struct {
	*roster
	c         Config
	list      *memberlist.Memberlist
	transport *transport
	delegate  *delegate
	links     *links
	rejoin    chan struct{} // cap 1

	life chan struct{} // cap 1, held by Leave and Close: nothing is asked of memberlist after its shutdown

	// Guarded by the roster's lock.
	peers []Peer
	seeds []string
	// unheard is why an address could not be joined last.
	unheard error
}

// New opens the sockets and begins to answer probes; it joins nobody before
// Run. The caller runs Run, or calls Close.
func New(c Config) (*Gossip, error) {
	t, err := newTransport(c.Network, c.Self.GossipAddr, c.Logger)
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
	host, _, _ := net.SplitHostPort(c.Self.GossipAddr) // the transport listens there
	self := c.Self
	self.GossipAddr = net.JoinHostPort(host, port)
	g := &Gossip{c: c, transport: t, seeds: c.Seeds, rejoin: make(chan struct{}, 1), life: make(chan struct{}, 1)}
	g.roster = &roster{
		self: self, start: time.Now(), changed: c.Changed, table: newTable(self),
		crashed: make(chan struct{}, 1), succeeded: make(chan struct{}, 1),
	}
	b, err := encodeMeta(meta{NodeID: self.NodeID, Raft: self.RaftAddr, HTTP: self.HTTPAddr})
	if err != nil {
		return nil, err
	}
	g.delegate = &delegate{roster: g.roster, believe: c.Believe, meta: b}
	mc, err := g.config()
	if err != nil {
		return nil, err
	}
	if g.list, err = memberlist.Create(mc); err != nil {
		return nil, fmt.Errorf("gossip: start memberlist: %w", err)
	}
	if c.Links != nil {
		g.links = &links{c: &g.c, roster: g.roster, changed: make(chan struct{}, 1), open: make(map[net.Conn]struct{})}
	}
	return g, nil
}

// config returns memberlist's configuration. The LAN figures give a silent node up within 7 s.
// Leases notice it sooner, and an idle node would pay for quicker probes with half of its
// processor time. Who is back does not wait for them: see succession.
func (g *Gossip) config() (*memberlist.Config, error) {
	ip, port, err := hostIP(g.self.GossipAddr, g.transport.addr())
	if err != nil {
		return nil, fmt.Errorf("gossip: GossipAddr %s: %w", g.self.GossipAddr, err)
	}
	mc := memberlist.DefaultLANConfig()
	mc.ProbeInterval, mc.ProbeTimeout = time.Second, 500*time.Millisecond
	mc.SuspicionMult, mc.GossipInterval, mc.GossipNodes = 3, time.Second, 6
	mc.RetransmitMult = rumorMult
	mc.PushPullInterval = 10 * time.Second
	mc.TCPTimeout = 2 * time.Second
	mc.DeadNodeReclaimTime = rejoinEvery // who has told of a node at a wrong address must not keep it from its own
	switch g.c.Profile {
	case Local:
		mc.ProbeInterval, mc.ProbeTimeout = 100*time.Millisecond, 50*time.Millisecond
		mc.GossipInterval, mc.GossipNodes, mc.IndirectChecks = 20*time.Millisecond, 3, 1
	case WAN:
		mc.ProbeInterval, mc.ProbeTimeout = time.Second, 600*time.Millisecond
		mc.SuspicionMult, mc.GossipInterval, mc.GossipNodes = 4, 200*time.Millisecond, 3
		mc.TCPTimeout = 10 * time.Second
	}
	mc.Name = memberName(g.self.UUID, g.self.Incarnation)
	mc.BindAddr, mc.BindPort = ip, port
	mc.AdvertiseAddr, mc.AdvertisePort = ip, port
	mc.Label = g.c.ClusterID
	mc.Transport = g.transport
	mc.Delegate, mc.Events, mc.Alive = g.delegate, g.delegate, g.delegate
	mc.Logger = quiet(g.c.Logger)
	mc.DNSConfigPath = ""
	// A probe is smaller compressed by nothing, and each compressor takes 72 KB: of
	// an idle node it was four fifths of what the garbage collector had to do.
	mc.EnableCompression = false
	keys := g.c.Keys
	if len(keys) == 0 {
		// It keeps nobody out who can ask a node for the ClusterID. But memberlist trusts
		// what it can decrypt, and anybody could speak to it in the clear.
		key := sha256.Sum256([]byte("clusterkit gossip " + g.c.ClusterID))
		keys = [][]byte{key[:]}
	}
	if mc.Keyring, err = memberlist.NewKeyring(keys, keys[0]); err != nil {
		return nil, fmt.Errorf("gossip: GossipKeys: %w", err)
	}
	// What is not encrypted is neither sent nor heard.
	mc.GossipVerifyIncoming, mc.GossipVerifyOutgoing = true, true
	return mc, nil
}

// Self returns this node as others see it, with the address that was opened.
func (g *Gossip) Self() topology.Member { return g.self }

// Run joins the seeds, keeps islands from staying apart and keeps crash links,
// until ctx ends. It returns nil after everything it started has ended.
func (g *Gossip) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer g.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, g.transport.halt)() // a join must not hold up the end
	if g.links != nil {
		wg.Go(func() { g.links.run(ctx) })
	}
	wg.Go(func() { g.succession(ctx) })
	var looked time.Time // when the last attempt ended
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-g.rejoin:
			if !looked.IsZero() && !wakeup.Sleep(ctx, lookAgain-time.Since(looked)) {
				return nil
			}
		case <-timer.C:
		}
		g.reunite(ctx)
		looked = time.Now()
		// Jitter keeps nodes that started together from asking together.
		timer.Reset(rejoinEvery*3/4 + rand.N(rejoinEvery/2)) //#nosec G404 -- jitter is no secret
	}
}

// Look has the addresses that gossip lacks tried now: somebody at one of them has
// been heard elsewhere, so that a cut is healed. It may be called as often as one
// likes, and does not block.
func (g *Gossip) Look() { wakeup.Signal(g.rejoin) }

// reunite joins every known address at which nobody is known to be alive, some at
// once: one that is cut off must not hold up those behind it. Who answers tells of all
// that it knows, and those need not be joined any more: a new node has the addresses
// of a whole cluster, and each answer is as long as the cluster is large.
func (g *Gossip) reunite(ctx context.Context) {
	slots := make(chan struct{}, joinsAtOnce)
	var joins sync.WaitGroup
	for _, addr := range g.lacking() {
		slots <- struct{}{}
		joins.Go(func() {
			defer func() { <-slots }()
			if ctx.Err() == nil && slices.Contains(g.lacking(), addr) {
				g.join(ctx, addr)
			}
		})
	}
	joins.Wait()
}

// join exchanges state with whoever gossips at an address.
func (g *Gossip) join(ctx context.Context, addr string) {
	at, err := g.locate(ctx, addr)
	if err == nil {
		_, err = g.list.Join(at)
	}
	if err == nil {
		return
	}
	err = oneLine(err)
	g.c.Logger.Debug("cannot join by gossip", "addr", addr, "error", err)
	g.mu.Lock()
	g.unheard = err
	g.mu.Unlock()
}

// Unheard returns why an address could not be joined last, or nil.
func (g *Gossip) Unheard() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.unheard
}

// lacking returns the addresses at which others gossip, in order, and nobody is known to be
// alive. Committed ones may be names, which gossip itself does not know.
func (g *Gossip) lacking() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	alive := make(map[string]bool)
	for _, r := range g.table.rows {
		if r.present() {
			alive[r.member.GossipAddr] = true
		}
	}
	known := slices.Clone(g.seeds)
	for _, p := range g.peers {
		if r := g.table.rows[p.UUID]; r != nil && r.present() {
			alive[p.GossipAddr] = true
		}
		known = append(known, p.GossipAddr)
	}
	slices.Sort(known)
	return slices.DeleteFunc(slices.Compact(known), func(addr string) bool { return addr == "" || alive[addr] })
}

// Leave says goodbye on every link and to memberlist. It blocks until a
// member has heard it, at most half a second. Run must be ended after it.
func (g *Gossip) Leave() {
	if g.links != nil {
		g.links.goodbye()
	}
	if err := g.leaveUnlessClosed(); err != nil {
		g.c.Logger.Debug("no member confirmed the leave message", "error", err)
	}
}

// Close closes the sockets without a goodbye. Run does so by itself.
func (g *Gossip) Close() {
	g.delegate.closed.Store(true)
	g.life <- struct{}{}
	defer func() { <-g.life }()
	_ = g.list.Shutdown() // logs its own errors, and returns none
}

// SetPeers tells gossip the committed nodes, the Raft leader and the voters:
// whom to look for, and whom to keep links to. It does not block.
func (g *Gossip) SetPeers(peers []Peer, leader string, voters []string) {
	known, active := make(map[string]bool, len(peers)), make(map[string]uint64, len(peers))
	for _, p := range peers {
		known[p.UUID] = true
		if p.Active {
			active[p.UUID] = p.Incarnation
		}
	}
	g.mu.Lock()
	first := len(g.peers) == 0
	g.peers = peers
	g.table.commit(active)
	g.table.forget(func(uuid string) bool { return known[uuid] })
	g.mu.Unlock()
	if first {
		wakeup.Signal(g.rejoin)
	}
	if g.links != nil {
		g.links.set(targets(g.self.UUID, peers, leader, voters), absent(g.self.UUID, peers, voters))
	}
}

// AddSeeds adds gossip addresses to try, and has them tried at once.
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

// delegate is memberlist's view of this package. Its methods run on
// memberlist's goroutines, some under its locks: they copy and return.
type delegate struct {
	roster  *roster
	believe func(gossip netip.Addr, raftAddr string) error // Config.Believe
	meta    []byte

	closed atomic.Bool // memberlist still calls after Shutdown
}

// heard takes a node in the given state into the table.
func (d *delegate) heard(n *memberlist.Node, state topology.MemberState) {
	m, err := decode(n)
	if d.closed.Load() || err != nil {
		return
	}
	m.State = state
	d.roster.update(func(t *table) bool {
		changed := t.heard(m)
		if r := t.rows[m.UUID]; r != nil && r.contested() {
			wakeup.Signal(d.roster.succeeded)
		}
		return changed
	})
}

func decode(n *memberlist.Node) (topology.Member, error) {
	return decodeMember(n.Name, net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port))), n.Meta)
}

// NotifyAlive refuses nodes whose name or metadata is not ours.
func (d *delegate) NotifyAlive(n *memberlist.Node) error {
	m, err := decode(n)
	if err != nil || d.believe == nil || m.UUID == d.roster.self.UUID {
		return err
	}
	ip, ok := netip.AddrFromSlice(n.Addr)
	if !ok {
		return fmt.Errorf("gossip: %.40q has no IP address", m.NodeID)
	}
	if err := d.believe(ip, m.RaftAddr); err != nil {
		return fmt.Errorf("gossip: node %.40q is not believed: %w", m.NodeID, err)
	}
	return nil
}

func (d *delegate) NotifyJoin(n *memberlist.Node)   { d.heard(n, topology.MemberAlive) }
func (d *delegate) NotifyUpdate(n *memberlist.Node) { d.heard(n, topology.MemberAlive) }

// NotifyLeave is called when a node did not answer, or left: memberlist does
// not say which. A goodbye is known from its crash link.
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.heard(n, topology.MemberDead) }

// NodeMeta returns what encodeMeta has made, which knows the limit.
func (d *delegate) NodeMeta(int) []byte { return d.meta }

// Gossip is for liveness only: nothing else is sent, or heard.
func (d *delegate) NotifyMsg([]byte)                {}
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (d *delegate) LocalState(bool) []byte          { return nil }
func (d *delegate) MergeRemoteState([]byte, bool)   {}
