package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

const (
	siteToken = "0123456789abcdef"
	// siteEntry is the address that clients are given. It leads to node-1.
	siteEntry  = "127.0.0.1:18080"
	siteClient = "10.0.1.1"
	// loneNode forms another cluster when it starts. It has the ID node-2, and listens on loneAddr.
	loneNode = 2
	loneAddr = "10.0.0.3:8080"
)

// site is a cluster of real nodes in virtual time. Each node has the stream protocol "name" and the HTTP
// service "web", which both respond with its ID.
type site struct {
	t       *testing.T
	network *simnet.Network
	cluster *clustertest.Cluster[any]
	// change, if set, changes the options of the two nodes of the current deployment.
	change func(*clusterkit.Options)
	// loneToken, if set, is the token that loneNode requires, even for reads.
	loneToken string
}

// runSite runs a test in virtual time. It starts no node.
func runSite(t *testing.T, test func(t *testing.T, s *site)) {
	bubble.Test(t, func(t *testing.T) {
		s := &site{t: t}
		s.cluster = clustertest.NewCluster(t, 0, s.setUp, s.configure)
		s.network = simnet.Of(s.cluster)
		test(t, s)
	})
}

// deploy starts a new cluster of two nodes, after it has killed the previous one. change may be nil.
func (s *site) deploy(change func(*clusterkit.Options)) {
	s.t.Helper()
	s.change = change
	s.cluster.Kill(0, 1)
	for i := range 2 {
		s.must(os.RemoveAll(s.cluster.DataDir(i)))
		s.cluster.Restart(i)
		id, ip := s.cluster.Node(i).GetMyNodeID(), fmt.Sprint("10.0.0.", i+1)
		s.serve(ip, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, id) })
	}
	s.cluster.WaitHealthy()
}

func (s *site) configure(i int, o *clusterkit.Options) {
	if i == 0 || i == loneNode {
		o.JoinAddr, o.Bootstrap = "", true
	}
	if i == loneNode {
		o.NodeID = "node-2"
		o.Security.AuthToken, o.Security.AuthReads = s.loneToken, s.loneToken != ""
		return
	}
	o.NodeID = fmt.Sprint("node-", i+1)
	o.Services = map[string]string{"web": fmt.Sprintf("10.0.0.%d:80", i+1)}
	o.Security.AuthToken = siteToken
	if s.change != nil {
		s.change(o)
	}
}

func (s *site) setUp(node *clusterkit.ClusterKit) any {
	listener, err := node.Streams().ListenClients("name")
	s.must(err)
	go func() { // It ends when the node stops.
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = io.WriteString(conn, node.GetMyNodeID())
			_ = conn.Close()
		}
	}()
	return nil
}

// serve runs an HTTP server on port 80 of a host.
func (s *site) serve(ip string, handler http.HandlerFunc) {
	listener, err := s.network.Host(ip).Listen(ip + ":80")
	s.must(err)
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(func() { _ = server.Close() })
}

// connect returns a client on a network where siteEntry leads to node-1. route returns where any other address leads.
func (s *site) connect(route func(addr string) string, options ...client.Option) *client.Client {
	s.t.Helper()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == siteEntry {
			return s.network.Host(siteClient).DialContext(ctx, "10.0.0.1:8080")
		}
		return s.network.Host(siteClient).DialContext(ctx, route(addr))
	}
	c, err := client.New([]string{siteEntry}, append(options, client.WithDialer(dial), client.WithService("web"))...)
	s.must(err)
	s.t.Cleanup(func() { _ = c.Close() })
	_, err = c.Ready(s.t.Context())
	s.must(err)
	return c
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func everythingTo(addr string) func(string) string { return func(string) string { return addr } }

func unchanged(addr string) string { return addr }

// refused is an address without a listener.
const refused = "10.0.9.9:1"

// streamName returns what a node sends on a new stream.
func streamName(ctx context.Context, c *client.Client, node string) (string, error) {
	conn, err := c.DialStream(ctx, node, "name")
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	name, err := io.ReadAll(conn)
	return string(name), err
}

// get sends a request with Client.HTTP, and returns the status and the body.
func get(ctx context.Context, c *client.Client, url string) (int, string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := c.HTTP().Do(req)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}

// wantEverythingWorks checks that streams, the API and the service of each node work at the first attempt.
func wantEverythingWorks(t *testing.T, what string, c *client.Client) {
	t.Helper()
	for _, node := range c.Routes().Nodes {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if name, err := streamName(ctx, c, node.ID); name != node.ID || err != nil {
			t.Errorf("%s: a stream to %s reached %q, %v", what, node.ID, name, err)
		}
		if _, name, err := get(ctx, c, "http://"+node.Addr); name != node.ID || err != nil {
			t.Errorf("%s: a request for the service of %s reached %q, %v", what, node.ID, name, err)
		}
		_, body, err := get(ctx, c, "http://"+node.HTTP+"/identity?node="+node.ID+"&cluster="+c.Routes().ClusterID)
		var identity struct{ Match bool }
		if err != nil || json.Unmarshal([]byte(body), &identity) != nil || !identity.Match {
			t.Errorf("%s: a request for the API of %s returned %q, %v", what, node.ID, body, err)
		}
		cancel()
	}
}

func TestForwarding_NeedsNoConfiguration(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(func(o *clusterkit.Options) { o.Security.AuthReads = o.NodeID == "node-2" })
		s.network.Cut(siteClient, "10.0.8.1")
		var leaks atomic.Int64
		s.serve("10.0.8.2", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/identity" || r.Header.Get("Authorization") != "" {
				leaks.Add(1)
			}
			w.WriteHeader(http.StatusUnauthorized)
		})
		s.serve("10.0.8.3", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		s.serve("10.0.8.4", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "welcome") })
		s.cluster.Restart(loneNode)
		onlyAPI := func(addr string) string {
			if strings.HasSuffix(addr, ":8080") {
				return addr
			}
			return refused
		}

		for what, route := range map[string]func(string) string{
			"refused":                         everythingTo(refused),
			"dropped packets":                 everythingTo("10.0.8.1:80"),
			"a server that asks for a token":  everythingTo("10.0.8.2:80"),
			"a server that hangs":             everythingTo("10.0.8.3:80"),
			"a server that accepts anything":  everythingTo("10.0.8.4:80"),
			"a node of another cluster":       everythingTo(loneAddr),
			"only the ports of the API exist": onlyAPI,
		} {
			c := s.connect(route, client.WithAuthToken(siteToken), client.WithInsecureToken())
			wantEverythingWorks(t, what, c)
			time.Sleep(40 * time.Second) // The client refreshes its routes, and tries direct connections again.
			wantEverythingWorks(t, what+", later", c)
			s.must(c.Close())
		}
		if n := leaks.Load(); n > 0 {
			t.Errorf("the server at an advertised address received %d requests or tokens", n)
		}
	})
}

func TestForwarding_TellsNodesFromOtherJSONServers(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		s.serve("10.0.8.1", func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"error":{"code":"not_found"}}`)
		})
		c := s.connect(everythingTo("10.0.8.1:80"), client.WithAuthToken(siteToken), client.WithInsecureToken())
		wantEverythingWorks(t, "another JSON API", c)
	})
}

func TestForwarding_Modes(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		var tunnels, directDials atomic.Int64
		s.deploy(func(o *clusterkit.Options) {
			o.Security.Authorize = func(r *http.Request) error {
				if r.URL.Path == "/forward" {
					tunnels.Add(1)
				}
				return nil
			}
		})
		wantEverythingWorks(t, "ForwardAuto", s.connect(unchanged))
		never := s.connect(everythingTo(refused), client.WithForwarding(client.ForwardNever))
		if _, err := streamName(t.Context(), never, "node-2"); err == nil {
			t.Error("ForwardNever has reached a node whose address is unreachable")
		}
		if n := tunnels.Load(); n > 0 {
			t.Errorf("the clients have asked for %d tunnels, want none", n)
		}

		counted := func(addr string) string {
			directDials.Add(1)
			return addr
		}
		wantEverythingWorks(t, "ForwardAlways", s.connect(counted, client.WithForwarding(client.ForwardAlways)))
		time.Sleep(2 * time.Minute)
		if n := directDials.Load(); n > 0 {
			t.Errorf("ForwardAlways has dialed %d advertised addresses", n)
		}
	})
}

func TestForwarding_GrantsNoRightsOfTheForwardingNode(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		files := certstest.New(t, "node-1", "node-2")
		ca, cert, key := files.Paths("ops")
		var source atomic.Value
		s.deploy(func(o *clusterkit.Options) {
			o.Security.TLS = files.TLS(o.NodeID, clusterkit.HTTPS)
			if o.NodeID == "node-2" {
				o.Security.Authorize = func(r *http.Request) error {
					source.Store(r.RemoteAddr)
					return errors.New("node-2 accepts no token")
				}
			}
		})
		ctx, unreachable := t.Context(), everythingTo(refused)

		withToken := s.connect(unreachable, client.WithCertificates(ca, "", "", ""), client.WithAuthToken(siteToken))
		if _, err := streamName(ctx, withToken, "node-2"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("with a token that only node-1 accepts: got %v, want ErrDenied", err)
		}
		if addr, _ := source.Load().(string); !strings.HasPrefix(addr, siteClient+":") {
			t.Errorf("Authorize saw the source %q, want the client's address", addr)
		}
		if status, _, err := get(ctx, withToken, "https://10.0.0.2:8080/join-info"); status != http.StatusForbidden {
			t.Errorf("an endpoint for nodes returned %d, %v, want 403", status, err)
		}

		withCert := s.connect(unreachable, client.WithCertificates(ca, cert, key, ""))
		if name, err := streamName(ctx, withCert, "node-2"); name != "node-2" {
			t.Errorf("with a client certificate: got %q, %v, want node-2", name, err)
		}
		anonymous := s.connect(unreachable, client.WithCertificates(ca, "", "", ""))
		if _, _, err := get(ctx, anonymous, "https://10.0.0.2:8080/health"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("without credentials: got %v, want ErrDenied", err)
		}
	})
}

func TestForwarding_AppliesRole(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		const token = "the-token-of-a-role"
		s.deploy(func(o *clusterkit.Options) {
			o.Security.Roles = []clusterkit.ClientRole{
				{Name: "names", Tokens: []string{token}, Streams: []string{"name"}},
			}
		})
		c := s.connect(everythingTo(refused), client.WithAuthToken(token))
		if name, err := streamName(t.Context(), c, "node-2"); name != "node-2" {
			t.Errorf("a stream of the role: got %q, %v, want node-2", name, err)
		}
		if _, err := c.DialStream(t.Context(), "node-2", "replica/requests"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("another stream: got %v, want ErrDenied", err)
		}
		if _, _, err := get(t.Context(), c, "http://10.0.0.2:80"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("a service that is not listed: got %v, want ErrDenied", err)
		}
	})
}

func TestForwarding_ReachesOnlyListedServices(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		files := certstest.New(t, "node-1", "node-2")
		ca, cert, key := files.Paths("ops")
		s.deploy(func(o *clusterkit.Options) {
			o.Security.TLS = files.TLS(o.NodeID, clusterkit.HTTPS)
			if o.NodeID == "node-1" {
				o.Security.ForwardServices = []string{"web"}
			}
		})
		c := s.connect(everythingTo(refused), client.WithCertificates(ca, cert, key, ""))
		if _, name, err := get(t.Context(), c, "http://10.0.0.1:80"); name != "node-1" {
			t.Errorf("a listed service: got %q, %v, want node-1", name, err)
		}
		if _, _, err := get(t.Context(), c, "http://10.0.0.2:80"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("a service that is not listed: got %v, want ErrDenied", err)
		}

		for _, query := range []string{"node=10.0.0.2:80", "service=10.0.0.2:80", "addr=10.0.0.2:80", ""} {
			req, err := http.NewRequest(http.MethodPost, "https://"+siteEntry+"/forward?"+query, nil)
			s.must(err)
			req.Header = http.Header{
				"Connection": {"Upgrade"}, "Upgrade": {"clusterkit-tunnel"}, "Authorization": {"Bearer " + siteToken},
			}
			resp, err := c.HTTP().Do(req)
			s.must(err)
			_ = resp.Body.Close()
			if resp.StatusCode < http.StatusBadRequest {
				t.Errorf("POST /forward?%s returned %d to an operator, want an error", query, resp.StatusCode)
			}
		}
	})
}

// A firewall may admit a client without credentials to one API and to all services.
func TestForwarding_RefusalLeavesServicesReachable(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.connect(func(addr string) string { return strings.Replace(addr, ":8080", ":1", 1) })
		if _, name, err := get(t.Context(), c, "http://10.0.0.2:80"); name != "node-2" {
			t.Errorf("got %q, %v, want node-2", name, err)
		}
	})
}

// The seed is on the client's machine, so the token may use it. It must not go to a remote seed in plain text.
func TestForwarding_ProtectsToken(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		wantEverythingWorks(t, "a local seed", s.connect(everythingTo(refused), client.WithAuthToken(siteToken)))

		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			return s.network.Host(siteClient).DialContext(ctx, addr)
		}
		c, err := client.New([]string{"10.0.0.1:8080"},
			client.WithDialer(dial), client.WithAuthToken(siteToken), client.WithForwarding(client.ForwardAlways))
		s.must(err)
		defer c.Close()
		_, err = streamName(t.Context(), c, "node-2")
		if !errors.Is(err, client.ErrDenied) || !strings.Contains(err.Error(), "WithInsecureToken") {
			t.Errorf("a remote seed: got %v, want ErrDenied with advice", err)
		}
	})
}

func TestTransport_ConnectionTimeoutHasNoEffect(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.connect(unchanged)
		s.network.Isolate(siteClient)
		if _, err := send(t.Context(), c, "POST", "/?key=k", nil); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
		s.network.Heal()
	})
}
