package clusterkit_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// newExampleNode returns the first node of a cluster, and a function that stops it. The node uses
// an in-memory network, so that the examples need no ports. A real program does not set Network.
func newExampleNode() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir,
		Network: simnet.New(1).Host("127.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	return ck, func() {
		if err := ck.Stop(); err != nil {
			log.Fatal(err)
		}
		_ = os.RemoveAll(dir)
	}
}

func Example() {
	ck, stop := newExampleNode()
	defer stop()
	var err error
	ck.OnPartitionChange(func(partitionID string, copyFrom, copyTo *clusterkit.Node) {
		// The node copyTo must now copy this partition.
	})
	err = ck.Start()
	if err != nil {
		log.Fatal(err)
	}
	partition, err := ck.GetPartition("user:123")
	if err != nil {
		log.Fatal(err)
	}
	primary := ck.GetPrimary(partition)    // accepts the key's writes
	followers := ck.GetReplicas(partition) // must receive them too
	nodes := ck.GetNodes(partition)        // both
	me, isPrimary, isFollower := ck.GetMyNodeID(), ck.IsPrimary(partition), ck.IsReplica(partition)
	fmt.Println(partition.ID, "has the primary", primary.ID, "and", len(followers), "followers, in all", len(nodes))
	fmt.Println(me, "is the primary:", isPrimary, "and a follower:", isFollower)
	// Output:
	// partition-3 has the primary node-1 and 0 followers, in all 1
	// node-1 is the primary: true and a follower: false
}

func ExampleClusterKit_WaitReady() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err) // after a timeout, the error lists the failing checks
	}
	fmt.Println(ck.GetMyNodeID(), "is ready")
	// Output: node-1 is ready
}

func ExampleNewClusterKit() {
	_, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: "8080"})
	fmt.Println(err)
	// Output: clusterkit: Options.HTTPAddr "8080": use host:port, for example 127.0.0.1:8080
}

func ExampleOptions_authToken() {
	// HTTP operations require the token. With AuthReads, HTTP reads require it too.
	_, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: ":8080",
		Security: clusterkit.Security{AuthToken: "secret", AuthReads: true},
	})
	fmt.Println(err)
	// Output: clusterkit: Options.Security.AuthToken has 6 characters: use 16 to 512, for example from: head -c 32 /dev/urandom | base64
}

func ExampleBearerTokens() {
	// Accept both tokens during a rotation.
	authorize := clusterkit.BearerTokens("the-old-token-0123456789", "the-new-token-9876543210")
	for _, token := range []string{"the-old-token-0123456789", "the-new-token-9876543210", "a-guess"} {
		r := httptest.NewRequest(http.MethodPost, "/rebalance", nil)
		r.Header.Set("Authorization", "Bearer "+token)
		fmt.Println(authorize(r))
	}
	// Output:
	// <nil>
	// <nil>
	// invalid token: use your role's token; operators use Security.AuthToken or the token of `clusterkit keys show`
}

func ExampleStreams() {
	ck, stop := newExampleNode()
	defer stop()
	greetings, err := ck.Streams().Listen("greetings")
	if err != nil {
		log.Fatal(err)
	}
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	go func() {
		conn, err := greetings.Accept()
		if err == nil {
			fmt.Fprintf(conn, "hello %s", conn.(clusterkit.Stream).NodeID())
			_ = conn.Close()
		}
	}()
	stream, err := ck.Streams().Dial(context.Background(), "node-1", "greetings") // a node may dial itself
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = stream.Close() }()
	text, err := io.ReadAll(stream)
	fmt.Println(string(text), err)
	// Output: hello node-1 <nil>
}

func ExampleClusterKit_OnTransition() {
	ck, stop := newExampleNode()
	defer stop()
	promotions := make(chan string, 16)
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RolePrimary {
			promotions <- fmt.Sprintf("from %s to %s", t.Before, t.After)
		}
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(<-promotions)
	// Output: from none to primary
}

// The application reports the last write of each replica. After a power failure on all nodes,
// the newest replica then becomes the primary.
func ExampleClusterKit_OnPosition() {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{NodeID: "node-1", HTTPAddr: ":8080"})
	if err != nil {
		log.Fatal(err)
	}
	type version struct{ epoch, sequence uint64 }
	last := map[int]version{3: {epoch: 7, sequence: 1204}} // stored on disk with the data
	ck.OnPosition(func(partition int) (epoch, sequence uint64) {
		return last[partition].epoch, last[partition].sequence
	})
	fmt.Println(ck.GetMyNodeID())
	// Output: node-1
}

func ExampleClusterKit_Snapshot() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	t := ck.Snapshot()
	fmt.Println(t.Config.ClusterName, len(t.Partitions), "partitions on", len(t.Nodes), "node")
	// Output: clusterkit-cluster 16 partitions on 1 node
}

func ExampleAdmin_Plan() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	preview, err := ck.Admin().Plan(clusterkit.Scenario{Add: []clusterkit.Node{{ID: "node-2"}, {ID: "node-3"}}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(preview.Copies, "copies; node-2 would hold", preview.After["node-2"].Replicas, "replicas")
	safe := ck.Admin().SafeToStop("node-1")
	fmt.Println(safe.Safe, len(safe.Reasons) > 0)
	// Output:
	// 32 copies; node-2 would hold 16 replicas
	// false true
}

// Any node can wait until a flag has been set, by following the topology.
func ExampleClusterKit_WaitVersion() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	if err := ck.CustomData().Set(ctx, "flags/dark-mode", []byte("on")); err != nil {
		log.Fatal(err)
	}
	for current := ck.Snapshot(); current.Datum("flags/dark-mode") == nil; current = ck.Snapshot() {
		if err := ck.WaitVersion(ctx, current.Version+1); err != nil {
			log.Fatal(err)
		}
	}
	value, _ := ck.CustomData().Get("flags/dark-mode")
	fmt.Printf("%s %q\n", value, ck.CustomData().Keys())
	// Output: on ["flags/dark-mode"]
}

func ExampleAdmin_PauseRebalancing() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	if err := ck.Admin().PauseRebalancing(ctx, 10*time.Minute, "replacing a switch"); err != nil {
		log.Fatal(err)
	}
	pause := ck.Snapshot().Pause
	fmt.Println(pause.Reason, pause.Note, pause.TTL)
	if err := ck.Admin().ResumeRebalancing(ctx); err != nil {
		log.Fatal(err)
	}
	err := ck.Admin().MovePartition(ctx, "partition-0", "", "node-9")
	fmt.Println(errors.Is(err, clusterkit.ErrInvalid), err)
	// Output:
	// operator replacing a switch 10m0s
	// true clusterkit: invalid operation: to: there is no node "node-9"
}

func ExampleClusterKit_OnEvent() {
	ck, stop := newExampleNode()
	defer stop()
	changes := make(chan topology.Event, 1)
	ck.OnEvent(func(e topology.Event) {
		if e.Kind == topology.EventPlannerChange {
			changes <- e
		}
	})
	ctx := context.Background()
	if err := errors.Join(ck.Start(), ck.WaitReady(ctx)); err != nil {
		log.Fatal(err)
	}
	if err := ck.Admin().PauseRebalancing(ctx, time.Hour, "a new switch"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(<-changes)
	// Output: moves are paused: operator: a new switch
}

func ExampleClusterKit_Shutdown() {
	ck, cleanUp := newExampleNode()
	defer cleanUp()
	ck.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
		if t.After == clusterkit.RoleRevoked {
			log.Println("flushing", t.PartitionID) // The next primary starts after this hook has returned.
		}
		return nil
	})
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}

	// On SIGTERM, allow most of the supervisor's grace period.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := ck.Shutdown(ctx); err != nil {
		log.Println(err) // ErrShutdownIncomplete names the partitions that were not flushed.
	}
	<-ck.Done()
	fmt.Println("stopped")
	// Output: stopped
}

// Three nodes with random names form one cluster. A real program runs one node, and does not set Network.
func ExampleOptions_bootstrapExpect() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	host := simnet.New(1).Host("127.0.0.1")
	var nodes []*clusterkit.ClusterKit
	var starts sync.WaitGroup
	for _, addr := range []string{"127.0.0.1:8081", "127.0.0.1:8082", "127.0.0.1:8083"} {
		name := rand.Text()
		ck, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID:          name,
			HTTPAddr:        addr,
			JoinAddr:        "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083", // or one DNS name for all nodes
			BootstrapExpect: 3,
			DataDir:         filepath.Join(dir, name),
			Network:         host,
			Logger:          slog.New(slog.DiscardHandler),
		})
		if err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, ck)
		starts.Go(func() {
			if err := ck.Start(); err != nil {
				log.Fatal(err)
			}
			if err := ck.WaitReady(context.Background()); err != nil {
				log.Fatal(err)
			}
		})
	}
	starts.Wait()

	clusters := make(map[string]bool)
	for _, ck := range nodes {
		clusters[ck.Snapshot().ClusterID] = true
		_ = ck.Stop()
	}
	_ = os.RemoveAll(dir)
	fmt.Println("clusters:", len(clusters))
	// Output: clusters: 1
}

// A web pod forwards requests to a worker. It owns no partitions, and does not vote.
func ExampleOptions_webAndWorker() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	network := simnet.New(1) // A real program leaves Options.Network unset.
	start := func(options clusterkit.Options, handler http.Handler) (*clusterkit.ClusterKit, http.Handler) {
		options.DataDir = filepath.Join(dir, options.NodeID)
		options.Storage = clusterkit.StorageNone
		options.Network, options.Logger = network.Host("127.0.0.1"), slog.New(slog.DiscardHandler)
		ck, err := clusterkit.NewClusterKit(options)
		if err != nil {
			log.Fatal(err)
		}
		rooms := workload.Route(ck, "rooms", func(r *http.Request) string { return r.URL.Path }, handler)
		if err := ck.Start(); err != nil {
			log.Fatal(err)
		}
		if err := ck.WaitReady(context.Background()); err != nil {
			log.Fatal(err)
		}
		return ck, rooms
	}

	worker, _ := start(clusterkit.Options{NodeID: "worker", HTTPAddr: "127.0.0.1:8080", Bootstrap: true},
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "the worker serves ", r.URL) }))
	defer worker.Stop()
	web, rooms := start(clusterkit.Options{
		NodeID: "web", HTTPAddr: "127.0.0.1:8081", JoinAddr: "127.0.0.1:8080", ForwardOnly: true, NonVoter: true,
	}, nil) // The web pod needs no handler.
	defer web.Stop()

	response := httptest.NewRecorder()
	rooms.ServeHTTP(response, httptest.NewRequest("GET", "/lobby", nil))
	fmt.Println(response.Body)
	// Output: the worker serves /lobby
}

func ExampleWithGracePeriod() {
	ck, stop := newExampleNode()
	defer stop()
	userOf := func(r *http.Request) string { return r.URL.Query().Get("user") }
	waiting := make(chan struct{})
	poll := workload.Route(ck, "polls", userOf, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(waiting)
		<-r.Context().Done() // A real long poll also waits for a message.
	}), clusterkit.WithGracePeriod(100*time.Millisecond))
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	go poll.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/?user=ada", nil))
	<-waiting
	// Without the option, Shutdown would wait for the poll.
	fmt.Println("stopped:", ck.Shutdown(context.Background()))
	// Output: stopped: <nil>
}

// An operator moves the partition of a large customer to node-2, and later lets the planner decide again.
func ExampleAdmin_MovePartition() {
	ck, stop := startTwoExampleNodes()
	defer stop()
	ctx := context.Background()

	if err := ck.Admin().MovePartition(ctx, "partition-0", "", "node-2"); err != nil {
		log.Fatal(err)
	}
	p := waitForPartition(ck, func(p *clusterkit.Partition) bool { return p.Move == nil })
	fmt.Println("primary:", p.Primary, "pin:", p.Replica("node-2").Pin)

	if err := ck.Admin().UnpinPartition(ctx, "partition-0"); err != nil {
		log.Fatal(err)
	}
	fmt.Println("pin:", ck.Snapshot().Partitions[0].Replica("node-2").Pin)
	// Output:
	// primary: node-2 pin: primary
	// pin: none
}

// startTwoExampleNodes starts a cluster with one partition. It returns node-1, the primary, once node-2 is in sync.
func startTwoExampleNodes() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	host := simnet.New(1).Host("127.0.0.1")
	var nodes []*clusterkit.ClusterKit
	for i, joinAddr := range []string{"", "127.0.0.1:8080"} {
		id, addr := fmt.Sprint("node-", i+1), fmt.Sprint("127.0.0.1:", 8080+i)
		ck, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID: id, HTTPAddr: addr, JoinAddr: joinAddr, DataDir: dir + "/" + id,
			Config:  &clusterkit.Config{PartitionCount: 1},
			Network: host, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			log.Fatal(err)
		}
		if err := ck.Start(); err != nil {
			log.Fatal(err)
		}
		if err := ck.WaitReady(context.Background()); err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, ck)
	}
	waitForPartition(nodes[0], func(p *clusterkit.Partition) bool { return p.InSync() == 2 && p.Move == nil })
	return nodes[0], func() {
		_ = nodes[1].Stop()
		_ = nodes[0].Stop()
		_ = os.RemoveAll(dir)
	}
}

// waitForPartition returns partition-0 as soon as it satisfies the condition.
func waitForPartition(ck *clusterkit.ClusterKit, condition func(*clusterkit.Partition) bool) *clusterkit.Partition {
	for {
		current := ck.Snapshot()
		if condition(current.Partitions[0]) {
			return current.Partitions[0]
		}
		if err := ck.WaitVersion(context.Background(), current.Version+1); err != nil {
			log.Fatal(err)
		}
	}
}

// An export takes as long as one ordinary request for each 100 rows. The route counts it only as 1, so the handler
// reports the rest. If such tenants keep one node busier than the others, the planner moves partitions away from it.
func ExampleClusterKit_ReportLoad() {
	ck, stop := newExampleNode()
	defer stop()
	tenantOf := func(r *http.Request) string { return r.URL.Query().Get("tenant") }
	export := workload.Route(ck, "exports", tenantOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rows, err := strconv.Atoi(r.URL.Query().Get("rows"))
		if err != nil {
			http.Error(w, "rows must be a number", http.StatusBadRequest)
			return
		}
		cost := float64(rows) / 100
		ck.ReportLoad(tenantOf(r), cost)
		fmt.Fprintf(w, "exported %d rows, at the cost of %v requests\n", rows, cost)
	}))
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}

	response := httptest.NewRecorder()
	export.ServeHTTP(response, httptest.NewRequest("GET", "/?tenant=acme&rows=5000", nil))
	fmt.Print(response.Body)
	// Output: exported 5000 rows, at the cost of 50 requests
}

func ExampleClusterKit_Authenticate() {
	const token = "read-this-token-from-a-secret"
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080",
		Security: clusterkit.Security{
			Roles: []clusterkit.ClientRole{{
				Name: "acme", Tokens: []string{token},
				Grants: []clusterkit.Grant{{Table: "files", Prefix: "acme/"}},
			}},
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	// A handler that uses tables needs no check of its own. It only passes r.Context() to them.
	handler := ck.Authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key := strings.TrimPrefix(r.URL.Path, "/")
		if err := clusterkit.CheckAccess(r.Context(), "files", key, r.Method != http.MethodGet); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
		}
	}))

	for _, line := range []string{"GET /acme/logo", "PUT /acme/logo", "GET /other/logo"} {
		method, path, _ := strings.Cut(line, " ")
		request, response := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+token)
		handler.ServeHTTP(response, request)
		fmt.Println(line, response.Code)
	}
	// Output:
	// GET /acme/logo 200
	// PUT /acme/logo 403
	// GET /other/logo 403
}

// The program is told to stop in the middle of a request. The request still gets its response.
func ExampleClusterKit_Run() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	network := simnet.New(1).Host("127.0.0.1") // The example needs no ports. A real program does not set Network.
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir,
		Network: network, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	greet := func(w http.ResponseWriter, _ *http.Request) {
		stop()                             // This has the same effect as a signal.
		time.Sleep(100 * time.Millisecond) // The request is still working while the node stops.
		fmt.Fprint(w, "hello from ", ck.GetMyNodeID())
	}
	server := &http.Server{Addr: "127.0.0.1:9080", Handler: http.HandlerFunc(greet), ReadHeaderTimeout: 5 * time.Second}

	response := make(chan string)
	go func() { // the client
		if err := ck.WaitReady(ctx); err != nil {
			log.Fatal(err)
		}
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.DialContext(ctx, addr) }
		client := &http.Client{Transport: &http.Transport{DialContext: dial}}
		r, err := client.Get("http://127.0.0.1:9080")
		if err != nil {
			log.Fatal(err)
		}
		defer r.Body.Close()
		body, _ := io.ReadAll(r.Body)
		response <- string(body)
	}()

	fmt.Println("stopped:", ck.Run(ctx, server))
	fmt.Println(<-response)
	// Output:
	// stopped: <nil>
	// hello from node-1
}

func ExampleClusterKit_Write() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	// The storage remembers the highest epoch of each partition, and rejects a former primary.
	visits, highestEpoch := 0, make(map[int]uint64) // concurrent writes of different keys would need a mutex
	countVisit := func(_ context.Context, token clusterkit.FencingToken) error {
		if token.Epoch < highestEpoch[token.Partition] {
			return errors.New("a newer primary has written")
		}
		highestEpoch[token.Partition] = token.Epoch
		visits++
		return nil
	}
	for range 3 {
		// On another node, a NotPrimaryError names the node to forward the request to.
		if err := ck.Write(context.Background(), "visits", countVisit); err != nil {
			log.Fatal(err)
		}
	}
	fmt.Println(visits, "visits")
	// Output: 3 visits
}

func ExampleClusterKit_Replicate() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	// A real program calls the store of that node, which rejects the token of a former primary.
	storeOn := func(_ context.Context, nodeID string, _ clusterkit.FencingToken) error {
		fmt.Println("stored on", nodeID)
		return nil
	}
	err := ck.Write(context.Background(), "color", func(ctx context.Context, token clusterkit.FencingToken) error {
		if err := storeOn(ctx, ck.GetMyNodeID(), token); err != nil {
			return err
		}
		// With three nodes, this would call storeOn for both followers concurrently.
		return ck.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
			return storeOn(ctx, to.ID, token)
		})
	})
	fmt.Println("acknowledged:", err == nil)
	// Output:
	// stored on node-1
	// acknowledged: true
}

func ExampleOptions_storeUsesWrite() {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:8080", DataDir: dir, StoreUsesWrite: true,
		Network: simnet.New(1).Host("127.0.0.1"), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}
	ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil }) // It copies for RoleLearner.
	if err := errors.Join(ck.Start(), ck.WaitReady(context.Background())); err != nil {
		log.Fatal(err)
	}
	// Every change of the store must look like this one, because IsPrimary does not check the minimum of replicas.
	err = ck.Write(context.Background(), "color", func(context.Context, clusterkit.FencingToken) error {
		fmt.Println("store and replicate")
		return nil
	})
	fmt.Println("acknowledged:", err == nil)
	if err := errors.Join(ck.Stop(), os.RemoveAll(dir)); err != nil {
		log.Fatal(err)
	}
	// Output:
	// store and replicate
	// acknowledged: true
}

func ExampleClusterKit_Read() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	values := map[string]string{"user:123": "Ann"}
	var found string
	err := ck.Read(context.Background(), "user:123", func(*clusterkit.Partition) error {
		found = values["user:123"]
		return nil
	})
	fmt.Println(found, err) // use the value only after Read has confirmed ownership
	// Output: Ann <nil>
}

func ExampleClusterKit_ReportDataLoss() {
	ck, stop := newExampleNode()
	defer stop()
	store := map[string]string{} // stands for a server that can restart empty
	ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
	checkMarker := func() {
		if store["marker"] != "" {
			return
		}
		if err := ck.ReportDataLoss(context.Background()); err != nil {
			log.Fatal(err)
		}
		store["marker"] = "present"
	}

	checkMarker() // A new node has nothing to lose.
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	partition, _ := ck.GetPartition("user:123")
	fmt.Println("serves:", ck.IsPrimary(partition))

	clear(store)
	checkMarker()
	fmt.Println("serves:", ck.IsPrimary(partition))
	// Output:
	// serves: true
	// serves: false
}

func ExampleClusterKit_Health() {
	ck, stop := newExampleNode()
	defer stop()
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	if err := ck.WaitReady(context.Background()); err != nil {
		log.Fatal(err)
	}
	health := ck.Health()
	fmt.Println(health.Status)
	for _, problem := range health.Problems {
		fmt.Printf("%s\n%v\n", problem.Kind, problem)
	}
	// Output:
	// degraded
	// under_replicated
	// 16 of 16 partitions have fewer than 3 in-sync replicas: add nodes, because the cluster has only 1
}

func ExampleOptionsFromEnv() {
	// A shell or a manifest sets these.
	for name, value := range map[string]string{"NODE_ID": "node-2", "HTTP_ADDR": ":8081", "PARTITION_COUNT": "64"} {
		_ = os.Setenv(name, value)
		defer func() { _ = os.Unsetenv(name) }()
	}

	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		fmt.Println(err)
		return
	}
	options.Storage = clusterkit.StorageNone // This describes the program, so it has no variable.
	_, err = clusterkit.NewClusterKit(options)
	fmt.Println(options.NodeID, options.Config.PartitionCount, err)

	_ = os.Setenv("PARTITION_COUNT", "many")
	_, err = clusterkit.OptionsFromEnv()
	fmt.Println(err)
	// Output:
	// node-2 64 <nil>
	// clusterkit: PARTITION_COUNT: "many" is invalid: use a whole number above 0
}
