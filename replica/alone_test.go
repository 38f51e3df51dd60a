package replica

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestLossesAreTold: while nodes are killed whose primaries answer alone, no more commands are
// missing than was said, whatever machines have on disk; and all copies end up the same.
func TestLossesAreTold(t *testing.T) {
	const lag = 20
	var told atomic.Int64
	//#nosec G404 -- histories are to be repeated
	d := &disks{all: make(map[string]map[int]kept), order: rand.New(rand.NewPCG(6, 6))}
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(partition int) (Machine, error) {
			return d.open(ck.GetMyNodeID(), partition), nil
		}, LogOptions{Lag: lag, OnLoss: func(l Loss) {
			if !l.Known {
				told.Add(int64(l.Changes)) //#nosec G115 -- at most lag
			}
		}})
	}, func(l *lab.Lab[*Log]) {
		ctx, stop := context.WithCancel(l.T.Context())
		var clients sync.WaitGroup
		var answered, missing, next atomic.Int64 // next is the node that dies next
		next.Store(2)
		for _, key := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
			clients.Go(func() {
				for last := 0; ctx.Err() == nil; time.Sleep(30 * time.Millisecond) {
					n := l.Running()[int(next.Load())]
					if n == nil {
						continue
					}
					try, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
					count, err := n.App.Do(try, key, []byte(key))
					if cancel(); err == nil {
						now, _ := strconv.Atoi(string(count))
						answered.Add(1)
						missing.Add(int64(max(0, last+1-now)))
						last = now
					}
				}
			})
		}
		for i := range 4 {
			time.Sleep(time.Second)
			victim := int(next.Load())
			node := l.Running()[victim].Kit.GetMyNodeID()
			l.Net.Isolate(lab.IP(victim))
			time.Sleep(200 * time.Millisecond)
			l.Crash(victim)
			next.Store(int64(3 - i%2))
			d.crash(node)
			time.Sleep(time.Second) // what its kernel would still send is too late
			l.Net.Heal()
			l.Start(victim)
			l.Healthy()
		}
		stop()
		clients.Wait()
		if missing.Load() == 0 || missing.Load() > told.Load() || answered.Load() < 300 {
			l.T.Errorf("%d of %d commands are missing, and %d were told of",
				missing.Load(), answered.Load(), told.Load())
		}
		l.T.Logf("%d of %d commands are missing, at most %d were said to be",
			missing.Load(), answered.Load(), told.Load())
		time.Sleep(time.Second)
		for p := range 6 {
			var first counts
			for i, n := range l.Running() {
				d.open(n.Kit.GetMyNodeID(), p).now(func(c content) {
					if first == nil {
						first = c.Counts
					}
					if !maps.Equal(first, c.Counts) {
						l.T.Errorf("partition %d has %v on node %d, and %v on another", p, c.Counts, i, first)
					}
				})
			}
		}
	})
}

// TestPlannedMovesLoseNothing: primaries that answer alone hand over all that they have, and a
// replica that is cut off holds up nobody for long.
func TestPlannedMovesLoseNothing(t *testing.T) {
	const lag = 10
	var cut atomic.Bool
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{
			Lag: lag, Gather: 20 * time.Millisecond, OnLoss: func(l Loss) {
				if !cut.Load() {
					t.Errorf("told of %+v", l)
				}
			},
		})
	}, func(l *lab.Lab[*Log]) {
		one := l.Running()[1]
		p, err := one.Kit.GetPartition("k")
		if err != nil {
			l.T.Fatal(err)
		}
		count := 0
		add := func() {
			time.Sleep(time.Millisecond)
			count++
			if answer, err := one.App.Do(l.T.Context(), "k", []byte("k")); string(answer) != strconv.Itoa(count) ||
				err != nil {
				l.T.Fatalf("command %d is answered by %s, %v", count, answer, err)
			}
		}
		for i := range 6 {
			to, err := fmt.Sprintf("node-%d", 1+i%3), error(nil)
			for n := 0; one.Kit.Snapshot().Partitions[p.Index].Primary != to; n++ {
				if n%100 == 0 {
					err = one.Kit.Admin().MovePartition(l.T.Context(), p.ID, "", to) // or another move is under way
				}
				if add(); n > 10_000 {
					l.T.Fatalf("%s does not lead after %d commands: %v", to, n, err)
				}
			}
		}
		away := 2
		if l.Running()[away] == l.Primary(p.Index) {
			away = 3
		}
		cut.Store(true)
		l.Net.Isolate(lab.IP(away))
		for range 5 * lag {
			add()
		}
		l.Net.Heal()
		l.Healthy()
	})
}

// TestGather: the others follow when there was time for company.
func TestGather(t *testing.T) {
	const gather = 500 * time.Millisecond
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil },
			LogOptions{Lag: 10, Gather: gather})
	}, func(l *lab.Lab[*Log]) {
		p, err := l.Running()[1].Kit.GetPartition("k")
		if err != nil {
			l.T.Fatal(err)
		}
		first := l.Primary(p.Index).App
		alone := func() uint64 { return first.Copies()[p.Index].Alone }
		time.Sleep(5 * gather)
		if _, err := first.Do(l.T.Context(), "k", []byte("k")); err != nil {
			l.T.Fatal(err)
		}
		if time.Sleep(gather / 2); alone() != 1 {
			l.T.Errorf("%d commands are the primary's alone, want 1", alone())
		}
		if time.Sleep(3 * gather); alone() != 0 {
			l.T.Errorf("%d commands are the primary's alone later", alone())
		}
	})
}

// ledBy returns a key whose primary is that node.
func ledBy[A any](l *lab.Lab[A], node int) string {
	kit := l.Running()[node].Kit
	for i := 0; ; i++ {
		if p, err := kit.GetPartition(fmt.Sprint(i)); err == nil && p.Primary == kit.GetMyNodeID() {
			return fmt.Sprint(i)
		}
	}
}

// TestCheckpointOfWhatIsLost: a primary has what it answered alone in a checkpoint, dies, and comes back to
// a successor whose log is shorter.
func TestCheckpointOfWhatIsLost(t *testing.T) {
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{Lag: 10})
	}, func(l *lab.Lab[*Log]) {
		ctx, key := l.T.Context(), ledBy(l, 3)
		time.Sleep(time.Second)
		l.Net.Isolate(lab.IP(3))
		for range 5 {
			if _, err := l.Running()[3].App.Do(ctx, key, []byte(key+strings.Repeat("\x00", 500<<10))); err != nil {
				l.T.Fatal(err)
			}
		}
		time.Sleep(30 * time.Second) // nobody lends it a snapshot
		l.Crash(3)
		l.Net.Heal()
		l.Start(3)
		l.Healthy()
		if count, err := l.Running()[3].App.Do(ctx, key, []byte(key)); string(count) != "1" || err != nil {
			l.T.Errorf("the count is %s, %v, want 1", count, err)
		}
	})
}

// TestLossInPowerCutIsTold: all nodes die at once, and the primary comes back too late.
func TestLossInPowerCutIsTold(t *testing.T) {
	var atMost, known [6]atomic.Uint64
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{
			Lag: 10, OnLoss: func(l Loss) {
				if l.Known {
					known[l.Partition].Add(l.Changes)
				} else {
					atMost[l.Partition].Add(l.Changes)
				}
			},
		})
	}, func(l *lab.Lab[*Log]) {
		ctx, key := l.T.Context(), ledBy(l, 3)
		p, _ := l.Running()[3].App.partition(key)
		time.Sleep(time.Second)
		l.Net.Isolate(lab.IP(3))
		_, err := l.Running()[3].App.Do(ctx, key, []byte(key))
		is(l.T, "alone", err, nil)
		for i := range 3 {
			l.Crash(i + 1)
		}
		l.Start(1)
		l.Start(2)
		count, err := l.Running()[1].App.Read(ctx, key, []byte(key))
		if told := atMost[p].Load(); string(count) != "0" || err != nil || told != 10 {
			l.T.Errorf("the count is %s, %v, and at most %d are said to be lost: want 0, and 10", count, err, told)
		}
		l.Net.Heal()
		l.Start(3)
		if l.Healthy(); known[p].Load() != 1 {
			l.T.Errorf("%d are known to be lost when the primary is back, want 1", known[p].Load())
		}
	})
}
