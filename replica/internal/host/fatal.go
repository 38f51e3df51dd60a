package host

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A change that ends the process while it is applied does so again after each restart, and on each
// node that takes over: a primary applies a change before others hear that it is committed. So
// each node notes what it applies, and none applies what has ended two processes: the partition's
// copy stays as it was before, and all others go on.

// ErrFatal: a change has ended two processes, this node's or others', and is not applied again.
var ErrFatal = errors.New("a change ends the process that applies it")

// note is what a partition applies just now, as the next process finds it.
type note struct {
	first uint64 // the index of the first entry; 0: nothing is applied
	last  replog.Place
	again bool // an earlier process has ended with the same entry, or one beside it
}

// slate is where a note is put together.
type slate struct {
	sync.Mutex
	bytes [noteBytes]byte
}

// doubtFor is how long a copy waits for the word of a primary that has died soon after the one
// before it. Mostly that was chance, and others need the partition; a process that is started
// again when it ends is back by then.
const doubtFor = 5 * time.Second

// doubts is how long it is for this node: longer where its copy, perhaps the last one, would be
// lost with the process.
func (h *Host) doubts() time.Duration {
	if h.store == nil {
		return 12 * doubtFor
	}
	return doubtFor
}

const (
	noteBytes = 4 * 8
	notesSize = noteBytes * topology.MaxPartitions
)

// openNotes opens the file that has a note for each partition, and reads what the process before
// has left there.
func (h *Host) openNotes(d disk.Disk) error {
	f, err := d.Open("applying")
	if err != nil {
		return err
	}
	b := make([]byte, notesSize)
	if _, err = f.ReadAt(b, 0); errors.Is(err, io.EOF) {
		err = disk.Fill(f, notesSize)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("the notes of what is applied: %w", err), f.Close())
	}
	h.notes, h.ended = f, make(map[int]note)
	u := binary.LittleEndian.Uint64
	for i := 0; len(b) > 0; i, b = i+1, b[noteBytes:] {
		if first := u(b); first > 0 {
			h.ended[i] = note{
				first: first, last: replog.Place{Epoch: u(b[8:]), Index: u(b[16:])}, again: u(b[24:]) == 1,
			}
		}
	}
	return nil
}

// write leaves a note for the next process.
func (p *partition) write(n note) {
	p.slate.Lock()
	defer p.slate.Unlock()
	again := uint64(0)
	if n.again {
		again = 1
	}
	for i, f := range [...]uint64{n.first, n.last.Epoch, n.last.Index, again} {
		binary.LittleEndian.PutUint64(p.slate.bytes[8*i:], f)
	}
	p.h.notes.Note(p.slate.bytes[:], int64(p.index)*noteBytes)
}

// remember finds out whether the process before has ended while it applied what is in the log.
// The caller holds the lock.
func (p *partition) remember() {
	n := p.h.ended[p.index]
	if n.first == 0 || n.last.Index <= p.applied || !p.log.Has(n.last) {
		return
	}
	if p.fatal = n; n.again {
		p.leaveOut()
	}
}

// leaveOut has this copy stay as it was before the change that ends processes.
func (p *partition) leaveOut() {
	remedy := "give the change up, and all that follow it"
	if p.h.store != nil { // else the copy would be lost with this process
		remedy = "Stop the node and start it, with another program or more memory, and it is tried once more. " +
			"Or give the change up"
	}
	p.out = fmt.Errorf("%w: %s on node %s: entry %d of epoch %d has ended two. %s: clusterkit post 'data?key=%s'",
		ErrFatal, topology.Name(p.index), p.h.self, p.fatal.last.Index, p.fatal.last.Epoch, remedy, p.givenUp())
	p.h.logger.Error("a partition is out of service on this node", "partition", p.index, "error", p.out)
}

// mayLead reports whether this copy can lead now: not if the last primary has died before it
// told that it has applied what it took over from one that had died. A third one would follow
// them. Since is the version before. The caller holds the lock.
func (p *partition) mayLead(t *clusterkit.Topology, since uint64) bool {
	if p.leader == "" {
		return true
	}
	before := t.Node(p.leader)
	// it may be back
	died := before != nil && before.Reason != topology.DownSilence &&
		(before.State == topology.NodeDown || before.StateIndex > since)
	if died && !p.trusted && p.log.Doubtful() {
		p.doubt = p.leader
		p.out = fmt.Errorf("%w: %s on node %s: two primaries have died one after the other, "+
			"it seems by the same change: start %s, which knows, "+
			"or this node tries by itself within %v",
			ErrDoubt, topology.Name(p.index), p.h.self, p.doubt, p.h.doubts())
		p.h.logger.Error("a partition is out of service on this node", "partition", p.index, "error", p.out)
		of := p.doubt
		p.h.tasks.Go(func() { p.endDoubt(of) })
		return false
	}
	p.careful, p.trusted = p.log.Last().Index, false
	return true
}

// endDoubt has this copy lead after all when the last primary has said nothing for so long.
func (p *partition) endDoubt(of string) {
	select {
	case <-time.After(p.h.doubts()):
	case <-p.h.ctx.Done():
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.doubt == of {
		p.trust()
	}
}

// trust has this copy lead. The caller holds the lock.
func (p *partition) trust() {
	p.out, p.doubt, p.trusted = nil, "", true
	p.h.tasks.Go(func() {
		now := p.h.c.Kit.Snapshot()
		p.h.turn(now, now.Partitions[p.index])
	})
}

// confessed takes note of what the primary before has said when it came back. The caller holds
// the lock.
func (p *partition) confessed(s replog.Standing) {
	if p.doubt = ""; s.Fatal.Index > p.applied && p.log.Has(s.Fatal) && s.Fatal.Epoch < p.log.Last().Epoch {
		p.fatal = note{first: s.Fatal.Index, last: s.Fatal, again: true}
		p.write(p.fatal)
		p.leaveOut()
		return
	}
	p.trust()
}

// next returns the entries that are to be applied next: one alone where a process has ended, so
// that the next time tells which it was.
func (p *partition) next() []replog.Entry {
	es := p.log.ToApply(p.applied, 1<<20)
	last := p.reach()
	switch at := p.applied + 1; {
	case at > max(p.fatal.last.Index, p.careful):
	case at > p.careful && at < p.fatal.first:
		last = min(last, p.fatal.first-1)
	default:
		last = at
	}
	return es[:min(uint64(len(es)), last-p.applied)]
}

// suspects has the entries that may have ended a process applied one at a time in all partitions,
// so that the next end tells which it was.
type suspects struct {
	turn  gate
	began atomic.Pointer[time.Time] // of the last turn
}

// enter waits for a turn, but for no Apply longer than look, and returns what ends it.
func (s *suspects) enter() (leave func()) {
	for !s.turn.TryLock() {
		left := look
		if began := s.began.Load(); began != nil {
			left -= time.Since(*began)
		}
		if left <= 0 {
			return func() {}
		}
		if s.turn.LockWithin(left) {
			break
		}
	}
	s.began.Store(new(time.Now()))
	return func() { s.began.Store(nil); s.turn.Unlock() }
}

// carryOut has the state apply entries, and leaves a note while that lasts: for good if it
// fails, which ends the node as well.
func (p *partition) carryOut(es []replog.Entry) ([]any, error) {
	last := es[len(es)-1].Place
	again := last.Index >= p.fatal.first && last.Index <= p.fatal.last.Index && p.log.Has(p.fatal.last)
	suspect := again || last.Index <= p.careful
	var answers []any
	err := p.change(func(s State) (err error) {
		if suspect {
			defer p.h.suspects.enter()()
		}
		p.write(note{es[0].Index, last, again})
		if answers, err = s.Apply(es); err == nil {
			p.write(note{})
		}
		return err
	})
	if err == nil && errors.Is(p.out, ErrFatal) {
		p.write(p.fatal) // see confessed
	}
	return answers, err
}

// rejoins has a copy that is out take part again, if it can. The caller holds the lock.
func (p *partition) rejoins(t *clusterkit.Topology, now *clusterkit.Partition, me *clusterkit.Replica) bool {
	switch {
	case p.voiding:
		return false
	case me.State != clusterkit.ReplicaInSync: // others serve, and it copies what they have
		if p.log != nil {
			p.log.Renew()
		}
	case p.doubt != "" && t.Node(p.doubt) == nil: // it will never say
		p.trusted = true
	case p.log != nil && p.doubt == "" && now.Primary == p.h.self && t.Datum(p.givenUp()) != nil:
		if !p.giveUp(now) {
			return false
		}
	default:
		return false // whoever took it for an empty one would lose what it had
	}
	p.out, p.doubt = nil, ""
	return true
}

// out returns the partitions whose copies take no part.
func (h *Host) out(t *clusterkit.Topology) (all []*clusterkit.Partition) {
	for _, p := range h.all() {
		p.mu.Lock()
		if p.out != nil && p.index < len(t.Partitions) {
			all = append(all, t.Partitions[p.index])
		}
		p.mu.Unlock()
	}
	return all
}

// tryAgain has the next process try once more what has ended others, since this one was
// stopped as it should be.
func (h *Host) tryAgain() {
	for _, p := range h.all() {
		p.mu.Lock()
		if p.out != nil && p.log != nil {
			p.write(note{first: p.fatal.first, last: p.fatal.last})
		}
		p.mu.Unlock()
	}
}
