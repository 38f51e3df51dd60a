package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// These tests have two things come together, of which each has a test of its own.

// onDisk runs a test on one node whose table is on the disk that d names when it starts.
func onDisk(t *testing.T, d **disk.Lossy, logSize int, test func(*lab.Lab[*Table[string]])) {
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Table[string] {
		table := New[string](ck, "table", Options{})
		table.asker.way.(*core).host.UseDisk(*d, logSize)
		return table
	}, test)
}

// TestPowerCutInSplit: the power goes at one of the first syncs of a split. A half that the disk had
// only begun passed for an empty one.
func TestPowerCutInSplit(t *testing.T) {
	value := strings.Repeat("x", 2000)
	for round := range 12 {
		d := disk.NewLossy()
		onDisk(t, &d, 32<<20, func(l *lab.Lab[*Table[string]]) {
			ctx := l.T.Context()
			for range 3 {
				double(l)
			}
			for i := range 300 {
				is(l.T, "set", l.Running()[1].App.Set(ctx, fmt.Sprint(i), value), nil)
			}
			d.CutAfter(2 + round%3)
			soon, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_ = l.Running()[1].Kit.Admin().SplitPartitions(soon, 96) // done or not
			time.Sleep(time.Second)
			l.Crash(1)
			d = d.Restart(rand.New(rand.NewPCG(uint64(round), 1)))
			l.Start(1)
			for i := range 300 {
				if got, err := l.Running()[1].App.Get(ctx, fmt.Sprint(i)); got != value {
					l.T.Errorf("round %d: key %d has %d bytes, %v", round, i, len(got), err)
					return
				}
			}
		})
	}
}

// TestSplitOnFullDisk: somebody else has filled it, and the node has not noticed yet.
func TestSplitOnFullDisk(t *testing.T) {
	d := disk.NewLossy()
	onDisk(t, &d, nodelog.MinSize, func(l *lab.Lab[*Table[string]]) {
		table, value := l.Running()[1].App, strings.Repeat("x", 50<<10)
		_, err := untilRefused(func(i int) error { return table.Set(l.T.Context(), fmt.Sprint(i%40), value) })
		is(l.T, "set", err, nil)
		time.Sleep(time.Second)
		d.Limit(d.Used())
		double(l)
		for i := range 40 {
			if got, err := table.Get(l.T.Context(), fmt.Sprint(i)); got != value {
				l.T.Errorf("key %d has %d bytes, %v", i, len(got), err)
			}
		}
	})
}

// TestSplitAfterFailedCheckpoint: a file that had no room for more is that of both halves all the same.
func TestSplitAfterFailedCheckpoint(t *testing.T) {
	d := disk.NewLossy()
	onDisk(t, &d, nodelog.MinSize, func(l *lab.Lab[*Table[string]]) {
		n, value := l.Running()[1], strings.Repeat("x", 100<<10)
		var keys []string // of one partition, either half of which is larger than the reserve
		for i := 0; len(keys) < 26; i++ {
			if p, _ := n.Kit.GetPartition(fmt.Sprint(i)); p.Index == 0 {
				keys = append(keys, fmt.Sprint(i))
			}
		}
		for i, key := range keys {
			if i == 24 {
				d.Limit(d.Used())
			}
			is(l.T, "set", n.App.Set(l.T.Context(), key, value), nil)
			time.Sleep(10 * time.Millisecond)
		}
		double(l)
		l.Stop(1)
		d.Limit(0)
		l.Start(1)
		ctx, cancel := context.WithTimeout(l.T.Context(), 5*time.Second)
		defer cancel()
		for _, key := range keys {
			if got, err := l.Running()[1].App.Get(ctx, key); got != value {
				l.T.Errorf("key %s has %d bytes, %v", key, len(got), err)
				return
			}
		}
	})
}

// export returns the pieces of a backup. After each it asks which node is to bring the next one.
func export[S any](t *testing.T, by func(piece json.RawMessage) *Table[S]) (pieces []json.RawMessage) {
	var piece json.RawMessage
	for next := ""; next != "" || pieces == nil; pieces = append(pieces, piece) {
		var err error
		piece, next, err = by(piece).asker.way.(*core).Export(t.Context(), next)
		is(t, "export", err, nil)
	}
	return pieces
}

// TestArchiveInSplit: a backup lacks no key, and a restore leaves no partition's tokens low, though a
// request for a partition waits until that has become two.
func TestArchiveInSplit(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[string]]) {
		table, ctx := l.Running()[2].App, l.T.Context()
		for i := range 100 {
			is(l.T, "set", table.Set(ctx, fmt.Sprint("key ", i), "v"), nil)
		}
		l.Net.SetDelay(time.Millisecond, time.Millisecond)
		during := func(f func()) {
			var done atomic.Bool
			go func() { defer done.Store(true); double(l) }()
			for ; !done.Load(); time.Sleep(time.Microsecond) {
				f()
			}
		}
		for range 2 {
			during(func() {
				all := fmt.Sprintf("%s", export(l.T, func(json.RawMessage) *Table[string] { return table }))
				for i := range 100 {
					if !strings.Contains(all, fmt.Sprintf(`"key %d"`, i)) {
						l.T.Errorf("the backup lacks key %d", i)
					}
				}
			})
		}
		old := uint64(0)
		during(func() {
			old += 1000 << epochBits
			is(l.T, "import", table.asker.way.(*core).Import(ctx, fmt.Appendf(nil, `{"seq":%d}`, old)), nil)
		})
		for i := range 100 {
			if seq := txOf(l.T, table, fmt.Sprint(i), "v").Seq; seq <= old {
				l.T.Errorf("key %d gets the token %x after %x", i, seq, old)
			}
		}
	})
}

// TestArchiveOfMapThatGoes: a key of several pieces is restored as it was at some moment, or not at
// all: though it is removed and its primary dies between two of them, or it expires.
func TestArchiveOfMapThatGoes(t *testing.T) {
	type shelf = Map[int, []byte]
	var removed, expiring []json.RawMessage
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[shelf]]) {
		n := l.Running()[1]
		for i := range 12 {
			is(l.T, "fill", errorOf(n.App.Update(l.T.Context(), "big", func(m *shelf, tx *Tx) error {
				m.Set(i, make([]byte, 100<<10))
				tx.Expire(time.Second)
				return nil
			})), nil)
		}
		expiring = export(l.T, func(json.RawMessage) *Table[shelf] { return n.App })
		removed = export(l.T, func(piece json.RawMessage) *Table[shelf] {
			if len(piece) > 100<<10 && len(l.Running()) == 3 {
				is(l.T, "remove", n.App.Set(l.T.Context(), "big", shelf{}), nil)
				p, _ := n.Kit.GetPartition("big")
				primary := int(p.Primary[len("node-")] - '0')
				l.Crash(primary)
				n = l.Running()[primary%3+1]
			}
			return n.App
		})
	})
	for pause, pieces := range map[time.Duration][]json.RawMessage{0: removed, 2 * time.Second: expiring} {
		virtual(t, 1, Options{}, func(l *lab.Lab[*Table[shelf]]) {
			table := l.Running()[1].App
			for _, piece := range pieces {
				is(l.T, "import", table.asker.way.(*core).Import(l.T.Context(), piece), nil)
				time.Sleep(pause)
			}
			if m, err := table.Get(l.T.Context(), "big"); err != nil || m.Len() > 0 {
				l.T.Errorf("with pauses of %v: %d elements, %v, want none", pause, m.Len(), err)
			}
		})
	}
}

// TestBackupsOverlap: each has a Map as it was at one moment.
func TestBackupsOverlap(t *testing.T) {
	type shelf = Map[int, []byte]
	var pieces []json.RawMessage
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[shelf]]) {
		table, next := l.Running()[1].App, 0
		grow := func() {
			is(l.T, "grow", errorOf(table.Update(l.T.Context(), "big", func(m *shelf, _ *Tx) error {
				m.Set(next, make([]byte, 100<<10))
				return nil
			})), nil)
			next++
		}
		for range 12 {
			grow()
		}
		pieces = export(l.T, func(piece json.RawMessage) *Table[shelf] {
			if len(piece) > 100<<10 && next == 12 {
				grow()
				for from, size := "", 0; size < 100<<10; { // another one gets as far
					other, after, err := table.asker.way.(*core).Export(l.T.Context(), from)
					is(l.T, "the other backup", err, nil)
					from, size = after, len(other)
				}
			}
			return table
		})
	})
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[shelf]]) {
		table := l.Running()[1].App
		for _, piece := range pieces {
			is(l.T, "import", table.asker.way.(*core).Import(l.T.Context(), piece), nil)
		}
		is(l.T, "view", table.View(l.T.Context(), "big", func(m *shelf) error {
			if all := maps.Collect(m.All()); len(all) != 12 || m.Len() != 12 {
				l.T.Errorf("%d elements, and Len is %d, want 12", len(all), m.Len())
			}
			return nil
		}), nil)
	})
}

// TestReplayWakesNoWatcher: after a split the other half may apply a key's old changes again.
func TestReplayWakesNoWatcher(t *testing.T) {
	told := 0
	w := watchers{all: map[string][]watcher{"k": {{since: 7, answer: func([]byte) { told++ }}}}}
	for last, want := range []int{7: 0, 8: 1, 9: 1} {
		if w.tell("k", uint64(last), row{}); told != want {
			t.Errorf("after change %d one who has seen 7 was told %d times, want %d", last, told, want)
		}
	}
}

// deadly counts keys, but for one, which ends its node.
type deadly struct {
	counts
	die func()
}

func (m deadly) Apply(b *Batch) error {
	for _, c := range b.Commands {
		if string(c.Body) == fatal {
			m.die()
			return errors.New("the process has ended")
		}
	}
	return m.counts.Apply(b)
}

// TestRepeatOfWhatIsGivenUp: a call has brought its command to two primaries, and so it is in the log
// twice. To give it up once is enough.
func TestRepeatOfWhatIsGivenUp(t *testing.T) {
	var die func(node int)
	lab.Run(t, 5, false, func(ck *clusterkit.ClusterKit) *Log {
		node := int(ck.GetMyNodeID()[len("node-")] - '0')
		open := func(int) (Machine, error) { return deadly{counts{}, func() { die(node) }}, nil }
		return NewLog(ck, "counts", open, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		var deaths atomic.Int64
		die = func(node int) {
			if l.Running()[node] != nil {
				deaths.Add(1)
				l.Crash(node)
			}
		}
		supervise := func() {
			for range 20 {
				for node := 1; node <= 5; node++ {
					if l.Running()[node] == nil {
						_ = l.Try(node) // or it has died again
					}
				}
				time.Sleep(500 * time.Millisecond)
			}
		}
		time.Sleep(10 * time.Second) // roles are shared
		l.Healthy()
		var caller *lab.Node[*Log]
		for _, n := range l.Running() {
			if p, _ := n.Kit.GetPartition("a"); p.Replica(n.Kit.GetMyNodeID()) == nil {
				caller = n
			}
		}
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		defer cancel()
		is(l.T, "the command", errorOf(caller.App.Do(ctx, "a", []byte(fatal))), ErrUnknown)
		supervise()
		_, err := caller.App.Do(ctx, "a", []byte("a"))
		key := regexp.MustCompile(`data\?key=([^']+)`).FindStringSubmatch(fmt.Sprint(err))
		if key == nil {
			l.T.Fatal("the partition is not out by name")
		}
		is(l.T, "give it up", caller.Kit.SetCustomData(ctx, key[1], nil), nil)
		supervise()
		if got, err := caller.App.Do(ctx, "a", []byte("a")); string(got) != "1" || deaths.Load() != 2 {
			l.T.Errorf("afterwards: %q, %v, with %d deaths, want 1 and 2", got, err, deaths.Load())
		}
	})
}
