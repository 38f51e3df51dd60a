package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/leasetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func TestMemberFailure_ReleasesLocksAfterTheirContextsEnd(t *testing.T) {
	isolate := func(c testCluster, node int) { c.Partition(node) }
	dropOutput := func(c testCluster, node int) {
		for _, other := range c.Running() {
			c.Cut(node, other)
		}
	}
	for name, fail := range map[string]func(c testCluster, node int){
		"network partition": isolate,
		"one-way partition": dropOutput,
		"stop":              testCluster.stop,
	} {
		// Node 1 is the Raft leader, and node 2 is the lock's primary.
		for node := 1; node <= 3; node++ {
			t.Run(fmt.Sprint(name, "/", node), func(t *testing.T) {
				run(t, 3, func(t *testing.T, c testCluster) {
					name := c.nameOn(2)
					held := c.take(c.on(node), name, longTTL)
					c.enqueue(c.on(node), name, longTTL)
					waiter := c.enqueue(c.on(node%3+1), name, longTTL)
					var fault sync.WaitGroup
					defer fault.Wait()
					fault.Go(func() { fail(c, node) })
					c.succeed(held, waiter, 8*time.Second)
					c.expect(context.Cause(held.Context()), ErrLost)
				})
			})
		}
	}
}

func TestCrash_PassesLockToWaitingClient(t *testing.T) {
	run(t, 3, func(t *testing.T, c testCluster) {
		name := c.nameOn(2)
		remote, _ := c.dial()
		held := c.take(c.on(3), name, longTTL)
		waiter := c.enqueue(remote, name, longTTL)
		c.Kill(3)
		held.cancel(nil) // A simulated crash does not end the node's goroutines.
		c.succeed(held, waiter, 300*time.Millisecond)
	})
}

func TestRejoin_ReleasesOldLocksAndRequeuesWaiters(t *testing.T) {
	run(t, 3, func(t *testing.T, c testCluster) {
		lost := c.take(c.on(3), "lost", longTTL)
		held := c.take(c.on(1), "a", longTTL)
		waiter := c.enqueue(c.on(3), "a", longTTL)
		c.Partition(3)
		_, err := c.on(3).TryLock(context.Background(), "b", longTTL)
		c.expect(err, replica.ErrUnavailable)
		c.Heal()
		c.WaitHealthy()

		c.take(c.on(3), "b")
		c.take(c.on(3), "lost")
		c.expect(lost.Unlock(c.ctx), ErrLost)
		_, err = c.on(1).TryLock(c.ctx, "lost")
		c.expect(err, ErrLocked)
		c.expect(held.Unlock(c.ctx), nil)
		c.succeed(held, waiter, time.Second)
	})
}

// The response to the join is slow, so a holder that counted from its arrival would overlap with the next one.
func TestTTL_EndsContextBeforeLockPassesOn(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, _ := c.dial()
		intercept(remote, func(ctx context.Context, op queue.Op, send sendFunc) (uint64, error) {
			if op == queue.Renew {
				<-ctx.Done()
				return 0, replica.ErrUnknown
			}
			defer time.Sleep(DefaultTTL / 4)
			return send(ctx)
		})
		held := c.take(remote, "a")
		c.succeed(held, c.enqueue(c.on(1), "a", longTTL), DefaultTTL*3/4)
		c.expect(context.Cause(held.Context()), ErrLost)
	})
}

func TestLock_IgnoresGrantThatHasExpiredInFlight(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, _ := c.dial()
		delayOnce := sync.OnceFunc(func() { time.Sleep(2 * MinTTL) })
		intercept(remote, func(ctx context.Context, _ queue.Op, send sendFunc) (uint64, error) {
			defer delayOnce()
			return send(ctx)
		})
		slow := c.enqueue(remote, "a", WithTTL(MinTTL))
		time.Sleep(MinTTL)
		held := c.take(c.on(1), "a")
		time.Sleep(2 * MinTTL)
		c.expect(held.Unlock(c.ctx), nil)
		c.succeed(held, slow, time.Second)
	})
}

func TestTTL_ExpiresDeadWaitersConcurrently(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, connection := c.dial()
		c.take(remote, "unused")
		held := c.take(remote, "a")
		var dead []<-chan lockResult
		for range 5 {
			dead = append(dead, c.enqueue(remote, "a"))
		}
		waiter := c.enqueue(c.on(1), "a", longTTL)
		c.expect(connection.Close(), nil)
		c.expect(context.Cause(held.Context()), client.ErrClosed)
		for _, result := range dead {
			c.expect((<-result).err, client.ErrClosed)
		}
		c.succeed(held, waiter, DefaultTTL)
		c.expectNoRow("unused")
	})
}

func TestOutage_KeepsOrderOfWaiters(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, _ := c.dial()
		held := c.take(remote, "a")
		var waiters []<-chan lockResult
		for range 5 {
			waiters = append(waiters, c.enqueue(remote, "a"))
		}
		c.Kill(1)
		time.Sleep(3 * DefaultTTL)
		c.expect(context.Cause(held.Context()), ErrLost)
		c.Restart(1)
		for _, waiter := range waiters {
			held = c.succeed(held, waiter, 2*DefaultTTL)
			c.expect(held.Unlock(c.ctx), nil)
		}
	})
}

func TestToken_IncreasesThroughFailoverSplitAndRestore(t *testing.T) {
	var (
		name   string
		held   *Held
		backup []*tablebackup.Chunk
	)
	run(t, 3, func(t *testing.T, c testCluster) {
		name = c.nameOn(3)
		held = c.take(c.on(2), name)
		for cursor := ""; cursor != "" || backup == nil; {
			data, next, err := service.Of(c.on(1).node).Export(c.ctx, cursor)
			c.expect(err, nil)
			chunk, err := tablebackup.Parse(data)
			c.expect(err, nil)
			backup = append(backup, chunk)
			cursor = next
		}
		for _, event := range []func(){func() { c.split(12) }, func() { c.Kill(3) }} {
			waiter := c.enqueue(c.on(2), name)
			event()
			time.Sleep(2 * DefaultTTL)
			c.expect(held.Unlock(c.ctx), nil)
			held = c.succeed(held, waiter, time.Second)
		}
		c.expect(held.Unlock(c.ctx), nil)
		c.expectNoRow(name)
		held = c.succeed(held, c.enqueue(c.on(1), name), time.Second)
	})
	run(t, 1, func(t *testing.T, c testCluster) {
		c.restore(backup)
		_, err := c.on(1).queues.Get(c.ctx, name)
		c.expect(err, nil)
		time.Sleep(DefaultTTL)
		if token := c.take(c.on(1), name).Token(); token <= held.Token() {
			t.Errorf("token %d follows token %d", token, held.Token())
		}
	})
}

// restore sends the requests of "clusterkit restore".
func (c testCluster) restore(backup []*tablebackup.Chunk) {
	requests, err := tablebackup.Requests(backup, tablebackup.Options{})
	c.expect(err, nil)
	for _, request := range requests {
		data, err := json.Marshal(request)
		c.expect(errors.Join(err, service.Of(c.on(1).node).Import(c.ctx, data)), nil)
	}
}

func TestLock_HasOneHolderUnderNetworkFaults(t *testing.T) {
	leasetest.Each(t, testLockHasOneHolderUnderNetworkFaults)
}

func testLockHasOneHolderUnderNetworkFaults(t *testing.T, minLease time.Duration) {
	withLease := func(o *clusterkit.Options) { o.Failover.MinLease = minLease }
	runWith(t, 3, withLease, func(t *testing.T, c testCluster) {
		var (
			mu         sync.Mutex
			last       *Held
			handovers  int
			contenders sync.WaitGroup
		)
		record := func(held *Held) {
			mu.Lock()
			defer mu.Unlock()
			if last != nil && (!hasEnded(last) || held.Token() <= last.Token()) {
				t.Errorf("token %d follows token %d (ended: %t)", held.Token(), last.Token(), hasEnded(last))
			}
			last = held
			handovers++
		}
		running, stop := context.WithCancel(c.ctx)
		remote, _ := c.dial()
		tables := []*Table{c.on(1), c.on(2), c.on(3), remote}
		for i := range 8 {
			contenders.Go(func() {
				for running.Err() == nil {
					ctx, cancel := context.WithTimeout(running, time.Duration(i+1)*time.Second)
					if held, err := tables[i%4].Lock(ctx, "a", WithTTL(time.Duration(1+i%3)*MinTTL)); err == nil {
						record(held)
						time.Sleep(time.Duration(1+i*i) * 40 * time.Millisecond)
						_ = held.Unlock(ctx) // It may fail or report a loss.
					}
					cancel()
				}
			})
		}
		for round := range 9 {
			c.Partition(1 + round%3)
			time.Sleep(time.Duration(1+round) * 500 * time.Millisecond)
			c.Heal()
			simnet.Of(c).SetLoss(0.02)
			time.Sleep(8 * time.Second)
		}
		c.Heal()
		stop()
		contenders.Wait()
		if handovers < 20 {
			t.Errorf("got only %d handovers", handovers)
		}
		time.Sleep(2 * queue.TombstoneTTL)
		c.expectNoRow("a")
	})
}
