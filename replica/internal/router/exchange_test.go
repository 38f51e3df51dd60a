package router

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// scriptedCluster is a cluster whose nodes pass each request to handle.
type scriptedCluster struct {
	current atomic.Pointer[client.Routes]
	handle  func(node string, request *rpc.Request, conn net.Conn)
}

// assign makes one node the primary of all partitions.
func (c *scriptedCluster) assign(version uint64, node string, partitions int) {
	routes := &client.Routes{Version: version}
	for range partitions {
		routes.Partitions = append(routes.Partitions, client.Partition{Primary: &client.Node{ID: node}})
	}
	c.current.Store(routes)
}

// scriptedRoutes has all keys in partition 0, and considers all nodes active.
type scriptedRoutes struct{ clientRoutes }

func (scriptedRoutes) Locate(string) int             { return 0 }
func (scriptedRoutes) Address(string) (string, bool) { return "", true }

func (c *scriptedCluster) Routes() Routes  { return scriptedRoutes{clientRoutes{c.current.Load()}} }
func (c *scriptedCluster) Err() error      { return nil }
func (c *scriptedCluster) Refresh()        {}
func (c *scriptedCluster) Diagnose() error { return nil }

func (c *scriptedCluster) WaitVersion(context.Context, uint64) error { return errors.New("poll again") }

func (c *scriptedCluster) dial(_ context.Context, node, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	handler := rpc.Handler{Handle: func(request *rpc.Request) { c.handle(node, request, far) }}
	go func() { _ = rpc.Serve(context.Background(), far, handler) }()
	return near, nil
}

// newRouter returns a router with a pool. The test closes it.
func (c *scriptedCluster) newRouter(t *testing.T) *Router { return c.newRouterFor(t, c) }

// newRouterFor is like newRouter for a view that locates keys in another way.
func (c *scriptedCluster) newRouterFor(t *testing.T, view Cluster) *Router {
	group := wakeup.NewTaskGroup(client.ErrClosed)
	t.Cleanup(group.Close)
	transport := newPoolTransport(c, newClientPool(c, c.dial, group), group)
	return New(Config{Cluster: view, Transport: transport, Tasks: group})
}

// callMethod sends one call of a method, and returns the error of the router.
func (c *scriptedCluster) callMethod(t *testing.T) error {
	r := c.newRouter(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	request := protocol.Request{Op: protocol.OpMethod, Keys: []protocol.Key{{Table: "t", Name: "k"}}}
	request.Write.Calls = []protocol.Call{r.NewCall(ctx, "", 0)}
	return r.SendByKey(ctx, "k", &request, new(protocol.Response))
}

func TestRouter_RemembersSilentNodesAcrossSplits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := new(scriptedCluster)
		c.assign(1, "a", 1)
		var crashes atomic.Uint64
		c.handle = func(node string, _ *rpc.Request, conn net.Conn) {
			n := crashes.Add(1)
			c.assign(1+n, node+"a", 1<<min(n, 4))
			_ = conn.Close()
		}
		err := c.callMethod(t)
		if !errors.Is(err, tableerr.ErrUnknown) || !strings.Contains(err.Error(), "not sent to another") ||
			crashes.Load() != maxSilentNodes {
			t.Errorf("got %v after %d crashes", err, crashes.Load())
		}
	})
}

func TestRouter_RetriesEachPeriodOfRefusals(t *testing.T) {
	type period struct {
		status protocol.Status
		epoch  uint64
	}
	full := period{protocol.StatusFull, 1}
	for name, test := range map[string]struct {
		periods []period
		want    error
	}{
		"uninterrupted":  {[]period{full, full}, tableerr.ErrFull},
		"another status": {[]period{full, {protocol.StatusNoLease, 1}, full}, nil},
		"new primary":    {[]period{full, {protocol.StatusTooFewReplicas, 2}}, nil},
	} {
		bubble.Test(t, func(t *testing.T) {
			c := new(scriptedCluster)
			c.assign(1, "a", 1)
			started := time.Now()
			c.handle = func(_ string, request *rpc.Request, _ net.Conn) {
				var response protocol.Response
				if i := int(time.Since(started) / (refusalRetryTime * 3 / 4)); i < len(test.periods) {
					response = protocol.Response{Status: test.periods[i].status, Epoch: test.periods[i].epoch}
				}
				request.Respond(response.AppendTo(nil))
			}
			if err := c.callMethod(t); !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", name, err, test.want)
			}
		})
	}
}

// dialingHost is a node that can only dial.
type dialingHost struct {
	attach.Host
	peers *pool.Pool
}

func (dialingHost) ID() string { return "local" }

func (h dialingHost) Peers() *pool.Pool { return h.peers }

// The primary limits each connection, so clients could otherwise use up the share of the node.
func TestNodeConfig_GivesClientsTheirOwnConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := new(scriptedCluster)
		c.assign(1, "a", 1)
		group := wakeup.NewTaskGroup(client.ErrClosed)
		defer group.Close()
		transport := NodeConfig(dialingHost{peers: newClientPool(c, c.dial, group)}).Transport.(*poolTransport)

		own, ownErr := transport.connect(t.Context(), "a")
		forClients, err := transport.connect(policy.MarkForClient(t.Context()), "a")
		if err := errors.Join(ownErr, err); err != nil || own == forClients {
			t.Errorf("got the connections %p and %p, %v; want two", own, forClients, err)
		}
	})
}

func TestScan_CutsPagesToItsShareOfMemory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const valueBytes = 1000
		keys := []string{"a", "b", "c", "d", "e"}
		var response protocol.Response
		for _, key := range keys {
			record := protocol.Record{Name: key, Exists: true, Value: make([]byte, valueBytes)}
			response.Records = append(response.Records, record)
		}
		c := new(scriptedCluster)
		c.assign(1, "a", 1)
		c.handle = func(_ string, request *rpc.Request, _ net.Conn) { request.Respond(response.AppendTo(nil)) }
		for _, test := range []struct {
			share   int
			awaited bool
			want    int
		}{{4 * valueBytes, false, 3}, {valueBytes / 2, false, 0}, {valueBytes / 2, true, 1}} {
			s := scanner{router: c.newRouter(t), timeout: time.Second, share: test.share}
			page := s.fetch(t.Context(), Shard{Count: 1}, protocol.Range{Table: "t", Start: keys[0]}, test.awaited)
			if len(page.records) != test.want || !page.more || page.start != keys[test.want] {
				t.Errorf("%+v: got %d records, and the next page starts at %q", test, len(page.records), page.start)
			}
		}
	})
}

func TestScan_ContinuesACutPageInReverse(t *testing.T) {
	response := protocol.Response{Records: []protocol.Record{{Name: "c"}, {Name: "b"}, {Name: "a"}}}
	for _, test := range []struct {
		start     string
		share     int
		want      int
		wantStart string
	}{
		{"", 0, 0, "c\x00"},
		{"d", 0, 0, "c\x00"},
		{"c\x00", 0, 1, "b\x00"}, // The caller waits for "c", so the page has it despite its size.
		{"", 2 * response.Records[0].Size(), 2, "a\x00"},
	} {
		s := scanner{share: test.share}
		page := s.cutPage(&response, &protocol.Range{Start: test.start, Reverse: true}, true)
		if len(page.records) != test.want || !page.more || page.start != test.wantStart {
			t.Errorf("%+v: got %d records, and the next page starts at %q", test, len(page.records), page.start)
		}
	}
}

func TestRefusedWrites_AreRetriedForTheDocumentedTime(t *testing.T) {
	for _, test := range []struct {
		status   protocol.Status
		want     error
		duration time.Duration
	}{
		{protocol.StatusFull, tableerr.ErrFull, 2 * time.Second},
		{protocol.StatusTooFewReplicas, tableerr.ErrTooFewReplicas, 2 * time.Second},
		{protocol.StatusOverloaded, tableerr.ErrOverloaded, time.Minute}, // the deadline of callMethod
		{protocol.StatusForgotten, tableerr.ErrUnknown, 0},
	} {
		bubble.Test(t, func(t *testing.T) {
			c := new(scriptedCluster)
			c.assign(1, "a", 1)
			c.handle = func(_ string, request *rpc.Request, _ net.Conn) {
				response := protocol.Response{Status: test.status, Epoch: 1}
				request.Respond(response.AppendTo(nil))
			}
			started := time.Now()
			err := c.callMethod(t)
			took := time.Since(started)
			hasOneOutcome := errors.Is(err, tableerr.ErrUnavailable) != errors.Is(err, tableerr.ErrUnknown)
			if !errors.Is(err, test.want) || !hasOneOutcome {
				t.Errorf("got the error %v, want %v and one outcome", err, test.want)
			}
			if took < test.duration || took > test.duration+500*time.Millisecond {
				t.Errorf("got %v after %v, want it after %v", test.want, took, test.duration)
			}
		})
	}
}
