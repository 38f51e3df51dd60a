package register

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

// This file simulates six nodes that share one partition. The network loses, delays and blocks
// messages, disks flush late, and nodes learn of new Configs late.

// memStorage is an in-memory Storage. A crash loses the records that are visible but not durable.
type memStorage struct {
	sim         *simulation
	mu          sync.Mutex
	visible     map[string]store.Record
	durable     map[string]store.Record
	minNumber   uint64
	noTombstone bool
}

func newMemStorage(sim *simulation) *memStorage {
	return &memStorage{
		sim: sim, visible: make(map[string]store.Record), durable: make(map[string]store.Record),
		noTombstone: sim.disabledRule == "tombstones",
	}
}

func (c *memStorage) Get(_ int, key string) (store.Record, bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.visible[key]
	return r, ok, nil
}

type diskFlush struct {
	c       *memStorage
	delay   time.Duration
	records map[string]store.Record
}

func (l diskFlush) Wait() error {
	time.Sleep(l.delay)
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	for key, r := range l.records {
		if r.Version.Compare(l.c.durable[key].Version) > 0 {
			l.c.keep(l.c.durable, r)
		}
	}
	return nil
}

func (c *memStorage) keep(in map[string]store.Record, r store.Record) {
	in[r.Key] = r
	if r.Deleted && c.noTombstone {
		delete(in, r.Key)
	}
}

func (c *memStorage) Apply(r store.Record) (Waiter, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Version.Compare(c.visible[r.Key].Version) > 0 {
		c.keep(c.visible, r)
	}
	return c.diskFlush(), nil
}

// diskFlush starts a flush of all records that are visible now.
func (c *memStorage) diskFlush() diskFlush {
	return diskFlush{c, c.sim.randDuration(5 * time.Millisecond), maps.Clone(c.visible)}
}

func (c *memStorage) Page(_ int, after string, limit int) ([]store.Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var page []store.Record
	for key, r := range c.visible {
		if key > after {
			r.Value = nil
			page = append(page, r)
		}
	}
	slices.SortFunc(page, func(a, b store.Record) int { return cmp.Compare(a.Key, b.Key) })
	return page[:min(limit, len(page))], nil
}

func (c *memStorage) Sync() error {
	c.mu.Lock()
	l := c.diskFlush()
	c.mu.Unlock()
	return l.Wait()
}

func (c *memStorage) SetPartitionMeta(minNumbers map[int]uint64) error {
	time.Sleep(c.sim.randDuration(5 * time.Millisecond))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.minNumber = max(c.minNumber, minNumbers[0])
	return nil
}

func (c *memStorage) PartitionMeta(int) (uint64, error) { return c.minNumber, nil }

func (c *memStorage) Drop(int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.visible)
	clear(c.durable)
	return nil
}

// crash returns the storage as a restarted node would find it.
func (c *memStorage) crash() *memStorage {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := newMemStorage(c.sim)
	next.visible, next.durable, next.minNumber = maps.Clone(c.durable), maps.Clone(c.durable), c.minNumber
	return next
}

// simNode is a simulated node. It gets a new Replica at every restart.
type simNode struct {
	sim     *simulation
	name    string
	mu      sync.Mutex
	self    Member
	storage *memStorage
	running *Replica // nil while the node is down
	stop    context.CancelFunc
	runs    sync.WaitGroup
}

type simulation struct {
	disabledRule string // name of the protocol rule that is turned off, or ""
	ctx          context.Context
	tasks        sync.WaitGroup

	mu      sync.Mutex
	rng     *rand.Rand
	log     []Config
	blocked map[[2]string]bool
	loss    float64
	nodes   []*simNode
	disks   int
}

func newSimulation(ctx context.Context, seed uint64, disabledRule string) *simulation {
	sim := &simulation{
		ctx:          ctx,
		disabledRule: disabledRule,
		rng:          rand.New(rand.NewPCG(seed, 1)),
		blocked:      make(map[[2]string]bool),
	}
	for i := range 6 {
		n := &simNode{sim: sim, name: fmt.Sprintf("n%d", i)}
		n.self, n.storage = sim.newDisk(n.name), newMemStorage(sim)
		sim.nodes = append(sim.nodes, n)
	}
	sim.log = []Config{{Number: 1, Old: []Member{sim.nodes[0].self, sim.nodes[1].self, sim.nodes[2].self}}}
	for _, n := range sim.nodes {
		n.start()
	}
	return sim
}

func (sim *simulation) newDisk(node string) Member {
	sim.disks++
	return Member{Node: node, Store: fmt.Sprintf("disk-%d", sim.disks)}
}

func (sim *simulation) randDuration(d time.Duration) time.Duration {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return time.Duration(sim.rng.Int64N(int64(d)))
}

func (sim *simulation) randInt(n int) int {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.rng.IntN(n)
}

// newest returns the last committed Config.
func (sim *simulation) newest() Config {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.log[len(sim.log)-1]
}

// commit appends a Config to the log. Each node adopts it after a random delay.
func (sim *simulation) commit(c Config) {
	sim.mu.Lock()
	sim.log = append(sim.log, c)
	sim.mu.Unlock()
}

// start starts or restarts the node.
func (n *simNode) start() {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := NewReplica(n.self, n.storage)
	r.disabled = disabledReplicaRules{
		noFencing: n.sim.disabledRule == "fence",
		oneSource: n.sim.disabledRule == "sources",
	}
	ctx, cancel := context.WithCancel(n.sim.ctx)
	n.running, n.stop = r, cancel
	n.runs.Go(func() { n.follow(ctx, r) })
	n.runs.Go(func() { n.sync(ctx, r) })
}

// follow adopts Configs from the log, with a random lag.
func (n *simNode) follow(ctx context.Context, r *Replica) {
	for ctx.Err() == nil {
		sim := n.sim
		sim.mu.Lock()
		at := max(0, len(sim.log)-1-sim.rng.IntN(2))
		c := sim.log[at]
		sim.mu.Unlock()
		_ = r.Adopt(map[int]Config{0: c})
		sleep(ctx, sim.randDuration(60*time.Millisecond))
	}
}

// sync runs state transfers until ctx is canceled.
func (n *simNode) sync(ctx context.Context, r *Replica) {
	for ctx.Err() == nil {
		_ = r.Sync(ctx, simTransport{n.sim, n.name}, 0)
		sleep(ctx, 20*time.Millisecond)
	}
}

// crash stops the node. If wiped is true, the node also loses its disk.
func (n *simNode) crash(wiped bool) {
	n.mu.Lock()
	r := n.running
	n.running = nil
	n.stop()
	n.mu.Unlock()
	r.Close()
	n.runs.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.storage = n.storage.crash()
	if wiped {
		n.storage = newMemStorage(n.sim)
		if n.sim.disabledRule != "recovery" {
			n.sim.mu.Lock()
			n.self = n.sim.newDisk(n.name)
			n.sim.mu.Unlock()
		}
	}
}

func (n *simNode) member() Member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.self
}

func (n *simNode) replica() *Replica {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.running
}

// simTransport is the Transport of one simulated node or client.
type simTransport struct {
	sim  *simulation
	from string
}

var errLost = errors.New("sim: message lost")

// delivery returns the delay of one message, and whether it arrives.
func (l simTransport) delivery(from, to string) (time.Duration, bool) {
	l.sim.mu.Lock()
	defer l.sim.mu.Unlock()
	delay := time.Duration(l.sim.rng.Int64N(int64(20 * time.Millisecond)))
	return delay, !l.sim.blocked[[2]string{from, to}] && l.sim.rng.Float64() >= l.sim.loss
}

// Send implements Transport.
func (l simTransport) Send(to Member, q *Request, results chan<- Result) {
	l.sim.tasks.Go(func() {
		d, ok := l.delivery(l.from, to.Node)
		sleep(l.sim.ctx, d)
		fail := func() {
			sleep(l.sim.ctx, 200*time.Millisecond)
			results <- Result{From: to, Err: errLost}
		}
		i := slices.IndexFunc(l.sim.nodes, func(n *simNode) bool { return n.name == to.Node })
		r := l.sim.nodes[i].replica()
		if !ok || r == nil {
			fail()
			return
		}
		if l.sim.nodes[i].member() != to {
			fail() // the node has a new disk; see streamProtocol
			return
		}
		response := r.Handle(q)
		d, ok = l.delivery(to.Node, l.from)
		sleep(l.sim.ctx, d)
		if !ok || l.sim.nodes[i].replica() != r { // a crashed process sends no response
			fail()
			return
		}
		results <- Result{From: to, Response: response}
	})
}

// simConfigs is the ConfigCache of a simulated client.
type simConfigs struct {
	sim   *simulation
	mu    sync.Mutex
	known Config
}

func (c *simConfigs) Config(int) Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known
}

func (c *simConfigs) Learn(_ int, k Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k.Number > c.known.Number {
		c.known = k
	}
}

func (c *simConfigs) Refresh(ctx context.Context, p int) {
	sleep(ctx, 10*time.Millisecond)
	c.sim.mu.Lock()
	k := c.sim.log[max(0, len(c.sim.log)-1-c.sim.rng.IntN(2))]
	c.sim.mu.Unlock()
	c.Learn(p, k)
}

// reconfigure starts random membership changes until ctx is canceled.
func (sim *simulation) reconfigure(ctx context.Context) {
	for ctx.Err() == nil {
		sleep(ctx, 100*time.Millisecond+sim.randDuration(500*time.Millisecond))
		sim.change(ctx, sim.randomMembers())
	}
}

// randomMembers picks three nodes with their current disks.
func (sim *simulation) randomMembers() []Member {
	sim.mu.Lock()
	order := sim.rng.Perm(len(sim.nodes))
	sim.mu.Unlock()
	var want []Member
	for _, i := range order[:3] {
		want = append(want, sim.nodes[i].member())
	}
	slices.SortFunc(want, Member.compare)
	return want
}

// change moves the partition to the members in want. It stops after 40 attempts, so the next
// change may begin in the middle of this one.
func (sim *simulation) change(ctx context.Context, want []Member) {
	for range 40 {
		c := sim.newest()
		next, ok := c.Next(want, func(m Member) bool {
			_, err := call(ctx, simTransport{sim, "driver"}, m, &Request{Op: OpSynced, ConfigNumber: c.Number})
			return err == nil
		})
		switch {
		case ok && sim.disabledRule == "joint":
			sim.commit(Config{Number: c.Number + 1, Old: want})
			return
		case ok:
			sim.commit(next)
		case !c.Joint():
			return
		}
		sleep(ctx, 20*time.Millisecond)
		if ctx.Err() != nil {
			return
		}
	}
}
