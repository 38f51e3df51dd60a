package nodelog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const (
	// MinSize is the smallest log: a batch of the largest changes is a small part of it.
	MinSize = 16 << 20
	// aside is how much is written again with a small batch, at most, before the next
	// partition's turn.
	aside = 128 << 10
	// ahead is the part of the size that may wait to be written before Behind says so.
	ahead = 16
)

// ErrFull means that the partitions hold more than the log has room for: what they
// keep together must be less than a quarter of its size.
var ErrFull = errors.New("the node's log is full: partitions must forget entries that their snapshots have")

// Held calls again with what a partition's log holds, all entries after a base, and lets
// nobody append to it meanwhile: what is written again has its place in the order of the
// calls. It does nothing if the partition is gone.
type Held func(partition int, again func(base replog.Place, entries []replog.Entry))

// Log is one node's. Append and its like may be called concurrently, also while Run
// writes.
type Log struct {
	held Held
	ring ring

	mu     sync.Mutex
	wake   chan struct{} // cap 1
	broken error         // what has ended Run
	next   *batch        // gathers what is to be written
	spare  *batch

	// first is where the batch before each partition's oldest record ends. Only Run
	// uses it.
	first map[int]uint64
}

type batch struct {
	data  []byte
	then  []func()
	moved []moved
}

// moved is a partition whose log goes on from a base in this batch, or ends.
type moved struct {
	partition int
	gone      bool
}

// Behind reports whether so much waits to be written that no more should be appended:
// what was under way is no fault.
func (l *Log) Behind() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return uint64(len(l.next.data)) > l.ring.size/ahead
}

func newBatch() *batch { return &batch{data: make([]byte, header, 64<<10)} }

func newLog(held Held) *Log {
	return &Log{
		held: held, wake: make(chan struct{}, 1), next: newBatch(), spare: newBatch(), first: make(map[int]uint64),
	}
}

// Create makes an empty log of a file that holds so many bytes, and belongs to the log
// from now on. The file should have been written to its end before, so that no write
// needs new space. Size includes everything.
func Create(f disk.File, size int64, held Held) (*Log, error) {
	if size < MinSize {
		return nil, fmt.Errorf("a log of %d bytes is too small: it needs %d at least", size, MinSize)
	}
	l := newLog(held)
	//#nosec G404 -- a name, not a secret
	l.ring = ring{f: f, size: uint64(size-front) / block * block, id: rand.Uint64()}
	return l, l.ring.setTail(0)
}

// Open returns the log that a file has, and what each partition held. It is false if
// the file has none: the first start was cut short, so Create it. Errors: ErrDamaged,
// and those of the file.
func Open(f disk.File, held Held) (l *Log, partitions map[int]*replog.Log, found bool, err error) {
	l = newLog(held)
	l.ring.f = f
	if found, err = l.ring.load(); !found || err != nil {
		return nil, nil, false, err
	}
	partitions = make(map[int]*replog.Log)
	for {
		at := l.ring.head
		records, err := l.ring.next()
		if err != nil {
			return nil, nil, false, err
		}
		if records == nil {
			break
		}
		if err := l.replay(at, records, partitions); err != nil {
			return nil, nil, false, err
		}
	}
	return l, partitions, true, l.ring.whole()
}

// Append has entries written that a partition's log has taken, in the order of the
// calls, and calls then, if not nil, when they are on disk: on the goroutine of Run, in
// the same order. Begin the partition first.
func (l *Log) Append(partition int, entries []replog.Entry, then func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next.entries(partition, entries)
	l.gathered(then)
}

// Begin has a partition's log go on from a place: an empty one from the zero place, another
// from that of a snapshot. What follows stays only if the log has that place. What Held does
// not have any more is forgotten without it. Entries are appended in the same step: a crash leaves
// all of it, or nothing.
func (l *Log) Begin(partition int, base replog.Place, then func(), entries ...replog.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next.begin(partition, base)
	l.next.entries(partition, entries)
	l.gathered(then)
}

// Drop forgets a partition.
func (l *Log) Drop(partition int, then func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next.drop(partition)
	l.gathered(then)
}

// gathered wakes the writer. The caller holds the lock.
func (l *Log) gathered(then func()) {
	if l.broken != nil {
		l.next = newBatch()
		return
	}
	if then == nil {
		then = func() {}
	}
	l.next.then = append(l.next.then, then)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Run writes batch after batch, until ctx ends and what was appended before is on
// disk. While one is written the next gathers.
//
// After an error, ErrFull or one of the file, nothing counts as stored any more.
func (l *Log) Run(ctx context.Context) error {
	for {
		wrote, err := l.write()
		if err == nil && !wrote {
			select {
			case <-l.wake:
				runtime.Gosched() // who is ready to append does it first
				continue
			case <-ctx.Done():
				wrote, err = l.write()
			}
		}
		if err != nil {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.broken == nil {
				l.broken = fmt.Errorf("write the node's log: %w", err)
			}
			return l.broken
		}
		if !wrote {
			return nil
		}
	}
}

// write puts what has gathered on disk. It returns false if that is nothing.
func (l *Log) write() (bool, error) {
	l.renew()
	l.mu.Lock()
	b, broken := l.next, l.broken
	if len(b.then) == 0 || broken != nil {
		l.mu.Unlock()
		return false, broken
	}
	l.next = l.spare
	l.mu.Unlock()
	if err := l.put(b); err != nil {
		return false, err
	}
	for _, then := range b.then {
		then()
	}
	clear(b.then)
	if b.then, b.moved = b.then[:0], b.moved[:0]; cap(b.data) > 4<<20 {
		b.data = make([]byte, header, 64<<10) // a burst is over
	}
	b.data = b.data[:header]
	l.spare = b
	return true, nil
}

func (l *Log) put(b *batch) error {
	data := l.ring.seal(b.data)
	if err := l.makeRoom(uint64(len(data))); err != nil {
		return err
	}
	at := l.ring.head
	if err := l.ring.store(data); err != nil {
		return err
	}
	for _, m := range b.moved {
		if l.first[m.partition] = at; m.gone {
			delete(l.first, m.partition)
		}
	}
	b.data = data
	return nil
}

// renew has partitions whose oldest record is a third of a round behind written again,
// some with each batch.
func (l *Log) renew() {
	size := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.next.then) == 0 {
			return 0 // nothing is to be written now
		}
		return len(l.next.data)
	}
	most := 3*size() + aside
	for p, first := range l.first {
		if l.ring.head-first < l.ring.size/3 {
			continue
		}
		if n := size(); n == 0 || n > most {
			return
		}
		l.held(p, func(base replog.Place, entries []replog.Entry) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.next.begin(p, base)
			l.next.entries(p, entries)
		})
	}
}

// makeRoom moves the tail when its room is needed for a batch of n bytes.
func (l *Log) makeRoom(n uint64) error {
	end := l.ring.head + n
	if end-l.ring.tail <= l.ring.size-l.ring.size/16 {
		return nil
	}
	oldest := l.ring.head
	for _, first := range l.first {
		oldest = min(oldest, first)
	}
	if err := l.ring.setTail(oldest); err != nil {
		return err
	}
	if end-l.ring.tail > l.ring.size {
		return ErrFull
	}
	return nil
}
