package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/mesh"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Errors of Propose and Read.
var (
	// ErrNotPrimary: another node is to be asked, or nobody can be just now. Nothing
	// was done.
	ErrNotPrimary = replog.ErrNotPrimary
	// ErrReplaced: another node took over first, and the change is in no log any more.
	ErrReplaced = errors.New("the change was overruled by a new primary: nothing was done")
	// ErrUnknown: the change may be carried out or not.
	ErrUnknown = errors.New("the outcome of the change is unknown")
	// ErrTooLarge: the change has more than MaxChange bytes. Nothing was done.
	ErrTooLarge = errors.New("the change is too large")
	// ErrBusy: too many changes of the partition are under way. Nothing was done.
	ErrBusy = errors.New("too many changes of the partition are under way")
	// ErrTooFew: fewer copies are in-sync than MinCopies. Nothing was done.
	ErrTooFew = replog.ErrTooFew
	// ErrFull: the disk has no room for changes. Nothing was done.
	ErrFull = errors.New("the disk of the partition's primary is full")
	// ErrAsleep: see Host.Asleep. Nothing was done.
	ErrAsleep = errors.New("which begins when all nodes have it: update that node, or remove it")
	// ErrDoubt: two primaries have died one after the other, it seems by the same change.
	ErrDoubt = errors.New("the partition waits for the node that led it last")
	// ErrDamaged: this node has the only copy of the partition that is complete, and
	// its disk has lost a part of it.
	ErrDamaged = errors.New("the only complete copy of the partition is damaged")
)

const (
	// MaxChange is how many bytes a change may have: a larger one would hold up all
	// others. 1 MiB is the caller's, the rest for what names his call.
	MaxChange = 1<<20 + 4<<10
	// maxUnderWay is how many of a partition may wait for replicas.
	maxUnderWay = 1 << 14
	// rules ends the name of the protocol, and changes when the same log would make another
	// state: such nodes must not follow each other.
	rules = "/3"
)

// State is what one partition's changes make of it. Its methods are called one at a
// time; they must not block, but see Config.Blocks.
type State interface {
	// Apply carries changes out: the same in the same order on every replica. It returns
	// for each what Propose does. An entry without a Change is the mark of an epoch, and
	// changes nothing. An error ends the node: its copies are not to be used.
	Apply([]replog.Entry) ([]any, error)
	// Snapshot returns a function that writes the state as of now, while Apply goes
	// on.
	Snapshot() func(io.Writer) error
	// Restore replaces the state by one that was written.
	Restore(io.Reader) error
}

// Durable is a State with a disk of its own: the host keeps no file for it, and brings it
// after a restart what it lacks. Not for Volatile nodes.
type Durable interface {
	State
	// Place is that of the last entry that the state has. After a crash it may be an
	// earlier one.
	Place() replog.Place
	// Sync returns when everything that was applied before is on disk. Apply goes on.
	Sync() error
	// Replace reads a snapshot, while Apply goes on, and calls install with a function that
	// puts it in the place of the state: in one step, on disk when it returns.
	Replace(from io.Reader, install func(swap func() error) error) error
	// Drop removes everything. The state is not used any more.
	Drop() error
}

// Divisible is a State that can become two.
type Divisible interface {
	State
	// Divide has an empty state become equal to this one: a Durable one on its disk.
	Divide(into State) error
	// Keep forgets all keys but those that mine says so of.
	Keep(mine func(key string) bool) error
}

// Config says what a Host runs on.
type Config struct {
	// Kit is the node, not started yet. Required.
	Kit *clusterkit.ClusterKit
	// Name tells this host from others of the node; the same on every node. Required.
	Name string
	// Open returns the empty state of a partition, or what a Durable one has on disk, and
	// is called for that again after Drop. An error ends the node. Required.
	Open func(partition int) (State, error)
	// Serve answers the calls of other nodes: see Call. It must not block.
	Serve func(request []byte, answer func([]byte))
	// Disk replaces the folder in the node's DataDir.
	Disk disk.Disk
	// Lag is how many changes of a partition a primary may answer before its replicas have
	// them: so many are lost, at most, when it dies. Default: none.
	Lag uint64
	// Gather is how long copies collect what they have for each other, so that it travels
	// together. Default: they do not wait.
	Gather time.Duration
	// MinCopies is how many copies must be in-sync for changes to be taken. Default: 1.
	MinCopies int
	// OnLoss is told of what failovers have lost. It must not block, nor call the host.
	OnLoss func(Loss)
	// Splits means that every State is a Divisible: the number of partitions can be doubled.
	Splits bool
	// Blocks means that Apply, Snapshot and Keep may take any time, and are to hold up no other partition.
	Blocks bool
	// LogSize is how many bytes the node's log takes on disk, Keep how many bytes of
	// entries are in memory for replicas that were away for a moment. Default: 128 and
	// 64 MiB.
	LogSize, Keep int
}

// Host is one node's part in a replicated state: a clusterkit.Store. Its methods may be
// called concurrently.
type Host struct {
	c      Config
	beside *beside
	self   string
	logger *slog.Logger
	mesh   *mesh.Mesh
	copies net.Listener
	orders net.Listener
	store  *store // nil for a Volatile node
	notes  disk.File
	ended  map[int]note         // what the process before has left, by partition
	clock  func() time.Duration // by which Apply is timed

	ctx      context.Context // ends with the node
	cancel   context.CancelFunc
	tasks    sync.WaitGroup
	topology knowledge
	least    atomic.Int64  // MinCopies
	awake    atomic.Bool   // all nodes have, or have had, this host
	mark     func() error  // says so in DataDir, once
	begun    atomic.Uint64 // the first version of the topology that knows this life of the node
	ready    chan struct{} // cap 1: a learner has caught up
	under    chan struct{} // cap 1: changes are under way, which a replica may hold up
	large    gate          // held by the large copy that comes in: several are no faster, and writes wait for the disk

	reading, replaying *turns // after a restart

	suspects suspects
	work     chan *partition // to a goroutine that waits for some
	spare    atomic.Int32    // how many do
	backlog  atomic.Int64    // the sum of those of the workers

	mu     sync.Mutex
	parts  map[int]*partition
	count  atomic.Int64 // of parts
	waits  atomic.Int64 // the sum of those of parts
	broken error        // what has ended the host
}

// New returns a host that is to be attached to its node before that starts.
func New(c Config) *Host {
	if c.LogSize == 0 {
		c.LogSize = 128 << 20
	}
	if c.Keep == 0 {
		c.Keep = 64 << 20
	}
	h := &Host{
		c: c, self: c.Kit.GetMyNodeID(), ready: make(chan struct{}, 1), under: make(chan struct{}, 1),
		large: newGate(), suspects: suspects{turn: newGate()},
		work: make(chan *partition), parts: make(map[int]*partition),
	}
	h.reading, h.replaying = newTurns(h), newTurns(h)
	h.mark = func() error { return nil }
	h.Require(c.MinCopies)
	began := time.Now()
	h.clock = func() time.Duration { return time.Since(began) }
	h.beside = join(h)
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.mesh = mesh.New(mesh.Config{
		Kit: c.Kit, Name: c.Name + rules, Gather: h.gather, Hear: h.hear, Serve: h.serve, Lost: h.lost,
	})
	return h
}

// Require has MinCopies be so many at least. Once the node has started, each partition hears of
// it with its next change in the topology. Calls must not overlap.
func (h *Host) Require(copies int) { h.least.Store(max(h.least.Load(), int64(copies))) }

// UseDisk sets Disk and LogSize, for tests of what is built on a host. Call it before the node starts.
func (h *Host) UseDisk(d disk.Disk, logSize int) { h.c.Disk, h.c.LogSize = d, logSize }

// Open reads what the node's disk has.
func (h *Host) Open(o clusterkit.Options) error {
	h.logger = o.Logger.With("state", h.c.Name)
	if h.c.Kit.OnTransition(h.transition); h.c.Splits {
		h.c.Kit.OnSplit(h.split)
	}
	d, err := h.c.Disk, error(nil)
	if d == nil {
		if d, err = disk.Dir(filepath.Join(o.DataDir, h.c.Name)); err != nil {
			return err
		}
	}
	if err := h.openNotes(d); err != nil {
		return err
	}
	if !o.Volatile {
		if err := h.openStore(d, filepath.Join(o.DataDir, "stores", h.c.Name)); err != nil {
			return err
		}
	}
	if err := h.mesh.Listen(); err != nil {
		return err
	}
	if h.copies, err = h.c.Kit.ListenStream(h.c.Name + copies); err != nil {
		return err
	}
	h.orders, err = h.c.Kit.ListenStream(h.c.Name + orders)
	return err
}

// Run takes part until ctx ends. The error is that of a disk on which nothing can be
// stored any more.
func (h *Host) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, h.cancel)()
	stored := func() error { return nil }
	if h.store != nil {
		stored = h.runStore()
	}
	h.tasks.Go(h.follow)
	h.tasks.Go(h.judgeReplicas)
	h.tasks.Go(func() { h.accept(h.copies, h.receiveCopy, "a copy has failed and begins anew") })
	h.tasks.Go(func() { h.accept(h.orders, h.lend, "a snapshot for a primary has failed, which asks elsewhere") })
	h.mesh.Run(h.ctx)
	_, _ = h.copies.Close(), h.orders.Close()
	h.mu.Lock()
	h.cancel() // no worker begins any more
	h.mu.Unlock()
	h.tasks.Wait()
	err := errors.Join(stored(), h.notes.Close())
	h.mu.Lock()
	defer h.mu.Unlock()
	return errors.Join(h.broken, err)
}

// fail ends the host, and the node with it, so that others take over.
func (h *Host) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.broken == nil {
		h.broken = err
	}
	h.cancel()
}

// whole reports whether nothing has ended the host but its node.
func (h *Host) whole() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.broken == nil
}

// Go calls f on a goroutine that Run waits for. Ctx ends with the node.
func (h *Host) Go(f func(ctx context.Context)) { h.tasks.Go(func() { f(h.ctx) }) }

func (h *Host) part(i int) *partition {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.parts[i]
	if p == nil {
		p = &partition{
			h: h, index: i, copying: newGate(), using: newGate(), files: newGate(), stretch: 1,
			waiting: make(map[uint64]waiter), owes: make(map[string]*replog.Standing), changed: make(chan struct{}),
		}
		h.parts[i] = p
		h.count.Store(int64(len(h.parts)))
	}
	return p
}

// share returns the part of n that a partition may have.
func (h *Host) share(n int) int { return n / max(1, int(h.count.Load())) }

// keep is how many bytes of entries a partition has in memory, for replicas that were
// away for a moment.
func (h *Host) keep() int { return h.share(h.c.Keep) }

func (h *Host) all() []*partition {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]*partition, 0, len(h.parts))
	for _, p := range h.parts {
		all = append(all, p)
	}
	return all
}

// begin has the host follow the topology, if it does not yet: a version in which this life of the
// node has a part.
func (h *Host) begin(now *clusterkit.Topology, version uint64) {
	if !h.begun.CompareAndSwap(0, version) {
		return
	}
	for _, p := range h.all() {
		if now.Partitions[p.index].Replica(h.self) == nil { // it went elsewhere while this node was away
			p.drop(now.Version)
		}
	}
	h.turn(now, now.Partitions...)
}

// transition is the hook by which roles are taken and let go.
func (h *Host) transition(ctx context.Context, t clusterkit.Transition) error {
	p := h.part(t.Partition)
	if t.After == clusterkit.RoleNone {
		p.drop(t.Version)
	}
	now := h.c.Kit.Snapshot()
	for _, one := range h.beside.hosts() { // the hook of the next one is not called before this has returned
		one.begin(now, t.Version)
	}
	if err := p.awaitRead(ctx); err != nil {
		return err
	}
	if now = h.c.Kit.Snapshot(); h.asleep(now) != nil {
		return nil
	}
	h.turn(now, now.Partitions[t.Partition]) // it may have come back before its end was told
	switch t.After {
	case clusterkit.RoleLearner:
		// The primary makes it in-sync, under its epoch: this node cannot know what is
		// committed. That ends ctx.
		<-ctx.Done()
		return ctx.Err()
	case clusterkit.RoleRevoked:
		return p.await(ctx, func() bool {
			return p.log == nil || p.out == nil && (p.log.Leads() == 0 || p.drained(now.Splitting == nil))
		})
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out
}

// Propose has a change carried out by all replicas of a partition that this node leads in
// that epoch, and calls then, once, with what Apply has returned. Then must not block, nor call the
// host. The change must not be empty and belongs to the host. One that frees makes the
// state smaller, and is taken when the disk is full.
//
// Errors: ErrNotPrimary, ErrTooLarge, ErrTooFew, ErrBusy, ErrFull, ErrDamaged, ErrFatal; and later ErrReplaced
// and ErrUnknown.
func (h *Host) Propose(p *clusterkit.Partition, change []byte, frees bool, then func(answer any, err error)) {
	if len(change) > MaxChange {
		then(nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(change), MaxChange))
		return
	}
	if err := h.part(p.Index).propose(p.Epoch, change, frees, then); err != nil {
		then(nil, err)
	}
}

// leads reports whether this node leads a partition now, by a lease, under an epoch.
func (h *Host) leads(partition int, epoch uint64) bool {
	t := h.c.Kit.Snapshot()
	return epoch != 0 && partition < len(t.Partitions) && t.Partitions[partition].Epoch == epoch &&
		h.c.Kit.IsPrimary(t.Partitions[partition])
}

const (
	// patience is how long a replica may hold a change up before it is taken out of
	// the in-sync set.
	patience = time.Second
	// look is how often what is under way is looked at, while there is something.
	look = patience / 4
)

// judgeReplicas has those who hold changes up taken out of the in-sync set, and those
// who have caught up taken in.
func (h *Host) judgeReplicas() {
	for {
		select {
		case <-h.ready:
		case <-h.under:
			select { // with any load there is always something under way
			case <-h.ready:
			case <-time.After(look):
			case <-h.ctx.Done():
			}
		case <-h.ctx.Done():
			return
		}
		for _, p := range h.all() {
			if p.judge() {
				wake(h.under)
			}
		}
	}
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
