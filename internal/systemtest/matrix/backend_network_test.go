package matrix

import (
	"context"
	"net"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// storeHandshake matches the beginning of a stream of package store, with its kind, its source and its target.
var storeHandshake = regexp.MustCompile(`clusterkit/store/(\w+)/\d+.node-\d+.(node-\d+)`)

// backendNetwork gives the streams of package store the faults and the slow copies that a hookStore has in its code.
type backendNetwork struct {
	clusterkit.Network
	world *world
	node  int
}

func (n backendNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	lifetime, cancel := context.WithCancel(context.Background())
	return &backendConn{Conn: conn, network: n, lifetime: lifetime, cancel: cancel}, nil
}

func (n backendNetwork) storeOf(node int) *recordStore {
	a, _ := n.world.apps.Load(node)
	return a.(recordApp).base()
}

type backendConn struct {
	net.Conn
	network  backendNetwork
	lifetime context.Context
	cancel   context.CancelFunc
	// stream is nil unless package store uses the connection.
	stream atomic.Pointer[storeStream]
	// awaitsCopy is true from the request of a learner until the response.
	awaitsCopy atomic.Bool
}

type storeStream struct {
	target *recordStore
	isCopy bool
}

func (c *backendConn) Write(b []byte) (int, error) {
	stream := c.stream.Load()
	if stream == nil {
		if match := storeHandshake.FindSubmatch(b); match != nil {
			target := c.network.storeOf(nodeNumber(string(match[2])))
			c.stream.Store(&storeStream{target: target, isCopy: string(match[1]) == "copy"})
		}
		return c.Conn.Write(b)
	}
	if c.network.storeOf(c.network.node).cannotDial.Load() {
		return 0, errFirewall
	}
	for began := time.Now(); ; { // The latency may end during the wait.
		remaining := time.Duration(stream.target.latency.Load()) - time.Since(began)
		if remaining <= 0 || !wakeup.Sleep(c.lifetime, min(remaining, pollInterval)) {
			break
		}
	}
	c.awaitsCopy.Store(stream.isCopy)
	return c.Conn.Write(b)
}

// Read delays a copy or a catch-up after the primary has sent it, so the later writes are only among the held changes.
func (c *backendConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.awaitsCopy.Swap(false) && err == nil {
		c.network.world.copies.delay(c.lifetime, settleLimit)
	}
	return n, err
}

func (c *backendConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// NetConn lets a crash link reset the connection.
func (c *backendConn) NetConn() net.Conn { return c.Conn }
