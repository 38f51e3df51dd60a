package nodelog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/fuzz"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// small is the size of a ring that comes round often.
const small = 1024 * block

// node is a log, and what its partitions hold in memory.
type node struct {
	*Log
	disk  *disk.Lossy
	order *rand.Rand
	holds map[int]*replog.Log
	busy  bool // others append until a partition is asked what it holds
	// As of the last write that was confirmed, and of the last one that was begun.
	stored, begun map[int]replog.Log
}

func start(t testing.TB, order *rand.Rand) *node {
	t.Helper()
	n := &node{disk: disk.NewLossy(), order: order, holds: make(map[int]*replog.Log), stored: make(map[int]replog.Log)}
	n.Log = newLog(n.held)
	n.ring = ring{f: n.file(t), size: small, id: 7}
	if err := disk.Fill(n.ring.f, front+small); err != nil {
		t.Fatal(err)
	}
	if err := n.ring.setTail(0); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *node) file(t testing.TB) disk.File {
	f, err := n.disk.Open("log")
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func (n *node) held(p int, again func(replog.Place, []replog.Entry)) {
	if n.busy {
		n.change()
		n.begun = copied(n.holds)
	}
	if l := n.holds[p]; l != nil {
		again(l.Base(), l.Entries())
	}
}

func copied(all map[int]*replog.Log) map[int]replog.Log {
	out := make(map[int]replog.Log)
	for p, l := range all {
		out[p] = replog.NewLog(l.Base(), l.Entries())
	}
	return out
}

// change does one of the things that befall a partition.
func (n *node) change() {
	p := n.order.IntN(6)
	l, nothing := n.holds[p], func() {}
	if l == nil {
		n.holds[p] = &replog.Log{}
		n.Begin(p, replog.Place{}, nothing)
		return
	}
	last := l.Last()
	switch n.order.IntN(30) {
	case 0:
		delete(n.holds, p)
		n.Drop(p, nothing)
	case 1: // a snapshot from another node
		at := replog.Place{Epoch: last.Epoch + 1, Index: last.Index + 10}
		l.Restart(at)
		n.Begin(p, at, nothing)
	case 2: // a new primary cuts
		held := uint64(len(l.Entries()))
		last.Index -= min(held, n.order.Uint64N(4))
		last.Epoch++
		n.append(p, l, last)
	default:
		if p > 0 || n.order.IntN(200) == 0 { // 0 is quiet
			n.append(p, l, last)
		}
	}
	for size := 0; ; { // it may hold a part of the log
		es := l.Entries()
		for i := range es {
			size += len(es[i].Change)
		}
		if size < small/32 {
			return
		}
		l.Restart(es[len(es)/2].Place)
		size = 0
	}
}

// burst has changes come until no more should: a replica is brought what it has missed.
func (n *node) burst() {
	for !n.Behind() {
		n.change()
	}
}

func (n *node) append(p int, l *replog.Log, after replog.Place) {
	es := make([]replog.Entry, 1+n.order.IntN(3))
	for i := range es {
		es[i].Epoch, es[i].Index = max(1, after.Epoch), after.Index+1+uint64(i)
		es[i].Change = bytes.Repeat([]byte{byte(n.order.Uint32())}, n.order.IntN(700))
	}
	l.Extend(es)
	n.Append(p, es, func() {})
}

// put has the log write what has gathered.
func (n *node) put() error {
	n.begun = copied(n.holds)
	_, err := n.write()
	if err == nil {
		n.stored = n.begun
	}
	return err
}

// same reports whether a partition was found as it was. What it has forgotten since
// may be there.
func same(found *replog.Log, was replog.Log) bool {
	if found == nil || found.Last() != was.Last() || found.Base().Index > was.Base().Index {
		return false
	}
	es, want := found.Entries(), was.Entries()
	return slices.EqualFunc(es[len(es)-len(want):], want, func(a, b replog.Entry) bool {
		return a.Place == b.Place && bytes.Equal(a.Change, b.Change)
	})
}

// TestPowerCuts: after a crash in the middle of anything a log has what was confirmed,
// or all that was under way with it, whole batches alone.
func TestPowerCuts(t *testing.T) {
	t.Parallel()
	rounds := uint64(0)
	histories := uint64(60)
	if bubble.Watched || testing.Short() {
		histories = 10
	}
	for seed := range histories {
		n := start(t, rand.New(rand.NewPCG(seed, 0))) //#nosec G404 -- histories are to be repeated
		n.busy = true
		for range 8 {
			n.disk.CutAfter(1 + n.order.IntN(700))
			for err := error(nil); err == nil; {
				for range 1 + n.order.IntN(8) {
					n.change()
				}
				if n.order.IntN(20) == 0 {
					n.burst()
				}
				if err = n.put(); errors.Is(err, ErrFull) {
					t.Fatal(err)
				}
			}
			n.disk = n.disk.Restart(n.order)
			l, found, ok, err := Open(n.file(t), n.held)
			if err != nil || !ok {
				t.Fatalf("history %d: found %v, %v", seed, ok, err)
			}
			if !n.found(found, n.stored) && !n.found(found, n.begun) {
				t.Fatalf("history %d: the log has neither what was confirmed nor what was under way", seed)
			}
			n.Log, n.holds, n.stored = l, found, copied(found)
		}
		rounds += n.ring.head / small
	}
	if rounds < histories {
		t.Errorf("the ring has come round %d times: too seldom to say anything", rounds)
	}
}

func (n *node) found(found map[int]*replog.Log, was map[int]replog.Log) bool {
	if len(found) != len(was) {
		return false
	}
	for p := range maps.Keys(was) {
		if !same(found[p], was[p]) {
			return false
		}
	}
	return true
}

// TestQuietPartition: one in which nothing happens does not keep the ring from coming round, and
// loses nothing by that.
func TestQuietPartition(t *testing.T) {
	t.Parallel()
	const quiet = 9                            // to which change does nothing
	n := start(t, rand.New(rand.NewPCG(1, 0))) //#nosec G404 -- histories are to be repeated
	n.holds[quiet] = &replog.Log{}
	n.Begin(quiet, replog.Place{}, nil)
	n.append(quiet, n.holds[quiet], replog.Place{})
	for n.ring.head < 3*small {
		n.change()
		if err := n.put(); err != nil {
			t.Fatal(err)
		}
	}
	n.disk = n.disk.Restart(n.order)
	if _, found, _, err := Open(n.file(t), n.held); err != nil || !same(found[quiet], *n.holds[quiet]) {
		t.Errorf("its entries are not found: %v", err)
	}
}

// TestDamage: what the disk had confirmed and has lost is no end of the log.
func TestDamage(t *testing.T) {
	t.Parallel()
	n := start(t, rand.New(rand.NewPCG(1, 0))) //#nosec G404 -- histories are to be repeated
	middle := int64(0)
	for i := range 100 {
		if n.change(); i == 50 {
			middle = n.ring.offset(n.ring.head)
		}
		if err := n.put(); err != nil {
			t.Fatal(err)
		}
	}
	n.disk.Flip("log", middle+header)
	if _, _, _, err := Open(n.file(t), n.held); !errors.Is(err, ErrDamaged) {
		t.Errorf("a bit has changed in the middle: %v, want ErrDamaged", err)
	}
}

func TestFull(t *testing.T) {
	t.Parallel()
	n := start(t, rand.New(rand.NewPCG(1, 0))) //#nosec G404 -- histories are to be repeated
	n.holds[0] = &replog.Log{}
	n.Begin(0, replog.Place{}, func() {})
	for i := uint64(1); i < 2000; i++ {
		e := []replog.Entry{{Place: replog.Place{Epoch: 1, Index: i}, Change: make([]byte, 400)}}
		n.holds[0].Extend(e)
		n.Append(0, e, func() {})
		if err := n.put(); err != nil {
			if !errors.Is(err, ErrFull) {
				t.Error(err)
			}
			n.disk = n.disk.Restart(n.order)
			if _, found, _, err := Open(n.file(t), n.held); err != nil || found[0].Last().Index != i-1 {
				t.Errorf("the log is full after %d entries, and has %d: %v", i-1, found[0].Last().Index, err)
			}
			return
		}
	}
	t.Error("the partition holds more than there is room for")
}

// TestABrokenDisk: nothing counts as stored any more.
func TestABrokenDisk(t *testing.T) {
	t.Parallel()
	n := start(t, rand.New(rand.NewPCG(1, 0))) //#nosec G404 -- histories are to be repeated
	n.disk.CutAfter(1)
	wrong := func() { t.Error("it counts as stored") }
	n.Begin(0, replog.Place{}, wrong)
	if err := n.Run(t.Context()); !errors.Is(err, disk.ErrPower) {
		t.Errorf("Run: %v, want the disk's error", err)
	}
	n.Begin(1, replog.Place{}, wrong)
	if err := n.Run(t.Context()); err == nil {
		t.Error("it runs again")
	}
}

// TestFile: a log is there for the next process, in the order of the calls.
func TestFile(t *testing.T) {
	t.Parallel()
	folder, err := disk.Dir(fuzz.Dir(t))
	if err != nil {
		t.Fatal(err)
	}
	for life := range uint64(3) {
		l, found, err := OpenFile(folder, "log", MinSize, func(int, func(replog.Place, []replog.Entry)) {})
		if err != nil {
			t.Fatal(err)
		}
		if life == 0 {
			l.Begin(3, replog.Place{}, func() {})
		} else if got := found[3].Last().Index; got != life*100 {
			t.Errorf("life %d finds %d entries, want %d", life, got, life*100)
		}
		var order []uint64
		for i := life*100 + 1; i <= life*100+100; i++ {
			l.Append(3, []replog.Entry{{Place: replog.Place{Epoch: 1, Index: i}, Change: fmt.Append(nil, i)}}, func() {
				order = append(order, i)
			})
		}
		ctx, stop := context.WithCancel(t.Context())
		stop()
		if err := errors.Join(l.Run(ctx), l.Close()); err != nil {
			t.Fatal(err)
		}
		if len(order) != 100 || !slices.IsSorted(order) {
			t.Errorf("stored: %v, want 100 in order", order)
		}
	}
}

// FuzzReplay: whatever a disk makes of records, reading them ends with an error or a
// log.
func FuzzReplay(f *testing.F) {
	b := newBatch()
	b.begin(1, replog.Place{Epoch: 1, Index: 4})
	b.entries(1, []replog.Entry{{Place: replog.Place{Epoch: 1, Index: 5}, Change: []byte("x")},
		{Place: replog.Place{Epoch: 2, Index: 6}}})
	b.drop(2)
	f.Add(b.data[header:])
	f.Fuzz(func(t *testing.T, records []byte) {
		fuzz.Memory(t, len(records), 100, func() {
			partitions := make(map[int]*replog.Log)
			if err := newLog(nil).replay(0, records, partitions); err != nil && !errors.Is(err, ErrDamaged) {
				t.Error(err)
			}
		})
	})
}

// BenchmarkAppend is a durable change of 100 bytes, with 64 under way: see -benchtime
// and the disk.
func BenchmarkAppend(b *testing.B) {
	folder, err := disk.Dir(b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	l, _, err := OpenFile(folder, "log", 64<<20, func(_ int, again func(replog.Place, []replog.Entry)) {
		again(replog.Place{}, nil)
	})
	if err != nil {
		b.Fatal(err)
	}
	l.Begin(0, replog.Place{}, func() {})
	ctx, stop := context.WithCancel(b.Context())
	ended := make(chan error)
	go func() { ended <- l.Run(ctx) }()
	free := make(chan struct{}, 64)
	change := make([]byte, 100)
	for i := uint64(1); b.Loop(); i++ {
		free <- struct{}{}
		l.Append(0, []replog.Entry{{Place: replog.Place{Epoch: 1, Index: i}, Change: change}}, func() { <-free })
	}
	stop()
	if err := errors.Join(<-ended, l.Close()); err != nil {
		b.Fatal(err)
	}
}
