package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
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

// elsewhere returns a key of another partition than "k" has, with the same primary.
func elsewhere(n *lab.Node[*Log]) string {
	k, _ := n.Kit.GetPartition("k")
	for i := 0; ; i++ {
		if p, _ := n.Kit.GetPartition(fmt.Sprint(i)); p.Index != k.Index && p.Primary == k.Primary {
			return fmt.Sprint(i)
		}
	}
}

// TestSlowSuccessorIsNotTheThird: a primary dies of a command, and so does the one to which its slow
// successor has handed the role. That one has the command committed, and does not try it.
func TestSlowSuccessorIsNotTheThird(t *testing.T) {
	for _, who := range []int{firstFollower, secondFollower} {
		var slowNode, deaths atomic.Int64
		slowLab(t, func(node, _ int, command byte) {
			switch {
			case command == '!':
				deaths.Add(1)
				time.Sleep(20 * time.Second) // it does not return while the test looks
			case slowNode.Load() == int64(node):
				time.Sleep(4 * time.Second)
			default:
				time.Sleep(20 * time.Millisecond)
			}
		}, who, func(t *testing.T, s stalled) {
			slowNode.Store(int64(s.stuck))
			ctx, cancel := context.WithTimeout(t.Context(), 70*time.Millisecond)
			defer cancel()
			log := s.Running()[s.primary].App
			var calls sync.WaitGroup
			for _, command := range []string{"x", "!"} {
				calls.Go(func() { _, _ = log.Do(ctx, "k", []byte(command)) })
				time.Sleep(10 * time.Millisecond)
			}
			calls.Wait()
			s.Crash(s.primary)
			if time.Sleep(6 * time.Second); deaths.Load() > 2 {
				t.Errorf("%d nodes have tried the command", deaths.Load())
			}
			time.Sleep(time.Minute)
		})
	}
}

// TestSlowMachineIsSaved: one that applies without a pause has checkpoints all the same. Else it would
// fill the log that all partitions share.
func TestSlowMachineIsSaved(t *testing.T) {
	slowLab(t, func(_, _ int, command byte) {
		if command == 'x' {
			time.Sleep(1500 * time.Millisecond)
		}
	}, thePrimary, func(t *testing.T, s stalled) {
		n := s.Running()[s.primary]
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for range 4 {
			writers.Go(func() {
				for ctx.Err() == nil {
					_, _ = n.App.Do(ctx, "k", []byte(strings.Repeat("x", 50<<10)))
					time.Sleep(10 * time.Millisecond)
				}
			})
			time.Sleep(400 * time.Millisecond)
		}
		for range 400 {
			if took := s.do(elsewhere(n), "o"); took > 100*time.Millisecond {
				t.Errorf("a command for another partition took %v", took)
			}
			time.Sleep(200 * time.Millisecond)
		}
		stop()
		writers.Wait()
		time.Sleep(time.Minute)
	})
}

// TestSplitPastSlowApplier: its node goes on, and copies what it could not make two of.
func TestSplitPastSlowApplier(t *testing.T) {
	stall(t, firstFollower, func(t *testing.T, s stalled) {
		s.do("k", "x")
		time.Sleep(time.Second)
		is(t, "the split", s.Running()[s.other].Kit.Admin().SplitPartitions(t.Context(), 12), nil)
		time.Sleep(5 * time.Second)
		for i := range 60 {
			if took := s.do(fmt.Sprint(i), "o"); took > 20*time.Millisecond {
				t.Errorf("a command took %v", took)
			}
		}
		s.goOn()
		s.Healthy()
		time.Sleep(time.Second)
		for _, p := range []int{s.partition, s.partition + 6} {
			got, want := tapeOf(s.Running()[s.stuck], p), tapeOf(s.Running()[s.other], p)
			if !slices.Equal(got, want) || !slices.Contains(got, 'x') {
				t.Errorf("partition %d has %q where it was slow, and %q elsewhere", p, got, want)
			}
		}
	})
}

// TestSuspectsDoNotWaitForEachOther: a node is killed while two partitions apply, of which one hangs
// again afterwards.
func TestSuspectsDoNotWaitForEachOther(t *testing.T) {
	var lives, tries atomic.Int64
	d := disk.NewLossy()
	lab.Run(t, 1, false, func(ck *clusterkit.ClusterKit) *Log {
		life := lives.Add(1)
		l := NewLog(ck, "tape", func(int) (Machine, error) {
			return newSlow(func(byte) {
				if life == 1 || tries.Add(1) == 1 {
					time.Sleep(20 * time.Second)
				}
			}), nil
		}, LogOptions{})
		l.host.UseDisk(d, nodelog.MinSize)
		return l
	}, func(l *lab.Lab[*Log]) {
		n := l.Running()[1]
		for _, key := range []string{"k", elsewhere(n)} {
			ctx, cancel := context.WithTimeout(l.T.Context(), time.Second)
			is(l.T, "a command", errorOf(n.App.Do(ctx, key, []byte("x"))), ErrUnknown)
			cancel()
		}
		d = d.Restart(rand.New(rand.NewPCG(1, 1))) //#nosec G404 -- histories are to be repeated
		l.Crash(1)
		time.Sleep(time.Minute)
		l.Start(1)
		if time.Sleep(10 * time.Second); tries.Load() != 2 {
			l.T.Errorf("%d of two partitions have applied", tries.Load())
		}
		time.Sleep(time.Minute)
	})
}
