package join

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// newTestJoiner returns a Joiner without an identity.
func newTestJoiner(t *testing.T, o config.Options) *Joiner {
	t.Helper()
	o.HTTPAddr, o.DataDir, o.Logger = "127.0.0.1:0", "unused", slog.New(slog.DiscardHandler)
	c, err := config.New(o)
	if err != nil {
		t.Fatal(err)
	}
	ports := listen.New(c, c.Logger)
	t.Cleanup(ports.Names.Close)
	return New(c, ports, nil, c.Logger)
}

func TestRejoin_IgnoresVersionReportedByJoinAddr(t *testing.T) {
	t.Parallel()
	newer := fmt.Sprintf(`{"cluster_version":%d,%s`, version.Cluster().Max+1, validBody[1:])
	j := newTestJoiner(t, config.Options{
		NodeID: "node-2", JoinAddr: "127.0.0.1:1", Network: cannedNetwork{response: okHeader + newer},
	})
	if _, err := j.join(t.Context(), "127.0.0.1:1"); !errors.Is(err, topology.ErrIncompatibleVersion) {
		t.Errorf("a new node got %v, want ErrIncompatibleVersion", err)
	}
	if _, err := j.rejoin(t.Context(), "c-1"); err != nil {
		t.Errorf("an unauthenticated response stopped a member: %v", err)
	}
}

// TestRejoin_BootstrapsOnlyWithOwnClusterID covers a node that found a cluster, but could not open its ports yet.
func TestRejoin_BootstrapsOnlyWithOwnClusterID(t *testing.T) {
	t.Parallel()
	j := newTestJoiner(t, config.Options{
		NodeID: "a", JoinAddr: "127.0.0.1:1", BootstrapExpect: 3,
		Network: cannedNetwork{response: okHeader + validBody},
	})
	if target, err := j.rejoin(t.Context(), "c-1"); err != nil || !target.Bootstrap {
		t.Errorf("with a stored ID: got %+v, %v, want to complete an interrupted bootstrap", target, err)
	}
	if _, err := j.joinDiscoveredMembers(t.Context()); err != nil {
		t.Fatal(err)
	}
	if target, err := j.rejoin(t.Context(), "c-1"); err != nil || target.Bootstrap {
		t.Errorf("with the ID from a member: got %+v, %v, want no bootstrap", target, err)
	}
}

// TestInitialMembers_AmbiguousResponsePreventsBootstrap checks that a node bootstraps only if its
// peers explicitly report that they belong to no cluster.
func TestInitialMembers_AmbiguousResponsePreventsBootstrap(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, response string
		wantBootstrap  bool
	}{
		{"a proxy", "", false},
		{"a starting member", `{"node_id":"node-2","cluster_id":"c"}`, false},
		{"another service", `{}`, false},
		{"a fresh node", `{"node_id":"node-2","cluster_id":""}`, true},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/join-info" || tc.response == "" {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			_, _ = w.Write([]byte(tc.response))
		}))
		j := newTestJoiner(t, config.Options{
			NodeID:         "node-1",
			InitialMembers: []string{"node-1=127.0.0.1:1", "node-2=" + server.Listener.Addr().String()},
			RaftAddr:       "127.0.0.1:0",
		})
		target, err := j.joinInitialMembers(t.Context(), j.config.BootstrapMembers)
		if tc.wantBootstrap != (err == nil && target.Bootstrap) {
			t.Errorf("%s: bootstrap = %v, err = %v", tc.name, target.Bootstrap, err)
		}
		server.Close()
	}
}

// The node is the first of its InitialMembers, and the other one has no cluster. JoinAddr is the name of a Service that
// has two pods without a cluster, and a third.
func TestInitialMembers_JoinAddrRevealsAClusterButNeedNotRespond(t *testing.T) {
	t.Parallel()
	const hangs, refuses, bootstraps, waits = "hangs", "refuses", "bootstraps", "waits"
	for name, tc := range map[string]struct {
		third, lookup, want string
		within              time.Duration
	}{
		"a member":                  {third: validBody, want: "c-1"},
		"a member without a leader": {third: `{"node_id":"old","cluster_id":"c-1"}`, want: waits},
		"another cluster":           {third: strings.Replace(validBody, "default", "other", 1), want: bootstraps},
		"a new pod":                 {third: freshBody, want: bootstraps},
		"a pod that refuses":        {third: refuses, want: bootstraps},
		"a pod that hangs":          {third: hangs, want: bootstraps, within: joinRequestTimeout},
		"no such name":              {lookup: refuses, want: bootstraps},
		"a lookup that hangs":       {lookup: hangs, want: bootstraps, within: joinRequestTimeout},
	} {
		bubble.Test(t, func(t *testing.T) {
			j := newTestJoiner(t, config.Options{
				NodeID: "a", InitialMembers: []string{"a=127.0.0.1:80", "b=127.0.0.2:80"}, JoinAddr: "nodes:80",
				RaftAddr: "127.0.0.1:0", Config: &topology.Config{ClusterName: "default"},
				AuthToken: "t0ken-t0ken-t0ken",
			})
			j.ports.Network = serviceNetwork{bodies: map[string]string{
				"127.0.0.1:80": freshBody, "127.0.0.2:80": freshBody, "127.0.0.3:80": tc.third, "nodes:80": tc.lookup,
			}}
			began := time.Now()
			target, err := j.joinListedOrRevealedCluster(t.Context())
			got := target.ClusterID
			if err != nil {
				got = waits
			} else if target.Bootstrap {
				got = bootstraps
			}
			if got != tc.want || time.Since(began) > tc.within {
				t.Errorf("%s: got %s (%v) after %v, want %s within %v",
					name, got, err, time.Since(began), tc.want, tc.within)
			}

			defer time.Sleep(time.Minute) // for the dials that hang

			began = time.Now()
			if _, err := j.rejoin(t.Context(), "c-1"); err != nil || time.Since(began) > 0 {
				t.Errorf("%s: a restart got %v after %v, want no wait", name, err, time.Since(began))
			}
		})
	}
}

// serviceNetwork resolves each name to three addresses. bodies has the response of each address, or "hangs" or
// "refuses". The entry of a name has the fault of its lookup, if any.
type serviceNetwork struct {
	config.Network
	bodies map[string]string
}

func (n serviceNetwork) fault(ctx context.Context, addr string) error {
	switch n.bodies[addr] {
	case "hangs":
		<-ctx.Done()
		return ctx.Err()
	case "refuses":
		return errors.New("refused")
	}
	return nil
}

func (n serviceNetwork) LookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	first := netip.MustParseAddr("127.0.0.1")
	return []netip.Addr{first, first.Next(), first.Next().Next()}, n.fault(ctx, host+":80")
}

func (n serviceNetwork) DialContext(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // http.Transport does not cancel its dials.
	defer cancel()
	if err := n.fault(ctx, addr); err != nil {
		return nil, err
	}
	return cannedNetwork{response: okHeader + n.bodies[addr]}.DialContext(ctx, addr)
}

const freshBody = `{"node_id":"b","cluster_id":""}`
const okHeader = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
const validBody = `{"node_id":"node-1","cluster_id":"c-1","gossip_addrs":["10.0.0.1:9"],` +
	`"config":{"cluster_name":"default","partition_count":16,"replication_factor":3},"hash":"xxhash64"}`

// cannedNetwork serves one fixed HTTP response on every connection, and then closes the connection.
type cannedNetwork struct {
	config.Network
	response string
}

func (n cannedNetwork) DialContext(context.Context, string) (net.Conn, error) {
	clientConn, serverConn := net.Pipe()
	go func() {
		defer func() { _ = serverConn.Close() }()
		if _, err := http.ReadRequest(bufio.NewReader(serverConn)); err == nil {
			_, _ = io.WriteString(serverConn, n.response)
		}
	}()
	return clientConn, nil
}

// FuzzJoin sends arbitrary responses to a joining node. The node must obtain a valid cluster ID and
// seed addresses, or return an error of reasonable length.
func FuzzJoin(f *testing.F) {
	f.Add(okHeader + validBody)
	for old, changed := range map[string]string{
		"c-1": "../../c", `"c-1"`: `"` + strings.Repeat("c", 300) + `"`, "16": "-1", "xxhash64": "sha1",
		"default":    strings.Repeat("name", 40),
		"10.0.0.1:9": "nowhere", `["10.0.0.1:9"]`: "null", `"config"`: `"x"`, "node-1": "",
	} {
		f.Add(okHeader + strings.Replace(validBody, old, changed, 1))
	}
	f.Add("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 302 Found\r\nLocation: http://10.0.0.3/\r\nContent-Length: 0\r\n\r\n")
	f.Add("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\n{}")
	f.Add("SSH-2.0-x\r\n")
	f.Fuzz(func(t *testing.T, response string) {
		network := cannedNetwork{response: response}
		j := newTestJoiner(t, config.Options{
			NodeID: "node-1", Network: network,
			AuthToken: "t0ken-t0ken-t0ken",
		})
		target, err := j.join(t.Context(), "127.0.0.1:1")
		switch {
		case err != nil && (len(err.Error()) < 20 || len(err.Error()) > 1000):
			t.Errorf("the error has %d bytes: %.2000s", len(err.Error()), err)
		case err == nil && (!validClusterID(target.ClusterID) || len(target.Seeds) == 0):
			t.Errorf("accepted cluster ID %q with seeds %q", target.ClusterID, target.Seeds)
		}
		fuzz.CheckAllocations(t, len(response), 1000, func() {
			_, _ = j.join(t.Context(), "127.0.0.1:1")
		})
	})
}

// validClusterID reports whether s is safe to use as a file name.
func validClusterID(s string) bool {
	return s != "" && len(s) <= 64 &&
		strings.Trim(s, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-") == ""
}
