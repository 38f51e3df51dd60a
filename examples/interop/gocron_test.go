package interop

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// elector implements gocron.Elector with a singleton.
type elector struct {
	// term is the context of the latest run on this node, or nil.
	term atomic.Pointer[context.Context]
}

func newElector(ck *clusterkit.ClusterKit) *elector {
	e := new(elector)
	ck.Singleton("cron", func(ctx context.Context, _ clusterkit.FencingToken) error {
		e.term.Store(&ctx)
		<-ctx.Done()
		return nil
	})
	return e
}

func (e *elector) IsLeader(context.Context) error {
	if term := e.term.Load(); term != nil {
		return context.Cause(*term)
	}
	return clusterkit.ErrNotPrimary
}

func TestGocron_ElectorRunsEachTickOnOneNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		runs := make(map[int64][]string) // the nodes that ran the task, by second
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) gocron.Scheduler {
			scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(newElector(ck)))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = scheduler.Shutdown() }) // The scheduler outlives a node that fails.
			_, err = scheduler.NewJob(gocron.CronJob("* * * * * *", true), gocron.NewTask(func() {
				mu.Lock()
				defer mu.Unlock()
				runs[time.Now().Unix()] = append(runs[time.Now().Unix()], ck.GetMyNodeID())
			}))
			if err != nil {
				t.Fatal(err)
			}
			scheduler.Start()
			return scheduler
		})

		stop := func(nodes ...int) { _ = c.Node(nodes[0]).Stop() }
		for _, fail := range []func(...int){c.Partition, c.Kill, stop} {
			owner := ownerOf(t, c, "cron")
			fail(owner)
			time.Sleep(5 * time.Second)
			mu.Lock()
			if nodes := runs[time.Now().Unix()-1]; len(nodes) != 1 || nodes[0] == c.Node(owner).GetMyNodeID() {
				t.Errorf("after the loss of node %d, the task ran on %v", owner, nodes)
			}
			mu.Unlock()
			c.Heal()
			c.Restart(owner)
			c.WaitHealthy()
		}
		mu.Lock()
		defer mu.Unlock()
		for second, nodes := range runs {
			if len(nodes) > 1 {
				t.Errorf("in second %d, the task ran on %v", second, nodes)
			}
		}
	})
}

// An elector decides only whether a task starts. A scheduler inside the singleton also makes a move wait for it.
func TestGocron_SchedulerInsideASingletonFinishesItsTask(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var running atomic.Int32
		started := make(chan string, 100)
		c := clustertest.NewCluster(t, 3, func(*clusterkit.ClusterKit) bool { return true })
		for i := range c.Len() {
			ck := c.Node(i)
			task := gocron.NewTask(func() {
				defer running.Add(-1)
				if running.Add(1) > 1 {
					t.Error("two tasks overlap")
				}
				started <- ck.GetMyNodeID()
				time.Sleep(2 * time.Second)
			})
			ck.Singleton("cron", func(ctx context.Context, _ clusterkit.FencingToken) error {
				scheduler, err := gocron.NewScheduler()
				if err != nil {
					return err
				}
				now := gocron.WithStartAt(gocron.WithStartImmediately())
				if _, err := scheduler.NewJob(gocron.DurationJob(time.Hour), task, now); err != nil {
					return errors.Join(err, scheduler.Shutdown())
				}
				scheduler.Start()
				<-ctx.Done()
				return scheduler.Shutdown()
			})
		}
		first := <-started
		if err := c.Node(ownerOf(t, c, "cron")).Stop(); err != nil {
			t.Error(err)
		}
		if second := <-started; second == first {
			t.Errorf("the task ran twice on %s", first)
		}
	})
}
