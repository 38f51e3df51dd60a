package host

import (
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// timed is a counter whose changes take time, by a clock of its node's that nothing else moves:
// that of a bubble stands still under a mutex.
type timed struct {
	counter
	each      time.Duration
	clock     *atomic.Int64
	snapshots []uint64 // their sums
}

func (c *timed) Apply(es []replog.Entry) ([]any, error) {
	c.clock.Add(int64(c.each) * int64(len(es)))
	return c.counter.Apply(es)
}

func (c *timed) Snapshot() func(io.Writer) error {
	c.snapshots = append(c.snapshots, c.sum)
	return c.counter.Snapshot()
}

func runTimed(t *testing.T, each time.Duration, test func(l hosts)) {
	disks := map[string]*disk.Lossy{"node-1": disk.NewLossy(), "node-2": disk.NewLossy(), "node-3": disk.NewLossy()}
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Host {
		clock := new(atomic.Int64)
		disks[ck.GetMyNodeID()].Takes = time.Millisecond
		h := New(Config{
			Kit: ck, Name: "counter", Disk: disks[ck.GetMyNodeID()], LogSize: nodelog.MinSize,
			Open: func(int) (State, error) { return &timed{each: each, clock: clock}, nil },
		})
		h.clock = func() time.Duration { return time.Duration(clock.Load()) }
		ck.Attach(h)
		return h
	}, func(l *lab.Lab[*Host]) {
		test(hosts{Lab: l, disks: disks, order: rand.New(rand.NewPCG(7, 7))}) //#nosec G404 -- to be repeated
	})
}

// TestReplayIsShort: of a minute of small, slow changes a node applies ten seconds again at most.
func TestReplayIsShort(t *testing.T) {
	runTimed(t, 100*time.Millisecond, func(l hosts) {
		for i := range 600 {
			l.must(i % 6)
		}
		l.cut(1, 2, 3)
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		l.Healthy()
		for p := range 6 {
			if got := l.must(p); got != 101 {
				l.T.Errorf("the sum of partition %d is %d, want 101", p, got)
			}
		}
		for i, n := range l.Running() {
			if took := n.App.clock(); took > 10*time.Second {
				l.T.Errorf("node %d has applied changes for %v since it started", i, took)
			}
		}
	})
}

// TestSnapshotsAreSpread: the primary takes none, and its file begins anew all the same. No two are
// taken at the same change, but for those that begin the files.
func TestSnapshotsAreSpread(t *testing.T) {
	runTimed(t, 0, func(l hosts) {
		l.bulk = 8000
		time.Sleep(10 * time.Second) // roles are shared
		for range 480 {
			l.must(0)
		}
		var later []uint64
		for _, n := range l.Running() {
			n.App.Look(0, time.Second, func(s State) {
				taken := s.(*timed).snapshots
				if n == l.Primary(0) && len(taken) > 0 {
					l.T.Errorf("the primary has taken snapshots after the changes %v", taken)
				}
				later = append(later, taken...)
			})
			if n.App.part(0).file.Long(2) {
				l.T.Errorf("the file of %s has not begun anew", n.Kit.GetMyNodeID())
			}
		}
		later = slices.DeleteFunc(later, func(sum uint64) bool { return sum < 50 })
		slices.Sort(later)
		if len(later) < 3 || len(slices.Compact(slices.Clone(later))) < len(later) {
			l.T.Errorf("snapshots were taken after the changes %v", later)
		}
		l.cut(1, 2, 3)
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		l.Healthy()
		time.Sleep(time.Second)
		for i, n := range l.Running() {
			n.App.Look(0, time.Second, func(s State) {
				if got := s.(*timed).sum; got != 480 {
					l.T.Errorf("node %d has read %d, want 480", i, got)
				}
			})
		}
	})
}
