package systemtest

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/replica"
)

// lan has the host 10.0.0.1 for a node, and any others for its clients.
type lan struct {
	t       *testing.T
	network *simnet.Network
	options clusterkit.Options
}

func newLAN(t *testing.T, security clusterkit.Security) *lan {
	network := simnet.New(1)
	return &lan{t: t, network: network, options: clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "10.0.0.1:8080", DataDir: filepath.Join(t.TempDir(), "data"), Security: security,
		Network: network.Host("10.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	}}
}

// newNode returns a node with a table, and a mounted handler that responds with status 418.
func (l *lan) newNode() *clusterkit.ClusterKit {
	l.t.Helper()
	ck, err := clusterkit.NewClusterKit(l.options)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = ck.Stop() })
	replica.New[string](ck, "kv", replica.Options{})
	ck.Mount(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	return ck
}

// request sends a line such as "GET /cluster" from a host. It returns what has arrived of the body within a second.
func (l *lan) request(from, line, token string) (status int, body string) {
	l.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	scheme := "http"
	if l.options.Security.Secret != "" {
		scheme = "https"
	}
	r, err := http.NewRequestWithContext(l.t.Context(), method, scheme+"://10.0.0.1:8080"+path, nil)
	if err != nil {
		l.t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	client := http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //#nosec G402 -- the client has no authority
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return l.network.Host(from).DialContext(ctx, addr)
		},
	}}
	response, err := client.Do(r)
	if err != nil {
		l.t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body) // GET /events never ends.
	return response.StatusCode, string(text)
}

// endpoints returns the lines of all requests that GET / lists.
func (l *lan) endpoints() (lines []string) {
	l.t.Helper()
	var index struct{ Endpoints []string }
	_, body := l.request("10.0.0.1", "GET /", "")
	if err := json.Unmarshal([]byte(body), &index); err != nil || len(index.Endpoints) < 40 {
		l.t.Fatalf("GET /: got %q and %v, want at least 40 endpoints", body, err)
	}
	for _, line := range index.Endpoints {
		if strings.HasPrefix(line, "/") {
			line = "GET " + line
		}
		lines = append(lines, strings.ReplaceAll(line, "{id}", "node-1"))
	}
	return lines
}

func TestExposure_NodeWithoutCredentialsServesOnlyItsOwnHost(t *testing.T) {
	for _, addr := range []string{":8080", "0.0.0.0:8080", "10.0.0.1:8080"} {
		bubble.Test(t, func(t *testing.T) {
			l := newLAN(t, clusterkit.Security{HTTPNames: []string{"10.0.0.1"}})
			l.options.HTTPAddr = addr
			startTestNode(t, l.newNode())
			for _, line := range append(l.endpoints(), "GET /", "GET /ui/app.js", "POST /kv/color") {
				status, body := l.request("10.0.0.2", line, "")
				if line == "GET /health" || line == "GET /ready" {
					if status != http.StatusOK || strings.Contains(body, "node-1") {
						t.Errorf("%s at %s: got %d %s, want 200 without details", line, addr, status, body)
					}
				} else if status != http.StatusForbidden || !strings.Contains(body, "CLUSTER_SECRET") {
					t.Errorf("%s at %s: got %d %s, want 403 that recommends the secret", line, addr, status, body)
				}
			}
			for line, want := range map[string]int{"GET /cluster": 200, "GET /data": 200, "POST /kv/color": 418} {
				if status, body := l.request("10.0.0.1", line, ""); status != want {
					t.Errorf("%s at %s from the node's host: got %d %s, want %d", line, addr, status, body, want)
				}
			}
		})
	}
}

func TestExposure_NodeOnAnotherHostLearnsWhyItCannotJoin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t, clusterkit.Security{})
		startTestNode(t, l.newNode())
		l.options.NodeID, l.options.JoinAddr, l.options.DataDir = "node-2", "10.0.0.1:8080", t.TempDir()
		l.options.Network, l.options.HTTPAddr = l.network.Host("10.0.0.2"), ":8080"
		joiner := l.newNode()
		if err := joiner.Start(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := joiner.WaitReady(ctx); err == nil || !strings.Contains(err.Error(), "RaftAddr is on loopback") {
			t.Errorf("got %v, want the advice to set RaftAddr", err)
		}
	})
}

func TestExposure_InsecureServesOtherHosts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t, clusterkit.Security{Insecure: true})
		startTestNode(t, l.newNode())
		for line, want := range map[string]int{"GET /cluster": 200, "GET /data": 200, "POST /kv/color": 418} {
			if status, body := l.request("10.0.0.2", line, ""); status != want {
				t.Errorf("%s: got %d %s, want %d", line, status, body, want)
			}
		}
	})
}

func TestExposure_NoPublicEndpointRevealsCustomData(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const canary = "canary"
		l := newLAN(t, clusterkit.Security{Secret: authority.NewSecret(), AuthToken: testAuthToken})
		l.options.Bootstrap = true
		ck := l.newNode()
		startTestNode(t, ck)
		if err := ck.CustomData().Set(t.Context(), canary, []byte(canary)); err != nil {
			t.Fatal(err)
		}
		if status, body := l.request("10.0.0.2", "POST /data?key="+canary+"-2", testAuthToken); status != 200 {
			t.Fatalf("POST /data: got %d %s", status, body)
		}
		encoded := base64.StdEncoding.EncodeToString([]byte(canary))
		for _, line := range append(l.endpoints(), "GET /data?key="+canary) {
			for _, from := range []string{"10.0.0.1", "10.0.0.2"} {
				_, body := l.request(from, line, "")
				if strings.Contains(body, canary) || strings.Contains(body, encoded) {
					t.Errorf("%s from %s reveals the custom data: %s", line, from, body)
				}
			}
		}
		if _, body := l.request("10.0.0.2", "GET /data?key="+canary, testAuthToken); body != canary {
			t.Errorf("with the token: got %q, want %q", body, canary)
		}
		for _, line := range []string{"GET /cluster", "GET /metrics", "GET /status", "GET /ui"} {
			if status, body := l.request("10.0.0.2", line, ""); status != http.StatusOK {
				t.Errorf("%s: got %d %s, want 200", line, status, body)
			}
		}
	})
}

func TestExposure_StartRefusesTokensInPlainHTTP(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t, clusterkit.Security{AuthToken: testAuthToken})
		if err := l.newNode().Start(); !errors.Is(err, clusterkit.ErrInvalid) {
			t.Fatalf("got %v, want ErrInvalid", err)
		}
		if _, err := os.Stat(l.options.DataDir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("DataDir after the refusal: got %v, want none", err)
		}
		l.options.Security.EncryptedNetwork = true
		startTestNode(t, l.newNode())
		for token, want := range map[string]int{"": http.StatusUnauthorized, testAuthToken: http.StatusOK} {
			if status, body := l.request("10.0.0.2", "GET /data", token); status != want {
				t.Errorf("token %q: got %d %s, want %d", token, status, body, want)
			}
		}
	})
}

func TestBootstrap_NameCreatesNoClusterOnANetwork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t, clusterkit.Security{Insecure: true})
		l.options.RaftAddr = "10.0.0.1:9001"
		began := time.Now()
		err := l.newNode().Start()
		for _, fix := range []string{"BOOTSTRAP=true", "INITIAL_MEMBERS", "JOIN_ADDR"} {
			if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), fix) {
				t.Fatalf("got %v, want ErrInvalid that names %s", err, fix)
			}
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the refusal took %v", waited)
		}

		var clusterIDs []string
		for _, bootstrap := range []bool{true, false} {
			l.options.Bootstrap = bootstrap
			ck := l.newNode()
			startTestNode(t, ck)
			clusterIDs = append(clusterIDs, ck.Snapshot().ClusterID)
			if err := ck.Stop(); err != nil {
				t.Fatal(err)
			}
		}
		if clusterIDs[0] != clusterIDs[1] {
			t.Errorf("the restart changed the cluster: %q", clusterIDs)
		}
	})
}

func TestBootstrap_NameCompletesAnInterruptedBootstrap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLAN(t, clusterkit.Security{Insecure: true})
		l.options.RaftAddr = "10.0.0.1:9001"
		identity, err := raftstore.ReadIdentity(l.options.DataDir, "node-1")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(identity.BeginRun(), identity.SetCluster("FIRST", "shop"), identity.Close()); err != nil {
			t.Fatal(err)
		}
		ck := l.newNode()
		startTestNode(t, ck)
		if got := ck.Snapshot().ClusterID; got != "FIRST" {
			t.Errorf("got cluster %q, want FIRST", got)
		}
	})
}
