package lock

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock/internal/queue"
)

// longTTL keeps renewals and expiry out of a test.
var longTTL = WithTTL(time.Hour)

// testCluster runs in virtual time. Its nodes are numbered from 1, and node 1 is the first Raft leader.
type testCluster struct {
	*clustertest.Cluster[*Table]
	T   *testing.T
	ctx context.Context
}

func run(t *testing.T, nodes int, test func(*testing.T, testCluster)) { runWith(t, nodes, nil, test) }

func runWith(t *testing.T, nodes int, adjust func(*clusterkit.Options), test func(*testing.T, testCluster)) {
	declare := func(node *clusterkit.ClusterKit) *Table { return New(node, "locks") }
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 0, declare, func(_ int, options *clusterkit.Options) {
			if adjust != nil {
				adjust(options)
			}
		})
		for i := range nodes {
			cluster.Restart(i + 1)
		}
		cluster.WaitHealthy()
		time.Sleep(15 * time.Second) // The nodes become voters.
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		test(t, testCluster{Cluster: cluster, T: t, ctx: ctx})
	})
}

func (c testCluster) on(node int) *Table { return c.App(node) }

// stop stops a node gracefully, even if that cuts its handover short.
func (c testCluster) stop(node int) {
	if err := c.Stop(node); err != nil && !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		c.T.Error(err)
	}
}

func (c testCluster) split(count int) { c.expect(c.Node(1).Admin().SplitPartitions(c.ctx, count), nil) }

func (c testCluster) dial(options ...client.Option) (*Table, *client.Client) {
	connection := c.Client(options...)
	table, err := Dial(connection, "locks")
	c.expect(err, nil)
	return table, connection
}

func (c testCluster) expect(err, want error) {
	c.T.Helper()
	if !errors.Is(err, want) {
		c.T.Fatalf("got error %v, want %v", err, want)
	}
}

// nameOn returns the name of a lock whose primary is the node.
func (c testCluster) nameOn(node int) string {
	for i := range 1000 {
		name := fmt.Sprint("lock-", i)
		partition, err := c.on(node).queues.Partition(name)
		c.expect(err, nil)
		if c.Node(node).Snapshot().Partitions[partition].Primary == c.Node(node).GetMyNodeID() {
			return name
		}
	}
	c.T.Fatalf("node %d is no primary", node)
	return ""
}

// take acquires a lock that must be free.
func (c testCluster) take(table *Table, name string, options ...Option) *Held {
	c.T.Helper()
	held, err := table.TryLock(c.ctx, name, options...)
	c.expect(err, nil)
	return held
}

type lockResult struct {
	held *Held
	err  error
}

// enqueue starts a Lock, and gives it time to join the queue.
func (c testCluster) enqueue(table *Table, name string, options ...Option) <-chan lockResult {
	result := make(chan lockResult, 1)
	go func() {
		held, err := table.Lock(c.ctx, name, options...)
		result <- lockResult{held, err}
	}()
	time.Sleep(50 * time.Millisecond)
	return result
}

// succeed checks that a waiter acquires the lock in time, after the previous holder and with a higher token.
func (c testCluster) succeed(previous *Held, waiter <-chan lockResult, limit time.Duration) *Held {
	c.T.Helper()
	select {
	case result := <-waiter:
		c.expect(result.err, nil)
		if !hasEnded(previous) {
			c.T.Fatal("two callers hold the lock")
		}
		if result.held.Token() <= previous.Token() {
			c.T.Fatalf("token %d follows token %d", result.held.Token(), previous.Token())
		}
		c.expect(result.held.Context().Err(), nil)
		return result.held
	case <-time.After(limit):
		c.T.Fatalf("the waiter does not have the lock after %v", limit)
		return nil
	}
}

// hasEnded uses Done, because Err would end an overdue context itself.
func hasEnded(held *Held) bool {
	select {
	case <-held.Context().Done():
		return true
	default:
		return false
	}
}

func (c testCluster) expectNoRow(name string) {
	c.T.Helper()
	_, err := c.on(1).queues.Get(c.ctx, name)
	c.expect(err, replica.ErrNotFound)
}

// sendFunc sends an intercepted request.
type sendFunc func(context.Context) (uint64, error)

// intercept passes the requests of an unused table to f.
func intercept(table *Table, f func(context.Context, queue.Op, sendFunc) (uint64, error)) {
	call := table.call
	table.call = func(ctx context.Context, name string, r queue.Request, _ ...replica.WriteOption) (uint64, error) {
		return f(ctx, r.Op, func(ctx context.Context) (uint64, error) { return call(ctx, name, r) })
	}
}
