package host

import (
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// step is a call of a state's method.
type step struct {
	method, node string
	partition    int
}

// script sees the steps of all states, and may delay them or have them fail.
type script struct {
	mu    sync.Mutex
	steps []step
	do    func(step) error
}

func (s *script) take(one step) error {
	s.mu.Lock()
	s.steps = append(s.steps, one)
	do := s.do
	s.mu.Unlock()
	if do == nil {
		return nil
	}
	return do(one)
}

// play forgets all steps so far, and has do see those to come.
func (s *script) play(do func(step) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps, s.do = nil, do
}

// of returns the steps of a method, in their order.
func (s *script) of(method string) []step {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.steps), func(one step) bool { return one.method != method })
}

// scripted is a counter that follows a script.
type scripted struct {
	counter
	take func(method string) error
}

func (c *scripted) Apply(es []replog.Entry) ([]any, error) {
	if err := c.take("Apply"); err != nil {
		return nil, err
	}
	return c.counter.Apply(es)
}

func (c *scripted) Snapshot() func(io.Writer) error {
	err, write := c.take("Snapshot"), c.counter.Snapshot()
	return func(w io.Writer) error {
		// More than a buffer holds has left before the end.
		return errors.Join(err, c.take("write"), write(w), errorOf(w.Write(make([]byte, 128<<10))), c.take("end"))
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (c *scripted) Restore(r io.Reader) error {
	return errors.Join(c.take("Restore"), c.counter.Restore(r))
}

func (c *scripted) Divide(into State) error { return c.counter.Divide(&into.(*scripted).counter) }

// runScripted runs a test on nodes that keep little of their logs, and replay two partitions at a time.
func runScripted(t *testing.T, nodes int, test func(l hosts, s *script)) {
	s, disks := new(script), make(map[string]*disk.Lossy)
	lab.Run(t, nodes, false, func(ck *clusterkit.ClusterKit) *Host {
		node := ck.GetMyNodeID()
		if disks[node] == nil {
			disks[node] = disk.NewLossy()
			disks[node].Takes = time.Millisecond
		}
		h := New(Config{
			Kit: ck, Name: "counter", Disk: disks[node], LogSize: nodelog.MinSize, Keep: 1 << 10, Blocks: true,
			Splits: true,
			Open: func(partition int) (State, error) {
				return &scripted{take: func(method string) error { return s.take(step{method, node, partition}) }}, nil
			},
		})
		h.reading.free, h.replaying.free = 2, 2
		ck.Attach(h)
		return h
	}, func(l *lab.Lab[*Host]) {
		time.Sleep(10 * time.Second)                                                         // roles are shared
		test(hosts{Lab: l, disks: disks, order: rand.New(rand.NewPCG(7, 7)), bulk: 8000}, s) //#nosec G404 -- repeated
	})
}

// add100 adds enough to a partition for its file to take over, and returns how long the slowest change took.
func (l hosts) add100(p int) (longest time.Duration) {
	for range 100 {
		began := l.Now()
		l.must(p)
		longest = max(longest, l.Now()-began)
		time.Sleep(20 * time.Millisecond)
	}
	return longest
}

// follower returns a node that does not lead a partition.
func (l hosts) follower(p int) int {
	if l.Primary(p) == l.Running()[3] {
		return 2
	}
	return 3
}

// sum returns what a node's copy of a partition has come to.
func (l hosts) sum(node, p int) (sum uint64) {
	l.Running()[node].App.Look(p, time.Second, func(s State) { sum = s.(*scripted).sum })
	return sum
}

// TestCopiesComeFromFollowers: the primary has a replica that is behind brought the snapshot of another
// one, and takes one itself only if that fails.
func TestCopiesComeFromFollowers(t *testing.T) {
	for _, fails := range []bool{false, true} {
		runScripted(t, 3, func(l hosts, s *script) {
			away, primary := l.follower(0), l.Primary(0).Kit.GetMyNodeID()
			l.cut(away)
			l.add100(0)
			s.play(func(one step) error {
				if fails && one.method == "write" && one.node != primary && len(s.of("Restore")) == 0 {
					return errors.New("this follower writes none")
				}
				return nil
			})
			l.Start(away)
			l.Healthy()
			if got := l.sum(away, 0); got != 100 || len(s.of("Restore")) == 0 {
				l.T.Errorf("the node has %d after the copies %v, want 100 by a copy", got, s.of("Restore"))
			}
			if took := slices.Contains(s.of("Snapshot"), step{"Snapshot", primary, 0}); took != fails {
				l.T.Errorf("the follower fails: %v; snapshots: %v; %s leads", fails, s.of("Snapshot"), primary)
			}
		})
	}
}

// TestSlowSnapshotsCostNothing: while followers take seconds to return from Snapshot no change waits, and
// none of them leaves the in-sync set.
func TestSlowSnapshotsCostNothing(t *testing.T) {
	runScripted(t, 3, func(l hosts, s *script) {
		s.play(func(one step) error {
			if one.method == "Snapshot" {
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		l.bulk = 2000 // what a follower takes meanwhile is bounded
		before := l.Running()[1].Kit.Snapshot().Version
		longest := max(l.add100(0), l.add100(0), l.add100(0), l.add100(0))
		if now := l.Running()[1].Kit.Snapshot().Version; longest > 50*time.Millisecond || now != before {
			l.T.Errorf("a change took %v, and the topology went from version %d to %d", longest, before, now)
		}
		primary := step{"Snapshot", l.Primary(0).Kit.GetMyNodeID(), 0}
		if taken := s.of("Snapshot"); len(taken) < 2 || slices.Contains(taken, primary) {
			l.T.Errorf("snapshots: %v; the primary is %s", taken, primary.node)
		}
		s.play(nil)
	})
}

// TestLenderHangs: a primary whose followers never end a snapshot writes its file by itself.
func TestLenderHangs(t *testing.T) {
	runScripted(t, 2, func(l hosts, s *script) {
		primary, mended := l.Primary(0), make(chan struct{})
		defer close(mended)
		s.play(func(one step) error {
			if one.method == "write" && one.node != primary.Kit.GetMyNodeID() {
				<-mended
			}
			return nil
		})
		l.add100(0)
		time.Sleep(stalledFor + time.Second)
		p := primary.App.part(0)
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.filed != p.applied {
			l.T.Errorf("the primary's file ends at entry %d of %d", p.filed, p.applied)
		}
	})
}

// TestSenderHangs: a replica has its copy all the same when the state of the follower that sends it hangs
// half-way, or when that node is not heard any more.
func TestSenderHangs(t *testing.T) {
	for _, silent := range []bool{false, true} {
		runScripted(t, 4, func(l hosts, s *script) {
			primary, mended := l.Primary(0).Kit.GetMyNodeID(), make(chan struct{})
			defer close(mended)
			others := lenders(l.Primary(0).Kit.Snapshot(), 0, primary)
			away, lender := int(others[0][5]-'0'), int(others[1][5]-'0')
			l.cut(away)
			l.add100(0)
			s.play(func(one step) error {
				if one == (step{"end", others[1], 0}) {
					if silent {
						l.Net.Isolate(lab.IP(lender))
					}
					<-mended
				}
				return nil
			})
			l.Start(away)
			if time.Sleep(stalledFor / 2); !silent {
				time.Sleep(stalledFor)
			}
			if got := l.sum(away, 0); got != 100 || !slices.Contains(s.of("end"), step{"end", others[1], 0}) {
				l.T.Errorf("silent: %v: the node has %d after the snapshots %v, want 100", silent, got, s.of("end"))
			}
			l.Net.Heal()
		})
	}
}

// TestSplitWaitsForSnapshot: a slow one is not taken for an Apply that hangs, which costs the copy.
func TestSplitWaitsForSnapshot(t *testing.T) {
	runScripted(t, 3, func(l hosts, s *script) {
		slowly(s, "Snapshot", 3*time.Second)
		l.bulk = 200 << 10
		l.must(1)
		time.Sleep(100 * time.Millisecond)
		if err := l.Running()[1].Kit.Admin().SplitPartitions(l.T.Context(), 12); err != nil {
			l.T.Fatal(err)
		}
		s.play(nil)
		time.Sleep(10 * time.Second)
		l.Healthy()
		for i := range l.Running() {
			if got := l.sum(i, 7); got != 1 || len(s.of("Restore")) > 0 {
				l.T.Errorf("the new half on node %d has %d, want 1 without a copy: %v", i, got, s.of("Restore"))
			}
		}
	})
}
