package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/disk"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
	"github.com/skshohagmiah/clusterkit/replica/internal/nodelog"
)

// slow is a tape that waits before it applies commands.
type slow struct {
	tape
	wait func(first byte)
}

func newSlow(wait func(first byte)) *slow {
	return &slow{tape{halfWay: func() error { return nil }}, wait}
}

func (m *slow) Apply(b *Batch) error {
	for _, c := range b.Commands {
		m.wait(c.Body[0])
	}
	return m.tape.Apply(b)
}

func (m *slow) Clone(into Machine) error { into.(*slow).has = slices.Clone(m.has); return nil }

func (m *slow) Keep(func(string) bool) error { return nil }

// stalled is three nodes, of which one applies no commands of the key "k" until goOn is called.
type stalled struct {
	*lab.Lab[*Log]
	partition int
	// The numbers of nodes. Other is a follower that applies.
	primary, stuck, other int
	goOn                  func()
}

// Who is stuck.
const thePrimary, firstFollower, secondFollower = 0, 1, 2

// slowLab runs a test on nodes whose machines call wait for each command.
func slowLab(t *testing.T, wait func(node, partition int, first byte), who int, test func(*testing.T, stalled)) {
	number := func(ck *clusterkit.ClusterKit) int { return int(ck.GetMyNodeID()[5] - '0') }
	lab.Run(t, 3, false, func(ck *clusterkit.ClusterKit) *Log {
		l := NewLog(ck, "tape", func(partition int) (Machine, error) {
			return newSlow(func(first byte) { wait(number(ck), partition, first) }), nil
		}, LogOptions{Splits: true})
		l.host.UseDisk(disk.NewLossy(), nodelog.MinSize)
		return l
	}, func(l *lab.Lab[*Log]) {
		time.Sleep(time.Minute) // roles are shared out
		s := stalled{Lab: l}
		s.partition, _ = l.Running()[1].App.partition("k")
		s.primary = number(l.Primary(s.partition).Kit)
		s.stuck, s.other = (s.primary+who-1)%3+1, (s.primary+who%2)%3+1
		test(l.T, s)
	})
}

func stall(t *testing.T, who int, test func(*testing.T, stalled)) {
	var stuck atomic.Value // a node, and a partition
	var released <-chan struct{}
	slowLab(t, func(node, partition int, _ byte) {
		if stuck.Load() == [2]int{node, partition} {
			<-released
		}
	}, who, func(t *testing.T, s stalled) {
		ctx, goOn := context.WithCancel(t.Context())
		defer goOn()
		released, s.goOn = ctx.Done(), goOn
		stuck.Store([2]int{s.stuck, s.partition})
		test(t, s)
	})
}

// do has a command carried out, by the follower that applies, and returns how long that took.
func (s stalled) do(key, command string) time.Duration {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 10*time.Second)
	defer cancel()
	began := time.Now()
	is(s.T, "a command for "+key, errorOf(s.Running()[s.other].App.Do(ctx, key, []byte(command))), nil)
	return time.Since(began)
}

func (s stalled) inSync(partition int) int {
	return s.Running()[s.other].Kit.Snapshot().Partitions[partition].InSync()
}

// othersGoOn checks that no other partition notices anything.
func (s stalled) othersGoOn() {
	s.T.Helper()
	log := s.Running()[s.other].App
	for i := range 30 {
		key := fmt.Sprint(i)
		p, _ := log.partition(key)
		if p == s.partition {
			continue
		}
		began := time.Now()
		s.do(key, "o")
		is(s.T, "a read", errorOf(log.Read(s.T.Context(), key, nil)), nil)
		if took := time.Since(began); took > 20*time.Millisecond || s.inSync(p) != 3 {
			s.T.Errorf("partition %d took %v, and has %d copies in-sync", p, took, s.inSync(p))
		}
	}
}

// TestSlowApplier: a replica that receives commands and does not apply them gathers no backlog.
// Writers wait, then it leaves the in-sync set, and is back when it has applied what it missed.
func TestSlowApplier(t *testing.T) {
	stall(t, firstFollower, func(t *testing.T, s stalled) {
		s.do("k", "x")
		time.Sleep(50 * time.Millisecond) // it hears that this is to be applied
		s.othersGoOn()
		if took := s.do("k", "y"); took < time.Second || took > 2*time.Second || s.inSync(s.partition) != 2 {
			t.Errorf("a command took %v, and %d copies are in-sync; want a second, and 2", took, s.inSync(s.partition))
		}
		time.Sleep(5 * time.Second)
		if s.othersGoOn(); s.inSync(s.partition) != 2 {
			t.Error("it is in-sync again, and has applied nothing")
		}
		s.goOn()
		s.Healthy()
		if got := copyOf(s.Running()[s.stuck]); string(got) != "xy" {
			t.Errorf("it is in-sync again with %q, want xy", got)
		}
	})
}

// TestSlowApplierHoldsLittle: what it cannot apply fills neither its memory nor the node's log.
func TestSlowApplierHoldsLittle(t *testing.T) {
	stall(t, firstFollower, func(t *testing.T, s stalled) {
		const commands = 2 * nodelog.MinSize >> 19
		for range commands {
			s.do("k", strings.Repeat("x", 1<<19))
			time.Sleep(20 * time.Millisecond)
		}
		s.othersGoOn()
		s.goOn()
		s.Healthy()
		if got := copyOf(s.Running()[s.stuck]); len(got) != commands {
			t.Errorf("it is in-sync again with %d commands, want %d", len(got), commands)
		}
	})
}

// TestFailoverPastSlowApplier: the primary dies while a replica that stands still is in-sync. Whichever
// is promoted, the one that has nothing to do serves soon, with all that was answered.
func TestFailoverPastSlowApplier(t *testing.T) {
	for _, who := range []int{firstFollower, secondFollower} {
		stall(t, who, func(t *testing.T, s stalled) {
			s.do("k", "x")
			time.Sleep(50 * time.Millisecond)
			s.Crash(s.primary)
			if took := s.do("k", "y"); took > 2*time.Second {
				t.Errorf("the next command took %v", took)
			}
			if got := copyOf(s.Running()[s.other]); string(got) != "xy" {
				t.Errorf("the next primary has %q, want xy", got)
			}
		})
	}
}

// TestSlowPrimary: its own partition waits for it, and no other one. No replica applies the command
// before it has: it may be one that ends processes.
func TestSlowPrimary(t *testing.T) {
	stall(t, thePrimary, func(t *testing.T, s stalled) {
		other := s.Running()[s.other]
		var calls sync.WaitGroup
		calls.Go(func() { s.do("k", "x") })
		time.Sleep(50 * time.Millisecond)
		calls.Go(func() {
			if got, err := other.App.Read(t.Context(), "k", nil); string(got) != "x" {
				t.Errorf("a read that has waited: %q, %v", got, err)
			}
		})
		time.Sleep(3 * time.Second)
		if s.othersGoOn(); len(copyOf(other)) > 0 {
			t.Error("a replica has applied the command before its primary")
		}
		s.goOn()
		calls.Wait()
	})
}
