package replica

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rpc"
)

// scriptedCluster is a cluster whose nodes pass each request to handle.
type scriptedCluster struct {
	current atomic.Pointer[clientRoutes]
	handle  func(node string, request *rpc.Request, conn net.Conn)
}

// assign makes one node the primary of all partitions.
func (c *scriptedCluster) assign(version uint64, node string, partitions int) {
	routes := &clientRoutes{Version: version}
	for range partitions {
		routes.Partitions = append(routes.Partitions, client.Partition{Primary: &client.Node{ID: node}})
	}
	c.current.Store(routes)
}

// scriptedRoutes has all keys in partition 0, and considers all nodes active.
type scriptedRoutes struct{ *clientRoutes }

func (scriptedRoutes) locate(string) int             { return 0 }
func (scriptedRoutes) address(string) (string, bool) { return "", true }

func (c *scriptedCluster) routes() routes  { return scriptedRoutes{c.current.Load()} }
func (c *scriptedCluster) refresh()        {}
func (c *scriptedCluster) diagnose() error { return nil }

func (c *scriptedCluster) waitVersion(context.Context, uint64) error { return errors.New("poll again") }

func (c *scriptedCluster) dial(_ context.Context, node string) (net.Conn, error) {
	near, far := net.Pipe()
	handler := rpc.Handler{Handle: func(request *rpc.Request) { c.handle(node, request, far) }}
	go func() { _ = rpc.Serve(context.Background(), far, handler) }()
	return near, nil
}

// callMethod sends one call of a method, and returns the error of the router.
func (c *scriptedCluster) callMethod(t *testing.T) error {
	r := newRouter(c, client.ErrClosed)
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	request := protocol.Request{Op: protocol.OpMethod, Keys: []protocol.Key{{Table: "t", Name: "k"}}}
	request.Write.Calls = []protocol.Call{r.newCall(ctx, "", 0)}
	return r.sendByKey(ctx, "k", &request, new(protocol.Response))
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
		if !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "not sent to another") ||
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
		"uninterrupted":  {[]period{full, full}, ErrFull},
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
