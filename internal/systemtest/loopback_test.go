package systemtest

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/topology"
)

const loopbackServerAddr = "127.0.0.1:9080"

// hostWithLoopback is a simulated host that can also listen on loopbackServerAddr.
type hostWithLoopback struct{ *simnet.Host }

func (h hostWithLoopback) Listen(addr string) (net.Listener, error) {
	if addr != loopbackServerAddr {
		return h.Host.Listen(addr)
	}
	listener, err := h.Host.Listen(":9080")
	return loopbackListener{listener}, err
}

type loopbackListener struct{ net.Listener }

func (loopbackListener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(loopbackServerAddr))
}

// virtualClock measures leases in the time of the bubble.
type virtualClock struct{ started time.Time }

func (c virtualClock) Now() time.Duration { return time.Since(c.started) }

// newNodeOnNetwork returns the node with a number, which has not started. The first one creates the cluster.
func newNodeOnNetwork(t *testing.T, network *simnet.Network, number int) *clusterkit.ClusterKit {
	t.Helper()
	ip := fmt.Sprint("10.0.0.", number)
	options := clusterkit.Options{
		NodeID: fmt.Sprint("node-", number), HTTPAddr: ip + ":8080", RaftAddr: ip + ":9001", DataDir: t.TempDir(),
		Bootstrap: number == 1, Security: clusterkit.Security{Insecure: true},
		Network: hostWithLoopback{network.Host(ip)}, Logger: slog.New(slog.DiscardHandler),
		Clock: virtualClock{time.Now()}, Config: &clusterkit.Config{ReplicationFactor: 1},
	}
	if number > 1 {
		options.JoinAddr = "10.0.0.1:8080"
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck
}

// awaitLoopbackWarnings waits until a node is ready and healthy, and warns of exactly these nodes.
func awaitLoopbackWarnings(t *testing.T, ck *clusterkit.ClusterKit, want ...string) {
	t.Helper()
	if err := ck.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		health := ck.Health()
		var got []string
		for _, p := range health.Find(topology.ProblemLoopbackServer) {
			got = append(got, p.Subject.Node)
		}
		if health.Status == topology.Healthy && slices.Equal(got, want) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s has the health %v, want warnings of %v", ck.GetMyNodeID(), health, want)
		}
	}
}

func TestRun_EveryNodeWarnsOfAServerOnLoopback(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // A probe of memberlist may outlive its node.
		network := simnet.New(1)
		var nodes []*clusterkit.ClusterKit
		for i, addr := range []string{":9080", loopbackServerAddr, ":9080"} {
			nodes = append(nodes, newNodeOnNetwork(t, network, i+1))
			p := startProgram(nodes[i], &http.Server{Addr: addr, Handler: http.NotFoundHandler()})
			defer p.wantExit(t, nil)
			defer p.signal()
		}
		for _, ck := range nodes {
			awaitLoopbackWarnings(t, ck, "node-2")
		}
	})
}

func TestRun_WarnsOfAServerOnLoopbackAfterStart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck := newNodeOnNetwork(t, simnet.New(1), 1)
		if err := ck.Start(); err != nil {
			t.Fatal(err)
		}
		awaitLoopbackWarnings(t, ck)

		p := startProgram(ck, &http.Server{Addr: loopbackServerAddr, Handler: http.NotFoundHandler()})
		defer p.wantExit(t, nil)
		defer p.signal()
		awaitLoopbackWarnings(t, ck, "node-1")
	})
}
