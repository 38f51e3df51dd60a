package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// answered remembers until when each value was the last one that a caller knew of.
type answered struct {
	mu sync.Mutex
	at []time.Time // when value i was answered
}

func (a *answered) note() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.at = append(a.at, time.Now())
}

// before returns the newest value that was answered before a time.
func (a *answered) before(t time.Time) (n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for n < len(a.at) && a.at[n].Before(t) {
		n++
	}
	return n
}

// TestNearIsNotOld: whoever is killed, cut off or stopped, no copy on any node, nor one that a
// program outside asks, misses a change that was answered more than the age before.
func TestNearIsNotOld(t *testing.T) {
	virtual(t, 4, Options{}, func(l *lab.Lab[*Table[int]]) {
		c := outsider(l)
		defer c.Close()
		outside, err := Dial[int](c, "table", Options{})
		if err != nil {
			l.T.Fatal(err)
		}
		ctx, cancel := context.WithCancel(l.T.Context())
		var all sync.WaitGroup
		keys := make([]answered, 6)
		for k := range keys {
			all.Go(func() {
				for n := 1; ctx.Err() == nil; n++ {
					if err := outside.Set(ctx, fmt.Sprint(k), n); err == nil {
						keys[k].note()
					} else if ctx.Err() == nil {
						l.T.Error(err)
					}
					time.Sleep(7 * time.Millisecond)
				}
			})
		}
		var mu sync.Mutex
		read, older := 0, 0
		for who := range 5 { // four nodes, and a program outside
			order := rand.New(rand.NewPCG(uint64(who), 0)) //#nosec G404 -- histories are to be repeated
			all.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(3 * time.Millisecond) {
					table := outside
					if n := l.Running()[who]; who > 0 && n == nil {
						continue
					} else if who > 0 {
						table = n.App
					}
					k, age := order.IntN(len(keys)), time.Duration(20+order.IntN(300))*time.Millisecond
					began := time.Now()
					short, cancel := context.WithTimeout(ctx, time.Second)
					got, err := table.GetNear(short, fmt.Sprint(k), age)
					cancel()
					if err != nil {
						continue // see TestCutOff
					}
					if want := keys[k].before(began.Add(-age)); got < want {
						l.T.Errorf("reader %d has %d of key %d, and %d was answered more than %v before",
							who, got, k, want, age)
					}
					mu.Lock()
					if read++; got < keys[k].before(began) {
						older++
					}
					mu.Unlock()
				}
			})
		}
		time.Sleep(2 * time.Second)
		l.Crash(2)
		time.Sleep(2 * time.Second)
		l.Start(2)
		l.Net.Isolate(lab.IP(3))
		time.Sleep(3 * time.Second)
		l.Net.Heal()
		l.Healthy()
		l.Stop(4)
		time.Sleep(time.Second)
		cancel()
		all.Wait()
		l.T.Logf("%d reads, of which %d missed a newer change", read, older)
		if older == 0 {
			l.T.Error("no read was by a copy that follows")
		}
	})
}

// TestCutOff: a copy that nobody tells anything answers as long as it is new enough, and not
// a moment longer.
func TestCutOff(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		ctx := l.T.Context()
		p, err := l.Running()[1].Kit.GetPartition("k")
		if err != nil {
			l.T.Fatal(err)
		}
		away := 1
		if l.Running()[1] == l.Primary(p.Index) {
			away = 2
		}
		table := l.Running()[away].App
		if err := table.Set(ctx, "k", 1); err != nil {
			l.T.Fatal(err)
		}
		for range 2 { // the first call learns how far the copy must go
			if got, err := table.GetNear(ctx, "k", time.Minute); got != 1 || err != nil {
				l.T.Errorf("%d, %v", got, err)
			}
			time.Sleep(time.Second)
		}
		l.Net.Isolate(lab.IP(away))
		within := func(read func(ctx context.Context) (int, error)) (int, error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			return read(ctx)
		}
		near := func(ctx context.Context) (int, error) { return table.GetNear(ctx, "k", time.Minute) }
		if got, err := within(func(ctx context.Context) (int, error) { return table.Get(ctx, "k") }); !errors.Is(err,
			ErrUnavailable) {
			l.T.Errorf("Get on a node that is cut off: %d, %v", got, err)
		}
		if got, err := within(near); got != 1 || err != nil {
			l.T.Errorf("a copy that is new enough says %d, %v", got, err)
		}
		time.Sleep(time.Minute)
		if got, err := within(near); !errors.Is(err, ErrUnavailable) {
			l.T.Errorf("a copy that has heard nothing for a minute says %d, %v", got, err)
		}
		held := table.asker.way.(*core).host.Look(p.Index, time.Second, func(host.State) {})
		if l.Net.Heal(); !held {
			l.T.Error("the node has no copy: nothing was tried")
		}
		l.Healthy()
	})
}

// TestLogNearIsNotOld is the same for a Log. Its copies answer by themselves, programs outside
// as well: most reads need no primary.
func TestLogNearIsNotOld(t *testing.T) {
	const age = 100 * time.Millisecond
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Log {
		return NewLog(ck, "counts", func(int) (Machine, error) { return counts{}, nil }, LogOptions{})
	}, func(l *lab.Lab[*Log]) {
		ctx, cancel := context.WithCancel(l.T.Context())
		var all sync.WaitGroup
		var known answered
		all.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(7 * time.Millisecond) {
				if _, err := l.Running()[1].App.Do(ctx, "k", []byte("k")); err == nil {
					known.note()
				}
			}
		})
		c := outsider(l)
		defer c.Close()
		outside := DialLog(c, "counts")
		read, older := make([]int, 4), make([]int, 4)
		for who := range 4 { // a program outside, and three nodes
			all.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(3 * time.Millisecond) {
					log := outside
					if n := l.Running()[who]; who > 0 && n == nil {
						continue
					} else if who > 0 {
						log = n.App
					}
					began := time.Now()
					short, cancel := context.WithTimeout(ctx, time.Second)
					b, err := log.ReadNear(short, "k", []byte("k"), age)
					cancel()
					if err != nil {
						continue
					}
					got, _ := strconv.Atoi(string(b))
					if want := known.before(began.Add(-age)); got < want {
						l.T.Errorf("reader %d counts %d, and %d was answered more than %v before", who, got, want, age)
					}
					if read[who]++; got < known.before(began) {
						older[who]++
					}
				}
			})
		}
		time.Sleep(2 * time.Second)
		l.Crash(2)
		time.Sleep(2 * time.Second)
		l.Start(2)
		l.Healthy()
		l.Net.Isolate(lab.IP(3))
		time.Sleep(2 * time.Second)
		l.Net.Heal()
		time.Sleep(time.Second)
		cancel()
		all.Wait()
		if slices.Min(read) < 500 || older[0] == 0 || older[3] == 0 {
			l.T.Errorf("%v reads, %v missed something new: too few to say anything", read, older)
		}
	})
}

// TestNearMissesSplit: a node that has not heard of a split takes nothing that is said of one half for the
// age of the other one.
func TestNearMissesSplit(t *testing.T) {
	virtual(t, 3, Options{}, func(l *lab.Lab[*Table[int]]) {
		ctx, leader, late := l.T.Context(), l.Running()[1], l.Running()[2]
		admin := leader.Kit.Admin()
		is(l.T, "pause", admin.Pause(ctx, time.Hour, ""), nil)
		for _, p := range leader.Kit.Snapshot().Partitions {
			_ = admin.MovePartition(ctx, p.ID, "", "node-3") // or it is there
		}
		time.Sleep(time.Second)
		l.Net.SetDelay(time.Millisecond, 0)
		go func() {
			_ = leader.Kit.WaitVersion(ctx, leader.Kit.Snapshot().Version+1)
			l.Net.Cut(lab.IP(1), lab.IP(2))
		}()
		is(l.T, "split", admin.SplitPartitions(ctx, 12), nil)
		keys := make(map[int]string)
		for i := 0; len(keys) < 12; i++ {
			p, _ := leader.Kit.GetPartition(fmt.Sprint(i))
			keys[p.Index] = fmt.Sprint(i)
		}
		is(l.T, "set", leader.App.Set(ctx, keys[6], 1), nil)
		const age = 100 * time.Millisecond
		time.Sleep(2 * age)
		_, err := late.App.GetNear(ctx, keys[0], age)
		is(l.T, "the other half", err, nil)
		n, err := late.App.GetNear(ctx, keys[6], age)
		if known := len(late.Kit.Snapshot().Partitions); n != 1 || err != nil || known != 6 {
			l.T.Errorf("a node that knows of %d partitions reads %d, %v: want 6, and 1", known, n, err)
		}
		l.Net.Heal()
	})
}
