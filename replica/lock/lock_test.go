package lock

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

func TestLock_ServesWaitersInOrder(t *testing.T) {
	run(t, 3, func(t *testing.T, c testCluster) {
		remote, _ := c.dial()
		tables := []*Table{c.on(1), c.on(2), remote, c.on(3)}
		held := c.take(tables[0], "a", WithTTL(MinTTL))
		var waiters []<-chan lockResult
		for i := range 8 {
			waiters = append(waiters, c.enqueue(tables[i%len(tables)], "a", WithTTL(MinTTL)))
		}
		time.Sleep(3 * MinTTL)
		for _, waiter := range waiters {
			if len(waiter) > 0 {
				t.Fatal("Lock has returned before its turn")
			}
			c.expect(held.Unlock(c.ctx), nil)
			_, err := remote.TryLock(c.ctx, "a")
			c.expect(err, ErrLocked)
			held = c.succeed(held, waiter, 10*time.Millisecond)
		}
		c.expect(held.Unlock(c.ctx), nil)
		c.expectNoRow("a")
		for _, table := range tables {
			if len(table.watchers) > 0 {
				t.Error("a watcher has outlived its waiters")
			}
		}
	})
}

func TestUnlock_HandsOverInOneWrite(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		var calls atomic.Int32
		intercept(c.on(1), func(ctx context.Context, _ queue.Op, send sendFunc) (uint64, error) {
			calls.Add(1)
			return send(ctx)
		})
		held := c.take(c.on(1), "a")
		waiter := c.enqueue(c.on(1), "a")
		calls.Store(0)
		c.expect(held.Unlock(c.ctx), nil)
		c.succeed(held, waiter, time.Second)
		if got := calls.Load(); got != 1 {
			t.Errorf("the handover took %d calls", got)
		}
	})
}

func TestTryLock_AffectsNoOtherHolderOrName(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		c.take(c.on(1), "a/b")
		held := c.take(c.on(1), "a")
		for range 2 {
			_, err := c.on(1).TryLock(c.ctx, "a")
			c.expect(err, ErrLocked)
		}
		c.expect(held.Unlock(c.ctx), nil)
		c.expectNoRow("a")
	})
}

func TestContext_KeepsValuesAndOutlivesTheCall(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		type key struct{}
		ctx, cancel := context.WithCancel(context.WithValue(c.ctx, key{}, "value"))
		held, err := c.on(1).Lock(ctx, "a")
		cancel()
		c.expect(err, nil)
		time.Sleep(2 * DefaultTTL)
		c.expect(held.Context().Err(), nil)
		if got := held.Context().Value(key{}); got != "value" {
			t.Errorf("got value %v", got)
		}

		// After a pause of the process, the time has passed, but no timer has fired yet.
		held.ticket.renewedAt.Store(new(time.Now().Add(-DefaultTTL)))
		c.expect(held.Context().Err(), context.Canceled)
		c.expect(held.Unlock(c.ctx), ErrLost)
		c.expectNoRow("a")
	})
}

// The growing timeout interrupts each step of Lock.
func TestLock_TimeoutLeavesNoTicket(t *testing.T) {
	run(t, 3, func(t *testing.T, c testCluster) {
		name := c.nameOn(1)
		c.take(c.on(1), name)
		for timeout := time.Duration(0); timeout < 5*time.Millisecond; timeout += 100 * time.Microsecond {
			ctx, cancel := context.WithTimeout(c.ctx, timeout)
			_, err := c.on(2).Lock(ctx, name)
			cancel()
			c.expect(err, context.DeadlineExceeded)
			c.expect(err, replica.ErrUnavailable)
			if errors.Is(err, replica.ErrUnknown) {
				t.Errorf("got an unknown outcome: %v", err)
			}
			if state, err := c.on(1).queues.Get(c.ctx, name); len(state.Tickets) != 1 {
				t.Fatalf("after a timeout of %v, the queue is %+v, %v", timeout, state, err)
			}
		}
	})
}

func TestLock_RefusesJoinThatArrivesAfterItsCleanup(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		var delayed sendFunc
		intercept(c.on(1), func(ctx context.Context, op queue.Op, send sendFunc) (uint64, error) {
			if op == queue.Join && delayed == nil {
				delayed = send
				return 0, replica.ErrUnknown
			}
			return send(ctx)
		})
		held, err := c.on(1).Lock(c.ctx, "a")
		c.expect(err, nil)
		c.expect(held.Unlock(c.ctx), nil)
		_, err = delayed(c.ctx)
		c.expect(err, errTicketGone)
		time.Sleep(queue.TombstoneTTL + time.Second)
		c.expectNoRow("a")
	})
}

func TestUnlock_ContinuesAfterFailureAndCanBeRepeated(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, _ := c.dial()
		var failing atomic.Bool
		intercept(remote, func(ctx context.Context, op queue.Op, send sendFunc) (uint64, error) {
			if op == queue.Leave && failing.Load() {
				return 0, replica.ErrUnavailable
			}
			return send(ctx)
		})
		failing.Store(true)
		expiring := c.take(remote, "expiring", WithTTL(MinTTL))
		held := c.take(remote, "a", longTTL)
		c.expect(expiring.Unlock(c.ctx), replica.ErrUnavailable)
		c.expect(held.Unlock(c.ctx), replica.ErrUnavailable)
		time.Sleep(2 * MinTTL)
		c.expectNoRow("expiring")

		failing.Store(false)
		c.succeed(held, c.enqueue(c.on(1), "a"), time.Second)
		c.expect(held.Unlock(c.ctx), nil)
		c.expect(held.Unlock(c.ctx), nil)
		_, err := remote.TryLock(c.ctx, "a")
		c.expect(err, ErrLocked)
	})
}

func TestLock_RefusesInvalidCalls(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		for _, ttl := range []time.Duration{-1, MinTTL - 1, MaxTTL + 1} {
			_, err := c.on(1).Lock(c.ctx, "a", WithTTL(ttl))
			c.expect(err, replica.ErrInvalid)
		}
		_, err := c.on(1).Lock(c.ctx, strings.Repeat("a", replica.MaxKeyBytes+1))
		c.expect(err, replica.ErrTooLarge)
		_, err = New(c.Node(1), "late").Lock(c.ctx, "a")
		c.expect(err, clusterkit.ErrStarted)
		_, err = Dial(c.Client(), "")
		c.expect(err, replica.ErrInvalid)
		undeclared, err := Dial(c.Client(), "undeclared")
		c.expect(err, nil)
		_, err = undeclared.Lock(c.ctx, "a")
		c.expect(err, replica.ErrUnknownTable)

		for id := range uint64(1 + MaxWaiters) {
			_, err = c.on(1).call(c.ctx, "a", queue.Request{Op: queue.Join, ID: id + 1, TTL: time.Hour})
			c.expect(err, nil)
		}
		_, err = c.on(1).Lock(c.ctx, "a")
		c.expect(err, ErrTooManyWaiters)
		c.expect(c.ctx.Err(), nil)
	})
}

func TestDial_AppliesTheRole(t *testing.T) {
	const token = "the-token-of-the-tenant"
	addRole := func(o *clusterkit.Options) {
		o.Security.AuthToken = "the-token-of-the-operator"
		o.Security.Roles = []clusterkit.ClientRole{{Name: "tenant", Tokens: []string{token}, Grants: []clusterkit.Grant{
			{Table: "locks", Prefix: "own/", Write: true}, {Table: "locks", Prefix: "other/"},
		}}}
	}
	runWith(t, 1, addRole, func(t *testing.T, c testCluster) {
		tenant, _ := c.dial(client.WithAuthToken(token), client.WithInsecureToken())
		_, err := tenant.Lock(c.ctx, "other/a")
		c.expect(err, replica.ErrDenied)
		held := c.take(tenant, "own/a")
		waiter := c.enqueue(tenant, "own/a")
		c.expect(held.Unlock(c.ctx), nil)
		c.succeed(held, waiter, time.Second)
	})
}

// The bubble also fails the test if a goroutine remains.
func TestStop_EndsHoldersAndWaiters(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		table := c.on(1)
		held := c.take(table, "a", longTTL)
		waiter := c.enqueue(table, "a", longTTL)
		c.stop(1)
		c.expect(context.Cause(held.Context()), ErrLost)
		c.expect((<-waiter).err, clusterkit.ErrStopped)
		_, err := table.Lock(c.ctx, "b")
		c.expect(err, clusterkit.ErrStopped)
		c.Restart(1)
		// The lock is free one commit after the restart, when the leader has ended the former process as a straggler.
		ctx, cancel := context.WithTimeout(c.ctx, 100*time.Millisecond)
		defer cancel()
		_, err = c.on(1).Lock(ctx, "a")
		c.expect(err, nil)
	})
}

func TestUnlock_ReleasesWithExpiredContext(t *testing.T) {
	run(t, 1, func(t *testing.T, c testCluster) {
		remote, connection := c.dial()
		expired, cancel := context.WithTimeout(c.ctx, 0)
		defer cancel()
		err := c.take(remote, "a").Unlock(expired)
		c.expect(connection.Close(), nil)
		c.expectNoRow("a")
		c.expect(err, nil)
	})
}
