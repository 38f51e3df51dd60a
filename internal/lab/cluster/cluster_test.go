package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/topology"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestProcess_PauseReturnsWhenStopped(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shows the state of a process in /proc")
	}
	p := &Process{Args: []string{"sleep", "60"}, Log: filepath.Join(t.TempDir(), "log")}
	must(t, p.Start())
	defer func() { must(t, p.Kill()) }()
	if p.Start() == nil {
		t.Error("a running process was started again")
	}
	must(t, p.Pause())
	statuses, err := p.ThreadFiles("status")
	must(t, err)
	if !strings.Contains(statuses[0], "State:\tT") {
		t.Errorf("the process is not stopped:\n%s", statuses[0])
	}
	must(t, p.Resume())
}

func TestProcess_RestartsAfterExit(t *testing.T) {
	p := &Process{Args: []string{"sh", "-c", "echo $WORD"}, Log: filepath.Join(t.TempDir(), "log")}
	for _, word := range []string{"one", "two"} {
		p.Setenv("WORD", word)
		must(t, p.Start())
		must(t, p.WaitExit(t.Context()))
	}
	if got := p.Output(); got != "one\ntwo\n" {
		t.Errorf("output %q", got)
	}
	if err := p.Stop(); !errors.Is(err, ErrNotRunning) {
		t.Errorf("Stop returned %v, want ErrNotRunning", err)
	}
}

func TestNode_SendsToken(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(r.Header.Get("Authorization")))
	}))
	defer server.Close()
	for token, want := range map[string]string{"": "Bearer operator", "secret": "Bearer secret"} {
		c, err := New(t.Context(), "", Spec{Dir: t.TempDir(), Nodes: 1, Env: map[string]string{"AUTH_TOKEN": token}})
		must(t, err)
		n := c.Nodes()[0]
		n.Ports[HTTP] = server.Listener.Addr().(*net.TCPAddr).Port
		must(t, os.Mkdir(n.DataPath(), 0o700))
		must(t, os.WriteFile(n.DataPath("operator-token"), []byte("operator\n"), 0o600))
		var got []byte
		must(t, n.Do(t.Context(), http.MethodPost, HTTP, "/", nil, &got))
		if string(got) != want {
			t.Errorf("sent %q, want %q", got, want)
		}
		c.Close()
	}
}

// A node that is not running does not listen. If another cluster received its ports, that cluster
// would acknowledge the writes that clients still send to the node.
func TestNewNode_ReservesPortsUntilClose(t *testing.T) {
	start := portsTried.Load()
	newNode := func() *Node {
		portsTried.Store(start) // as in another program whose search reaches the same ports
		n, err := NewNode(Spec{Dir: t.TempDir()}, 1)
		must(t, err)
		t.Cleanup(n.Close)
		return n
	}
	stopped := newNode()
	other := newNode()
	for _, port := range stopped.Ports {
		if slices.Contains(other.Ports, port) {
			t.Errorf("two nodes have port %d", port)
		}
	}

	reservations := slices.Clone(stopped.reservations)
	stopped.Close()
	for _, reservation := range reservations {
		if err := reservation.Close(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("a reservation was still open after Close: %v", err)
		}
	}
}

func TestPoll_ReportsLastError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := Poll(ctx, "nothing", func() error { return ErrNotRunning })
	if !errors.Is(err, ErrNotRunning) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestViews_Predicates(t *testing.T) {
	a, b := &Node{ID: "a"}, &Node{ID: "b"}
	doc := func(version uint64, primaries ...string) *api.Document {
		d := &api.Document{}
		d.Cluster.Version = version
		d.Cluster.Nodes = []api.NodeDocument{{ID: "a", Status: active}, {ID: "b", Status: active}}
		d.Cluster.PartitionMap.Partitions = make(map[string]api.PartitionDocument)
		for i, id := range primaries {
			d.Cluster.PartitionMap.Partitions[string(rune('0'+i))] = api.PartitionDocument{
				PrimaryNode: id, State: string(topology.StateHealthy),
			}
		}
		return d
	}
	for name, test := range map[string]struct {
		views Views
		want  []bool // Agree, Settled, Replaced(b)
	}{
		"empty":       {Views{}, []bool{false, false, false}},
		"no response": {Views{a: doc(1, "a"), b: nil}, []bool{false, false, false}},
		"lagging":     {Views{a: doc(1, "a", "b"), b: doc(2, "a", "b")}, []bool{false, false, false}},
		"unbalanced":  {Views{a: doc(1, "a", "a"), b: doc(1, "a", "a")}, []bool{true, false, true}},
		"settled":     {Views{a: doc(1, "a", "b"), b: doc(1, "a", "b")}, []bool{true, true, false}},
	} {
		got := []bool{test.views.Agree(), test.views.Settled(), test.views.Replaced(b)}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestViews_UnevenPrimariesAreBalancedOnlyIfTheyFollowLoad(t *testing.T) {
	for name, test := range map[string]struct {
		followsLoad int
		replicas    []string
		want        bool
	}{
		"by count":      {0, []string{"node-2"}, false},
		"by load":       {1, []string{"node-2"}, true},
		"uneven copies": {1, nil, false},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintln(w, "clusterkit_primaries_follow_load", test.followsLoad)
		}))
		t.Cleanup(server.Close)
		n, err := NewNode(Spec{Dir: t.TempDir()}, 1)
		must(t, err)
		t.Cleanup(n.Close)
		n.Ports[HTTP] = server.Listener.Addr().(*net.TCPAddr).Port

		doc := &api.Document{}
		doc.Cluster.Nodes = []api.NodeDocument{{ID: "node-1", Status: active}, {ID: "node-2", Status: active}}
		partition := api.PartitionDocument{PrimaryNode: "node-1", ReplicaNodes: test.replicas}
		doc.Cluster.PartitionMap.Partitions = map[string]api.PartitionDocument{"0": partition, "1": partition}
		if got := (Views{n: doc}).isBalancedByCountOrLoad(t.Context()); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
