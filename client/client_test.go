package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/topology"
)

// fakeCluster is a fake HTTP API with a topology that the test controls.
type fakeCluster struct {
	*httptest.Server
	mu               sync.Mutex
	doc              api.Document
	changed          chan struct{}
	fetches          atomic.Int64 // requests for the topology, except long polls
	downloads        atomic.Int64 // responses that contained a topology
	longPolls        atomic.Int64 // accepted long polls
	longPollAttempts atomic.Int64 // accepted and rejected long polls
	lastPolledHost   atomic.Value // the Host header of the last accepted long poll
	token            string       // if not empty, every request must have this token
	rejectLongPolls  bool
}

// startTestCluster is like startFakeCluster, but closes the server when the test finishes.
func startTestCluster(t *testing.T, partitions int, primaries ...string) *fakeCluster {
	t.Helper()
	c := startFakeCluster(partitions, primaries...)
	t.Cleanup(c.Close)
	return c
}

// startFakeCluster serves a fake cluster on one loopback address, which all its nodes share.
func startFakeCluster(partitions int, primaries ...string) *fakeCluster {
	c := newFakeCluster(partitions, primaries...)
	c.Server = httptest.NewServer(c.handler())
	for i := range c.doc.Cluster.Nodes {
		c.doc.Cluster.Nodes[i].IP = c.addr()
	}
	return c
}

// newFakeCluster returns a fake cluster with the nodes a, b and c. It has no server yet.
func newFakeCluster(partitions int, primaries ...string) *fakeCluster {
	c := &fakeCluster{changed: make(chan struct{})}
	c.doc.Cluster.ID, c.doc.Cluster.Version = "c1", 1
	c.doc.HashConfig = api.HashDocument{
		Algorithm: "xxhash64", Encoding: "uint64", Modulo: partitions, Format: "partition-%d",
	}
	for _, id := range []string{"a", "b", "c"} {
		c.doc.Cluster.Nodes = append(c.doc.Cluster.Nodes, api.NodeDocument{
			ID: id, Status: "active", Services: map[string]string{"kv": "kv-" + id},
		})
	}
	c.setPrimaries(primaries...)
	return c
}

func (c *fakeCluster) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/cluster", c.serveTopology)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.token != "" && r.Header.Get("Authorization") != "Bearer "+c.token {
			w.Header().Set("WWW-Authenticate", `Bearer realm="clusterkit"`)
			http.Error(w, "unauthorized", http.StatusUnauthorized)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

func (c *fakeCluster) addr() string { return c.Listener.Addr().String() }

// setPrimaries publishes a new version that assigns the given primaries to the partitions round-robin.
func (c *fakeCluster) setPrimaries(primaries ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.doc.Cluster.Version++
	parts := make(map[string]api.PartitionDocument)
	for i := range c.doc.HashConfig.Modulo {
		id := topology.PartitionID(i)
		p := api.PartitionDocument{
			ID: id, PrimaryNode: primaries[i%len(primaries)], Epoch: c.doc.Cluster.Version, State: "healthy",
		}
		for _, n := range []string{"a", "b", "c"} {
			if n != p.PrimaryNode {
				p.ReplicaNodes = append(p.ReplicaNodes, n)
			}
		}
		parts[id] = p
	}
	c.doc.Cluster.PartitionMap.Partitions = parts
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *fakeCluster) serveTopology(w http.ResponseWriter, r *http.Request) {
	if !r.URL.Query().Has("wait") {
		c.fetches.Add(1)
	} else if !c.awaitChange(w, r) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	tag := fmt.Sprintf(`"%d"`, c.doc.Cluster.Version)
	w.Header().Set("ETag", tag)
	if r.Header.Get("If-None-Match") == tag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	c.downloads.Add(1)
	_ = json.NewEncoder(w).Encode(c.doc)
}

// awaitChange holds a long poll until the version changes or the wait expires. It reports whether the
// caller should send the topology.
func (c *fakeCluster) awaitChange(w http.ResponseWriter, r *http.Request) bool {
	c.longPollAttempts.Add(1)
	if c.rejectLongPolls {
		http.Error(w, "long polls are disabled", http.StatusServiceUnavailable)
		return false
	}
	clientVersion, err := strconv.ParseUint(r.URL.Query().Get("version"), 10, 64)
	wait, waitErr := time.ParseDuration(r.URL.Query().Get("wait"))
	if err != nil || waitErr != nil {
		http.Error(w, "invalid version or wait", http.StatusBadRequest)
		return false
	}
	c.lastPolledHost.Store(r.Host)
	c.longPolls.Add(1)
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	for {
		c.mu.Lock()
		changed, version := c.changed, c.doc.Cluster.Version
		c.mu.Unlock()
		if version > clientVersion {
			return true
		}
		select {
		case <-changed:
		case <-timeout.C:
			return true
		case <-r.Context().Done():
			return false
		}
	}
}

// connect returns a client for the service "kv" that has received its routes.
func connect(t *testing.T, c *fakeCluster, opts ...client.Option) *client.Client {
	t.Helper()
	cl, err := client.New([]string{c.addr()}, append([]client.Option{client.WithService("kv")}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	if _, err := cl.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	return cl
}

func TestNew_ErrorNamesInvalidArgument(t *testing.T) {
	t.Parallel()
	for want, call := range map[string]func() (*client.Client, error){
		"seeds is empty":   func() (*client.Client, error) { return client.New(nil) },
		`seed "10.0.0.1"`:  func() (*client.Client, error) { return client.New([]string{"10.0.0.1"}) },
		`seed "b"`:         func() (*client.Client, error) { return client.New([]string{"", " a:1\r", " b"}) },
		"WithPollInterval": func() (*client.Client, error) { return newWithOption(client.WithPollInterval(-1)) },
		"WithAuthToken":    func() (*client.Client, error) { return newWithOption(client.WithAuthToken("sec\nret")) },
	} {
		if _, err := call(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error that contains %q", err, want)
		}
	}
}

func TestNew_RejectsInvalidSwitch(t *testing.T) {
	t.Setenv("CLUSTERKIT_RAW_TCP", "false")
	if _, err := client.New([]string{"h:1"}); err == nil || !strings.Contains(err.Error(), "CLUSTERKIT_RAW_TCP") {
		t.Errorf("New = %v, want an error that names the variable", err)
	}
}

func newWithOption(o client.Option) (*client.Client, error) { return client.New([]string{"h:1"}, o) }

// The client learns of a change long before the next periodic poll.
func TestLongPoll_DeliversChanges(t *testing.T) {
	t.Parallel()
	c := startTestCluster(t, 2, "a")
	cl := connect(t, c)
	for c.longPolls.Load() == 0 {
		if t.Context().Err() != nil {
			t.Fatal("the client started no long poll")
		}
	}
	c.setPrimaries("b")
	awaitPrimary(t, cl, "b")
}

// awaitPrimary waits until the client routes the key "k" to the given node.
func awaitPrimary(t *testing.T, cl *client.Client, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for cl.Routes().Locate("k").Primary.ID != id {
		if ctx.Err() != nil {
			t.Fatalf("got primary %s, want %s", cl.Routes().Locate("k").Primary.ID, id)
		}
	}
}

func TestPoll_DeliversChangesWhenLongPollsAreRejected(t *testing.T) {
	t.Parallel()
	c := startTestCluster(t, 2, "a")
	c.rejectLongPolls = true
	cl := connect(t, c, client.WithPollInterval(10*time.Millisecond))
	c.setPrimaries("b")
	awaitPrimary(t, cl, "b")
}

func TestClose_CancelsDialStream(t *testing.T) {
	t.Parallel()
	received := make(chan struct{})
	hangingNode := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(received)
		<-r.Context().Done()
	}))
	defer hangingNode.Close()
	c := startTestCluster(t, 1, "a")
	c.doc.Cluster.Nodes[2].IP = hangingNode.Listener.Addr().String()
	cl := connect(t, c, client.WithoutEvents()) // A long poll would reach hangingNode too.
	go func() { <-received; _ = cl.Close() }()
	if _, err := cl.DialStream(t.Context(), "c", "echo"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
}

func TestNew_TakesATokenWithItsFinalLineBreak(t *testing.T) {
	t.Parallel()
	cl, err := newWithOption(client.WithAuthToken("\uFEFFsecret\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	_ = cl.Close()
}
