package rpc

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const node = "node-2"

// caller is a SharedConns whose peers accept connections and never respond.
type caller struct {
	*SharedConns
	t      *testing.T
	status atomic.Uint32
	dials  atomic.Int64
}

func newCaller(t *testing.T) *caller {
	c := &caller{t: t}
	c.status.Store(uint32(pool.Active))
	group := wakeup.NewTaskGroup(net.ErrClosed)
	t.Cleanup(group.Close)
	c.SharedConns = NewSharedConns(pool.New(pool.Config{
		Lookup: func(string) pool.Listing { return pool.Listing{Status: pool.Status(c.status.Load())} },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			c.dials.Add(1)
			near, far := net.Pipe()
			group.Go(func() { _, _ = io.Copy(io.Discard, far) })
			return near, nil
		},
		Tasks: group,
	}), "data")
	return c
}

func (c *caller) list(status pool.Status) {
	c.status.Store(uint32(status))
	c.peers.Review()
}

func (c *caller) client(key ConnKey) *Client {
	c.t.Helper()
	conn, err := c.Get(key)
	if err != nil {
		c.t.Fatal(err)
	}
	<-conn.Dialed()
	client, err := conn.Client()
	if err != nil {
		c.t.Fatal(err)
	}
	return client
}

func TestSharedConns_SharesAConnectionForEachKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCaller(t)
		own, forClients := ConnKey{NodeID: node}, ConnKey{NodeID: node, ForClients: true}
		first := c.client(own)
		if c.client(own) != first || c.client(forClients) == first || c.dials.Load() != 2 {
			t.Errorf("got %d dials, want one for each key", c.dials.Load())
		}
		c.list(pool.Failed)
		started := time.Now()
		if _, err := first.Call(t.Context(), 0, nil); !errors.Is(err, ErrClosed) || time.Since(started) > 0 {
			t.Errorf("a call to a failed node: got %v after %v", err, time.Since(started))
		}
		c.list(pool.Active)
		if c.client(own) == first {
			t.Error("the set has kept the closed connection")
		}
	})
}

// The connection to a node that stops gracefully stays open for the calls in flight.
func TestSharedConns_GivesNoNewCallToALeavingNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCaller(t)
		key := ConnKey{NodeID: node}
		c.client(key)
		if got := len(c.All()); got != 1 {
			t.Errorf("an active node has %d connections, want 1", got)
		}
		c.list(pool.Departed)
		if _, err := c.Get(key); !errors.Is(err, pool.ErrGone) || len(c.All()) != 0 {
			t.Errorf("a leaving node: got %v and %d connections, want ErrGone and none", err, len(c.All()))
		}
	})
}
