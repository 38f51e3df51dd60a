package clustertest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// firstServerPort is the port of the first handler that a node serves.
const firstServerPort = 9080

// machines maps each *clusterkit.ClusterKit to its *machine, until its test ends. It is global because a setup
// function has only the node: it runs before NewCluster has returned the cluster.
var machines sync.Map

// machine is what one run of a node offers to the application.
type machine struct {
	t       testing.TB
	ip      string
	network *processNetwork
	// ports counts the calls of Serve.
	ports   atomic.Int32
	servers sync.WaitGroup
}

// Serve serves a handler on a node until that node stops, and returns the address as host:port. It uses
// [clusterkit.ClusterKit.Serve], as a program does, and accepts HTTP/1.1, WebSockets and HTTP/2. The handler may be
// a *grpc.Server. Reach it with [Cluster.HTTPClient] or [Cluster.Dial]:
//
//	addr := clustertest.Serve(cluster.Node(0), cluster.App(0))
//	response, err := cluster.HTTPClient().Get("http://" + addr + "/visits/home")
//
// The first handler of a node gets port 9080, the second 9081, and so on. If the setup function calls Serve, the
// handler thus returns at the same address after a restart.
//
// Serve calls t.Fatal if the node was killed or the port is in use. It panics if the node is not from this package.
func Serve(node *clusterkit.ClusterKit, handler http.Handler) (addr string) {
	m := machineOf(node)
	m.t.Helper()
	addr = net.JoinHostPort(m.ip, strconv.Itoa(firstServerPort+int(m.ports.Add(1))-1))
	listener, err := m.network.Listen(addr)
	if err != nil {
		m.t.Fatalf("clustertest: serve on %s: %v", addr, err)
	}
	server := &http.Server{Handler: handler, Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	m.servers.Go(func() {
		err := node.Serve(server, listener)
		if !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) { // Kill closes the listener.
			m.t.Errorf("clustertest: serve on %s: %v", addr, err)
		}
	})
	return addr
}

// Network returns the network of a node, so that a setup function can listen on it and dial other nodes. That traffic
// is subject to Kill, Partition, Cut and Delay. Network panics if the node is not from this package.
func Network(node *clusterkit.ClusterKit) clusterkit.Network { return machineOf(node).network }

// HTTPClient returns a new client on the [Network] of a node. Give it to an application that calls other nodes at
// their Node.IP, in place of http.DefaultClient.
func HTTPClient(node *clusterkit.ClusterKit) *http.Client {
	return newHTTPClient(Network(node).DialContext)
}

// Dial connects to a host:port from outside the cluster. It reaches every running node, even during a network
// partition. The cluster closes the connection when the test ends. For gRPC:
//
//	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(cluster.Dial),
//		grpc.WithTransportCredentials(insecure.NewCredentials()))
func (c *Cluster[A]) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return c.network.Host(clientIP).DialContext(ctx, addr)
}

// HTTPClient returns a new client that connects with [Cluster.Dial]. It speaks HTTP/1.1, which WebSockets need.
// Its Transport is an *http.Transport, whose Protocols and TLSClientConfig you may set before the first request.
func (c *Cluster[A]) HTTPClient() *http.Client { return newHTTPClient(c.Dial) }

func newHTTPClient(dial func(context.Context, string) (net.Conn, error)) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
	}}
}

func machineOf(node *clusterkit.ClusterKit) *machine {
	m, ok := machines.Load(node)
	if !ok {
		panic("clustertest: the node is not in a running test cluster: use one from NewCluster or CheckStore")
	}
	return m.(*machine)
}

func (c *Cluster[A]) register(node *clusterkit.ClusterKit, ip string, network *processNetwork) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.registered = append(c.registered, node)
	machines.Store(node, &machine{t: c.t, ip: ip, network: network})
}

// unregister ends the servers of all nodes, including those of a node that never started.
func (c *Cluster[A]) unregister() {
	c.mu.Lock()
	nodes := c.registered
	c.mu.Unlock()
	for _, node := range nodes {
		m := machineOf(node)
		m.network.crash()
		m.servers.Wait()
		machines.Delete(node)
	}
}
