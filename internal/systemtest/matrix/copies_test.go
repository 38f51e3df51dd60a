package matrix

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// slowCopy outlasts gracePeriod, HealAfter and every other timeout except for CopyTimeout.
	slowCopy = aMinute
	// writePause is the longest delay of one write of a snapshot. A segment takes two writes, and the receiver gives
	// up after 30 s without one.
	writePause = 14 * time.Second
)

// copies makes the copies of a world slow. It is safe for concurrent use.
//
// A minute for each of them would be too expensive, because they mostly run in turn. Instead, no copy ends within
// slowCopy of an action. Whichever copies a node's stop finds unfinished are therefore too slow for it.
type copies struct {
	areSlow    atomic.Bool
	lastAction atomic.Pointer[time.Time]
	// wasSlow means that a copy has lasted until slowCopy after an action.
	wasSlow atomic.Bool
}

// delay blocks one step of a copy, until the limit has passed or ctx is done at the latest. A step takes at least
// pollInterval, so that an event sees the states between two copies.
func (c *copies) delay(ctx context.Context, limit time.Duration) {
	began := time.Now()
	for c.areSlow.Load() && time.Since(began) < limit && wakeup.Sleep(ctx, pollInterval) {
		if time.Since(*c.lastAction.Load()) >= slowCopy {
			c.wasSlow.Store(true)
			return
		}
	}
}

// logged is an app whose new replicas need no snapshot as long as the log has all writes.
type logged interface {
	// fillLog writes more than a third of what the log retains.
	fillLog(ctx context.Context, key string) error
}

// trimLogs makes every new replica need a snapshot.
func (w *world) trimLogs() {
	e := w.load.entryOf(w.anyNode())
	if a, ok := e.app.(logged); ok {
		for range 3 {
			w.must("fill the logs", w.inEachPartition(e, func(key string) error {
				return a.fillLog(w.within(callLimit), key)
			}))
			w.pass(time.Second) // A machine trims its log only when all replicas have saved their states.
		}
	}
}

// slowNetwork delays the snapshots of tables and machines. Each has its own connection, so no call waits behind it.
type slowNetwork struct {
	clusterkit.Network
	copies *copies
}

func (n slowNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	lifetime, cancel := context.WithCancel(context.Background())
	return &slowConn{Conn: conn, copies: n.copies, lifetime: lifetime, cancel: cancel}, nil
}

type slowConn struct {
	net.Conn
	copies     *copies
	isSnapshot atomic.Bool
	lifetime   context.Context
	cancel     context.CancelFunc
}

// Write recognizes a snapshot by the protocol of tables, or by the request of a machine.
func (c *slowConn) Write(b []byte) (int, error) {
	if c.isSnapshot.Load() {
		c.copies.delay(c.lifetime, writePause)
	} else if bytes.Contains(b, []byte("replica/snapshot")) || bytes.Contains(b, []byte(`{"Kind":"snapshot"`)) {
		c.isSnapshot.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *slowConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// NetConn lets a crash link reset the connection.
func (c *slowConn) NetConn() net.Conn { return c.Conn }
