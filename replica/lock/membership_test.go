package lock

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// forEachExit runs a test for both graceful ways to end node 3. The function begin starts the exit.
func forEachExit(t *testing.T, test func(t *testing.T, c testCluster, begin func())) {
	for name, exit := range map[string]func(*clusterkit.ClusterKit, context.Context) error{
		"stop":  func(node *clusterkit.ClusterKit, _ context.Context) error { return node.Stop() },
		"leave": (*clusterkit.ClusterKit).Leave,
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 4, func(t *testing.T, c testCluster) {
				var exiting sync.WaitGroup
				defer exiting.Wait()
				test(t, c, func() {
					exiting.Go(func() {
						if err := exit(c.Node(3), c.ctx); err != nil {
							t.Error(err)
						}
					})
				})
			})
		})
	}
}

func TestExit_WaitsForUnlock(t *testing.T) {
	forEachExit(t, func(t *testing.T, c testCluster, begin func()) {
		held := c.take(c.on(3), "a", longTTL)
		waiter := c.enqueue(c.on(1), "a", longTTL)
		begin()
		<-held.Context().Done()
		time.Sleep(500 * time.Millisecond)
		if len(waiter) > 0 {
			t.Fatal("the lock has passed on while its holder was finishing")
		}
		_, err := c.on(3).TryLock(c.ctx, "b")
		c.expect(err, clusterkit.ErrStopped)
		c.expectNoRow("b")
		c.expect(held.Unlock(c.ctx), ErrLost)
		c.succeed(held, waiter, 10*time.Millisecond)

		time.Sleep(200 * time.Millisecond)
		if !held.ticket.member.HasFailed(c.on(1).node.Topology()) {
			t.Error("the node still waits after the last Unlock")
		}
	})
}

func TestExit_ReleasesLocksWithoutUnlock(t *testing.T) {
	forEachExit(t, func(_ *testing.T, c testCluster, begin func()) {
		c.take(c.on(3), "no waiter", longTTL)
		held := c.take(c.on(3), "a", longTTL)
		c.enqueue(c.on(3), "a", longTTL)
		waiter := c.enqueue(c.on(1), "a", longTTL)
		begin()
		<-held.Context().Done()
		c.succeed(held, waiter, 1500*time.Millisecond)
		c.take(c.on(1), "no waiter")
	})
}

func TestCanceledLeave_AllowsLocksAgain(t *testing.T) {
	run(t, 4, func(_ *testing.T, c testCluster) {
		held := c.take(c.on(3), "a", longTTL)
		left := make(chan error, 1)
		ctx, cancel := context.WithCancel(c.ctx)
		go func() { left <- c.Node(3).Leave(ctx) }()
		<-held.Context().Done()
		cancel()
		<-left
		c.expect(c.Node(1).Admin().Uncordon(c.ctx, "node-3"), nil)
		time.Sleep(2 * time.Second)
		c.take(c.on(3), "b")
	})
}

func TestWipe_ReleasesLocks(t *testing.T) {
	run(t, 3, func(_ *testing.T, c testCluster) {
		c.take(c.on(3), "a", longTTL)
		c.stop(3)
		c.expect(os.RemoveAll(c.DataDir(3)), nil)
		c.Restart(3)
		c.WaitHealthy()
		c.take(c.on(1), "a")
	})
}

func TestRemoveNode_ReleasesLocksOnlyOfNodeThatIsDown(t *testing.T) {
	run(t, 4, func(_ *testing.T, c testCluster) {
		admin := c.Node(1).Admin()
		held := c.take(c.on(3), "a", longTTL)
		c.expect(admin.Drain(c.ctx, "node-3", nil), nil)
		c.expect(admin.RemoveNode(c.ctx, "node-3", true), topology.ErrInvalid)
		c.expect(held.Context().Err(), nil)

		c.stop(3)
		c.expect(admin.RemoveNode(c.ctx, "node-3", true), nil)
		c.take(c.on(1), "a")
	})
}
