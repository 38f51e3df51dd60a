package host

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/checkpoint"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// partition is this node's copy of one.
type partition struct {
	h     *Host
	index int

	copying gate // held while a copy comes in, and locked before using
	// using is held by a worker while it applies, and by who has to wait for that. It is locked before
	// files.
	using gate
	// files is held while its file is read or written, and locked before mu.
	files gate
	file  *checkpoint.File // nil: there is none
	// unread is changed with files and mu. While there is one there is no log, and no state.
	unread *unread
	asked  atomic.Int64 // how often callers have found it unread, or behind replayTo

	mu      sync.Mutex
	version uint64          // of the topology, as of the last turn
	log     *replog.Replica // nil while this node holds no copy
	state   State           // nil also while another one takes its place
	applied uint64
	worker  worker
	// replayTo is where the log ended when the node started.
	replayTo uint64
	// inherited is what the predecessor had applied, at least, when this copy began to lead.
	inherited uint64
	revoked   bool   // as of the last turn
	yields    bool   // it is revoked, and leaves to its successor what nobody has applied
	overrun   bool   // entries were not taken, since the worker has too many
	stuck     bool   // the state takes nothing any more: the node is about to end
	weight    int    // of the log in memory, in bytes
	waits     int    // weight of what it has proposed, and not applied
	filed     uint64 // up to here the file has the log
	unfiled   int    // weight of what is applied since
	saving    bool   // a checkpoint waits for a long Apply
	unsaved   error  // ErrSnapshot, if that is why it takes no changes
	// spent is how long it took to apply what no snapshot has.
	spent   time.Duration
	stretch float64 // see stretch
	// out is why this copy takes no part: ErrDamaged, and there is no log, or ErrFatal.
	out   error
	fatal note // what was applied when a process ended, as long as this one has not
	slate slate
	// careful is up to where entries are applied one by one, since their primary died.
	careful uint64
	doubt   string // the node that is to say whether it has ended by a change
	trusted bool   // it has said that it has not
	voiding bool   // the fatal change is being given up
	// sortAt is the epoch with which a state forgets the keys of other partitions: by then it has
	// all changes of the time before the partition became two. 0: none is due.
	sortAt  uint64
	sorted  bool // since the last split
	half    int  // the partition that a Durable state was last cloned for, and may have left its keys to
	lost    replog.Place
	waiting map[uint64]waiter // by index
	primary string            // as of the last turn
	leader  string            // the node that has sent the last entries
	before  []string          // the primary that died before this one led, or who may be that: see Loss
	// restarted means that the log is from the disk, and has not led since.
	restarted bool
	// owes is what is due to nodes that have sent entries: a refusal, or how far the
	// disk has the log.
	owes    map[string]*replog.Standing
	refused lastRefusal
	missed  uint64 // the highest epoch whose primary was not listened to, until it is told
	// first is the oldest change that is not committed, and since when.
	first   uint64
	since   time.Time
	changed chan struct{} // closed when anything has changed, if somebody awaits that
	awaited bool
	sending map[string]bool // nodes that a copy is on its way to
}

type waiter struct {
	place replog.Place
	then  func(any, error)
}

// overhead is what an entry or a request takes beside its bytes, about.
const overhead = 40

// weigh returns how much entries take in memory and in the node's log, about.
func weigh(es []replog.Entry) (n int) {
	for i := range es {
		n += len(es[i].Change) + overhead
	}
	return n
}

// turn takes over what a version of the topology says.
func (p *partition) turn(t *clusterkit.Topology, now *clusterkit.Partition, me *clusterkit.Replica) {
	v := replog.View{
		Epoch: now.Epoch, Primary: now.Primary, Revoked: now.Serving() != now.Primary, Session: session(t, me),
		MinCopies: int(p.h.least.Load()), Lag: p.h.c.Lag,
	}
	for _, r := range now.Replicas {
		if r.Node != p.h.self && t.Active(r.Node) &&
			(r.State == clusterkit.ReplicaInSync || r.State == clusterkit.ReplicaLearner) {
			v.Others = append(v.Others, replog.Member{
				Node: r.Node, Session: session(t, &r), InSync: r.State == clusterkit.ReplicaInSync,
			})
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.Version < p.version || p.replaced() || p.unread != nil {
		return // a hook and the topology tell at once; or it is told again when it has a state
	}
	since := p.version
	p.version, p.primary, p.stretch = t.Version, now.Primary, stretch(now, p.h.self)
	if p.out != nil && !p.rejoins(t, now, me) {
		return
	}
	fresh := p.log == nil
	if fresh {
		state, err := p.empty()
		if err != nil {
			p.h.fail(err)
			return
		}
		p.begin(replog.New(p.h.self, replog.Log{}), state)
		if p.h.store != nil {
			p.h.store.log.Begin(p.index, replog.Place{}, nil)
		}
	}
	if t.SplitAt > 0 && !p.sorted {
		p.sortAt, p.sorted = now.Epoch, true
	}
	fresh = fresh || p.log.Session() != v.Session
	if fresh && p.mayDiffer(t, me) {
		p.log.Renew()
	}
	led, inherited := p.log.Leads(), min(p.log.Commit(), p.log.Proven())
	if led == 0 && v.Primary == p.h.self && !p.mayLead(t, since) {
		return
	}
	p.log.SetView(v)
	p.revoked, p.yields = v.Revoked, p.yields && v.Revoked && v.Primary == p.h.self
	if led == 0 && p.log.Leads() != 0 {
		p.inherited = inherited
		p.succeed(t, now)
	}
	if p.log.Leads() == 0 || led == 0 {
		p.wait(0) // what it has proposed may never be applied
	}
	if fresh || p.missed > 0 {
		p.askAgain() // the primary may have sent something that this node did not know to be its
	}
	if p.missed <= now.Epoch {
		p.missed = 0
	}
	p.settle()
}

// empty returns the state of a partition that comes to this node.
func (p *partition) empty() (State, error) {
	s, err := p.h.c.Open(p.index)
	if d, ok := s.(Durable); ok && err == nil && d.Place() != (replog.Place{}) {
		return p.anew(d) // the process had ended before it was dropped
	}
	return s, err
}

// anew has an empty state take the place of one that is on disk.
func (p *partition) anew(d Durable) (State, error) {
	if err := d.Drop(); err != nil {
		return nil, fmt.Errorf("remove what is left of %s: %w", topology.Name(p.index), err)
	}
	return p.h.c.Open(p.index)
}

// begin makes a log and a state this node's copy. The caller holds the lock.
func (p *partition) begin(log *replog.Replica, s State) {
	at := log.Ripe().Index
	p.log, p.state, p.applied, p.filed, p.weight = log, s, at, at, 0
	p.replayTo, p.restarted = 0, false
	p.sorted = false // a log may be older than the last split
	if n := p.h.ended[p.index]; n.first == n.last.Index {
		log.Confess(n.last)
	}
	if p.h.store == nil {
		p.filed = math.MaxUint64
	} else if _, ok := s.(Durable); ok {
		p.h.store.shared.Store(true)
	}
}

// drop forgets the copy, which the node does not hold as of a version: unless it does again by a
// later one, which may have been told first.
func (p *partition) drop(version uint64) {
	p.using.Lock()
	defer p.using.Unlock()
	p.files.Lock()
	defer p.files.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log == nil && p.out == nil && p.unread == nil || p.version > version {
		return
	}
	if p.h.store != nil {
		p.h.store.forget(p)
	}
	p.log, p.state, p.out, p.unread, p.fatal = nil, nil, nil, nil, note{}
	clear(p.owes)
	p.refused = lastRefusal{}
	p.wait(0)
	for i, w := range p.waiting {
		delete(p.waiting, i)
		w.then(nil, ErrUnknown)
	}
	p.notify()
}

func (p *partition) propose(epoch uint64, change []byte, frees bool, then func(any, error)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch p.expedite(); {
	case p.out != nil:
		return p.out
	case p.log == nil || p.log.Leads() != epoch || p.hindered(): // in another one the key may belong elsewhere
		return ErrNotPrimary
	case p.unsaved != nil:
		return p.unsaved
	case p.crowded():
		return busySince(p.since)
	}
	if p.h.store != nil {
		if err := p.h.store.room(frees); err != nil {
			return err
		}
	}
	at, err := p.log.Propose(change)
	if err != nil {
		return err
	}
	if w, ok := p.waiting[at.Index]; ok { // of an epoch that is over: another replica may have it yet
		w.then(nil, ErrUnknown)
	}
	p.waiting[at.Index] = waiter{at, then}
	p.wait(p.waits + len(change) + overhead)
	p.settle()
	return nil
}

// settle does what has become due: after every change of the log. The caller holds the
// lock.
func (p *partition) settle() {
	if b := p.log.Unwritten(); len(b.Entries) > 0 {
		p.weight += weigh(b.Entries)
		if p.h.store == nil {
			p.log.Stored(b)
		} else {
			log := p.log
			p.h.store.log.Append(p.index, b.Entries, func() { p.stored(log, b) })
		}
	}
	p.log.Applied(p.applied)
	p.applyRipe()
	if keep := p.h.keep(); p.weight > 2*keep {
		p.trim(keep)
	}
	if p.log.Leads() != 0 {
		p.note()
		for node, urgent := range p.log.News() {
			within := p.h.c.Gather
			if !urgent {
				within = max(within, company)
			}
			p.h.mesh.Tell(node, p.index, within)
		}
	}
	p.notify()
}

// stored takes note that the disk has entries of a log.
func (p *partition) stored(log *replog.Replica, b replog.Batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.log != log {
		return // it was dropped meanwhile
	}
	p.log.Stored(b)
	if p.h.store.refused.Load() {
		wake(p.h.store.wake)
	}
	if p.log.Leads() == 0 && p.leader != "" {
		p.owe(p.leader, nil)
	}
	p.settle()
}

// trim forgets old entries until about so many bytes are left. The caller holds the lock.
func (p *partition) trim(keep int) {
	log := p.log.Log()
	es, left := log.Entries(), 0
	for i := len(es) - 1; i >= 0; i-- {
		if left += weigh(es[i : i+1]); left > keep {
			p.log.Trim(min(es[i].Index, p.applied, p.filed))
			break
		}
	}
	log = p.log.Log()
	p.weight = weigh(log.Entries())
}

// note remembers since when the oldest change waits. The caller holds the lock.
func (p *partition) note() {
	switch next := p.log.Commit() + 1; {
	case next > p.log.Last().Index:
		p.first = 0
	case next != p.first:
		p.first, p.since = next, time.Now()
		wake(p.h.under)
	}
	if len(p.log.CaughtUp()) > 0 {
		wake(p.h.ready)
	}
}

// notify wakes who awaits a change. The caller holds the lock.
func (p *partition) notify() {
	if p.awaited {
		close(p.changed)
		p.changed, p.awaited = make(chan struct{}), false
	}
}

// await returns when a condition holds, which is looked at under the lock.
func (p *partition) await(ctx context.Context, holds func() bool) error {
	for {
		p.mu.Lock()
		ok, changed := holds(), p.changed
		p.awaited = true
		p.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// judge has the standing of replicas changed, and reports whether there is something
// to look at again.
func (p *partition) judge() (pending bool) {
	p.mu.Lock()
	if p.log == nil || p.log.Leads() == 0 {
		p.mu.Unlock()
		return false
	}
	epoch, ready := p.log.Leads(), p.log.CaughtUp()
	var late []replog.Member
	if p.first != 0 && time.Since(p.since) >= patience {
		late = p.log.Laggards(p.first)
	}
	pending = p.first != 0 || len(ready) > 0 || p.hindered()
	hindered := p.hindered() && p.log.Serves()
	p.mu.Unlock()
	if hindered {
		p.stepAside()
	}
	ready = p.h.beside.ready(p.index, ready)
	token := clusterkit.Token{PartitionID: topology.Name(p.index), Partition: p.index, Epoch: epoch}
	for _, m := range ready {
		p.mark(m, "caught up", p.h.c.Kit.MarkCopied(p.h.ctx, token, m.Node, m.Session))
	}
	for _, m := range late {
		p.mark(m, "is taken out of the in-sync set, since it holds changes up",
			p.h.c.Kit.MarkOutOfSync(p.h.ctx, token, m.Node))
	}
	return pending
}

func (p *partition) mark(m replog.Member, what string, err error) {
	level := p.h.logger.Debug
	if err != nil && !errors.Is(err, clusterkit.ErrNotPrimary) && !errors.Is(err, clusterkit.ErrConflict) &&
		p.h.ctx.Err() == nil {
		level = p.h.logger.Warn
	}
	level("a replica "+what, "partition", p.index, "node", m.Node, "error", err)
}
