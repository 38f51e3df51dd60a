package http

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// fakeNode implements Node, with a topology that the test changes through commit.
type fakeNode struct {
	mu              sync.Mutex
	topo            *topology.Topology
	index           uint64
	subs            []chan struct{}
	ready           []Check
	leader          string // UUID
	encodings       int    // number of calls of Encoding
	history         events.History
	failovers       *failover.Recorder
	historyLimit    int // number of topologies to retain; 0 means 1,000
	lease           func() Lease
	noQuorumCause   string
	certs           map[string]time.Duration
	load            *load.Summary
	builds          map[topology.Incarnation]string
	callerIsNotNode bool // requests have no node certificate
	Operator
	Forwarder
}

func (f *fakeNode) Load(context.Context) *load.Summary { return f.load }

func (f *fakeNode) Observations() health.Observations {
	lease := f.Lease()
	return health.Observations{
		Node: f.ID(), NoQuorum: !lease.Valid && !lease.InGap, NoQuorumCause: f.noQuorumCause,
		Recovering: f.failovers.IsRecovering(),
	}
}

func (f *fakeNode) Lease() Lease {
	if f.lease != nil {
		return f.lease()
	}
	return Lease{Valid: true, Remaining: 0.25, Duration: 0.4, MinDuration: 0.4}
}
func (f *fakeNode) Certificates() map[string]time.Duration { return f.certs }
func (f *fakeNode) Conflicts() []string                    { return nil }
func (f *fakeNode) CollectStores(chan<- prometheus.Metric) {}
func (f *fakeNode) IsNodeRequest(*http.Request) bool       { return !f.callerIsNotNode }
func (f *fakeNode) AcceptStream(c net.Conn)                { _ = c.Close() }

func (f *fakeNode) Builds() map[topology.Incarnation]string { return f.builds }

func (f *fakeNode) History() *events.History { return &f.history }

func (f *fakeNode) Failovers() *failover.Recorder { return f.failovers }

func (f *fakeNode) Topology() *topology.Topology {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.topo
}

func (f *fakeNode) Subscribe() (<-chan struct{}, func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := make(chan struct{}, 1)
	f.subs = append(f.subs, c)
	return c, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.subs = slices.DeleteFunc(f.subs, func(s chan struct{}) bool { return s == c })
	}
}

func (f *fakeNode) GetPartition(key string) (*topology.Partition, error) {
	if key == "panic" {
		panic("a bug")
	}
	if t := f.Topology(); t.Bootstrapped() {
		return t.Partitions[len(key)%len(t.Partitions)], nil
	}
	return nil, errors.New("no topology yet")
}

func (f *fakeNode) Encoding() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.encodings++
	return "uint64"
}

func (f *fakeNode) ID() string                 { return "node-1" }
func (f *fakeNode) Hooks() fsm.HookStats       { return fsm.HookStats{Calls: 3, Failures: 1} }
func (f *fakeNode) Ready() []Check             { return f.ready }
func (f *fakeNode) GossipAddr() string         { return "" }
func (f *fakeNode) Ballot() *membership.Ballot { return nil }
func (f *fakeNode) ClusterID() string          { return "" }

func (f *fakeNode) WorkloadStats() []WorkloadStats { return nil }
func (f *fakeNode) DroppedLogRecords() uint64      { return 0 }

func (f *fakeNode) Consensus() fsm.RaftStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fsm.RaftStatus{
		State: "leader", Term: 4, LeaderUUID: f.leader, LeaderAddr: "10.0.0.1:9001", Voters: []string{"u-node-1"},
		NonVoters: []string{"u-node-2", "u-gone"},
	}
}

func (f *fakeNode) setLeader(uuid string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.leader = uuid
}

// commit applies cmds as one log entry and signals the subscribers.
func (f *fakeNode) commit(cmds ...fsm.Command) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index++
	before := f.topo
	f.topo, _ = fsm.Apply(before, f.index, fsm.Entry{Commands: cmds})
	f.failovers.Apply(before, f.topo, topology.Incarnation{UUID: "u-node-1", Number: 1})
	f.history.Add(f.topo, cmp.Or(f.historyLimit, 1000))
	for _, s := range f.subs {
		select {
		case s <- struct{}{}:
		default:
		}
	}
}

// registerNode returns the command that registers node-i.
func registerNode(i int) fsm.RegisterNode {
	return fsm.RegisterNode{Node: topology.Node{
		ID: fmt.Sprintf("node-%d", i), UUID: fmt.Sprintf("u-node-%d", i), Incarnation: 1,
		Name: fmt.Sprintf("Server-%d", i),
		IP:   fmt.Sprintf("10.0.0.%d:8080", i), RaftAddr: fmt.Sprintf("10.0.0.%d:9001", i),
		GossipAddr: fmt.Sprintf("10.0.0.%d:10001", i),
		Zone:       "z1", Weight: 1, Services: map[string]string{"kv": fmt.Sprintf("10.0.0.%d:7000", i)},
		Release: "0.1.0", MinClusterVersion: 13, MaxClusterVersion: 13,
	}}
}

// placementSession is the session of the replicas in the test clusters. It is the index of the log
// entry that places them.
const placementSession = 3

// replicaNode returns the node for a replica of partition p. It spreads the replicas over all nodes.
func replicaNode(nodes, p, replica int) string {
	stride := p/nodes%((nodes-1)/2) + 1
	return fmt.Sprintf("node-%d", (p+replica*stride)%nodes+1)
}

// newPlacedCluster returns a cluster of at least three nodes, with three in-sync replicas of each partition.
func newPlacedCluster(nodes, partitions int) *fakeNode {
	f := &fakeNode{
		Operator: &recordingOperator{}, topo: &topology.Topology{},
		failovers: failover.NewRecorder(), leader: "u-node-1",
	}
	f.commit(fsm.Bootstrap{
		ClusterID: "CLUSTER7", Config: topology.Config{
			ClusterName: "shop", PartitionCount: partitions, ReplicationFactor: 3,
		}, Hash: "xxhash64",
	})
	var join, place, copies []fsm.Command
	for i := range nodes {
		n := registerNode(i + 1)
		n.Node.Zone = fmt.Sprintf("zone-%c", 'a'+i%3)
		join = append(join, n)
	}
	nodeFor := func(p, replica int) string { return replicaNode(nodes, p, replica) }
	for p := range partitions {
		place = append(place, fsm.Place{Partition: p, Replicas: []string{nodeFor(p, 0), nodeFor(p, 1), nodeFor(p, 2)}})
		for replica := 1; replica < 3; replica++ {
			copies = append(copies, fsm.Ack{
				Partition: p, Node: nodeFor(p, replica), Incarnation: 1, Session: placementSession, Step: fsm.AckCopied,
			})
		}
	}
	f.commit(join...)
	f.commit(place...)
	f.commit(copies...)
	return f
}

var (
	crashNode2  = fsm.FailNode{Node: "node-2", UUID: "u-node-2", Incarnation: 1, Reason: topology.DownCrash}
	noOpCommand = fsm.FailNode{Node: "node-9", UUID: "x", Incarnation: 1, Reason: topology.DownCrash}
	ackCopied   = fsm.Ack{Partition: 1, Node: "node-1", Incarnation: 1, Session: placementSession, Step: fsm.AckCopied}
)

// newFakeNode returns a cluster at version 4 with two nodes and two partitions. Node-1 is still
// copying partition 1.
func newFakeNode() *fakeNode {
	f := &fakeNode{
		Operator: &recordingOperator{}, topo: &topology.Topology{},
		failovers: failover.NewRecorder(), leader: "u-node-1",
		ready: []Check{{Name: "member", OK: true}, {Name: "leader", OK: true}, {Name: "replicas_in_sync", OK: true}},
	}
	f.commit(fsm.Bootstrap{
		ClusterID: "CLUSTER7", Config: topology.Config{ClusterName: "demo", PartitionCount: 2, ReplicationFactor: 2},
		Hash: "xxhash64",
	})
	f.commit(registerNode(1), registerNode(2))
	f.commit(fsm.Place{Partition: 0, Replicas: []string{"node-1", "node-2"}},
		fsm.Place{Partition: 1, Replicas: []string{"node-2", "node-1"}})
	f.commit(fsm.Ack{Partition: 0, Node: "node-2", Incarnation: 1, Session: placementSession, Step: fsm.AckCopied})
	return f
}

// newUnbootstrappedNode returns a node without a topology.
func newUnbootstrappedNode() *fakeNode {
	return &fakeNode{Operator: &recordingOperator{}, topo: &topology.Topology{},
		failovers: failover.NewRecorder()}
}

func newTestHandler(f *fakeNode) *Handler {
	return New(Config{Names: allowedTestHosts, Node: f, Started: time.Now()})
}

func get(h http.Handler, target string, headers ...string) *httptest.ResponseRecorder {
	return do(h, http.MethodGet, target, "", headers...)
}

// allowedTestHosts are the Host header values that test handlers accept. httptest and the fuzz targets send them.
var allowedTestHosts = []string{"example.com", "node"}

// do sends a request to h and records the response. headers alternates names and values.
func do(h http.Handler, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// volatileFields matches the response fields that differ from run to run.
var volatileFields = regexp.MustCompile(
	`("(uptime_seconds|started|go|platform|version|revision)": )("[^"]*"|[0-9.e-]+)(,?)`)

// TestResponses_MatchGoldenFiles guards the JSON formats. Run it with -update to rewrite the files.
func TestResponses_MatchGoldenFiles(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	offline := newFakeNode()
	offline.commit(crashNode2)
	for _, tc := range []struct {
		h    http.Handler
		path string
		file string
	}{
		{h, "/cluster", "cluster"},
		{h, "/partitions", "partitions"},
		{h, "/partitions/stats", "partitions_stats"},
		{h, "/partitions/key?key=user:123", "partitions_key"},
		{newTestHandler(offline), "/partitions/key?key=x", "partitions_key_offline"},
		{h, "/consensus/leader", "consensus_leader"},
		{h, "/consensus/stats", "consensus_stats"},
		{h, "/join-info", "join_info"},
		{h, "/nodes", "nodes"},
		{h, "/status", "status"},
		{h, "/health", "health"},
		{h, "/health/detailed", "health_detailed"},
		{h, "/ready", "ready"},
		{h, "/", "index"},
	} {
		w := get(tc.h, tc.path)
		if w.Code != http.StatusOK || w.Header().Get("Content-Type") != "application/json" {
			t.Errorf("%s: got %d %s, want 200 with JSON", tc.path, w.Code, w.Header())
		}
		var v any
		if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil {
			t.Fatalf("%s: %v", tc.path, err)
		}
		pretty, err := json.MarshalIndent(v, "", "  ")
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(tc.path, "/health") {
			pretty = volatileFields.ReplaceAll(pretty, []byte("$1\"…\"$4"))
		}
		golden.Check(t, "testdata/"+tc.file+".json", append(pretty, '\n'))
	}
}

// TestHandler_HeadMatchesGet compares the headers of every endpoint.
func TestHandler_HeadMatchesGet(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(newTestHandler(newFakeNode()))
	defer s.Close()
	listed := newTestHandler(newFakeNode()).routes.Load().paths
	for _, path := range append(listed, "/", "/ui/app.js", "/ui/app.css", "/nothing") {
		if path == "/events" || path == "/metrics" || strings.HasPrefix(path, "POST ") {
			// /events has no Content-Length, and that of /metrics grows with every request.
			continue
		}
		path = strings.Replace(path, "{id}", "node-1", 1)
		path = strings.Replace(path, "/partitions/key", "/partitions/key?key=a", 1)
		var headers [2]http.Header
		for i, method := range []string{http.MethodGet, http.MethodHead} {
			r, err := http.NewRequestWithContext(t.Context(), method, s.URL+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			resp.Header.Del("Date")
			if strings.HasPrefix(path, "/health") {
				resp.Header.Del("Content-Length") // the uptime may grow a digit
			} else if resp.ContentLength <= 0 {
				t.Errorf("%s %s: no Content-Length", method, path)
			}
			headers[i] = resp.Header
		}
		if get, head := fmt.Sprint(headers[0]), fmt.Sprint(headers[1]); get != head {
			t.Errorf("%s:\nGET  %s\nHEAD %s", path, get, head)
		}
	}
}

func TestReady_RequiresEveryCheck(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	for _, tc := range []struct {
		checks []Check
		want   int
	}{
		{[]Check{{Name: "member", OK: true}, {Name: "leader", OK: true}}, 200},
		{[]Check{{Name: "member", OK: true}, {Name: "leader", OK: false, Detail: "none"}}, 503},
		{nil, 503},
	} {
		f.ready = tc.checks
		if w := get(h, "/ready"); w.Code != tc.want || !strings.Contains(w.Body.String(), `"checks":[`) {
			t.Errorf("%+v: got %d %s, want %d with the checks", tc.checks, w.Code, w.Body, tc.want)
		}
		for _, path := range []string{"/health", "/health/detailed"} {
			if w := get(h, path); w.Code != http.StatusOK {
				t.Errorf("%s: got %d, want 200 regardless of readiness", path, w.Code)
			}
		}
	}
	if w := get(newTestHandler(newUnbootstrappedNode()), "/health/detailed"); w.Code != http.StatusOK {
		t.Errorf("/health/detailed without a topology: got %d, want 200", w.Code)
	}
}

// wantError checks that w is a JSON error response with the given status and code, and with a message.
func wantError(t *testing.T, what string, w *httptest.ResponseRecorder, status int, c errorCode) {
	t.Helper()
	var e struct {
		Error struct{ Code, Message string }
	}
	err := json.Unmarshal(w.Body.Bytes(), &e)
	if err != nil || w.Code != status || e.Error.Code != string(c) || e.Error.Message == "" ||
		w.Header().Get("Content-Type") != "application/json" {
		t.Errorf("%.80s: %d %.200s, %v; want %d %s", what, w.Code, w.Body, err, status, c)
	}
}

// TestHealth_AcceptsLoadBalancerVariants covers the methods, queries and trailing slashes that load
// balancers use. None of them may make a healthy node look unhealthy.
func TestHealth_AcceptsLoadBalancerVariants(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	for _, tc := range []struct {
		method, target string
		want           int
	}{
		{"OPTIONS", "/", http.StatusNoContent}, {"OPTIONS", "/ready", http.StatusNoContent},
		{"HEAD", "/health", http.StatusOK}, {"HEAD", "/ready", http.StatusOK},
		{"GET", "/health?t=1", http.StatusOK}, {"GET", "/ready?nocache", http.StatusOK},
		{"GET", "/health/", http.StatusOK}, {"HEAD", "/ready/", http.StatusOK},
	} {
		if w := do(h, tc.method, tc.target, ""); w.Code != tc.want {
			t.Errorf("%s %s: %d %s, want %d", tc.method, tc.target, w.Code, w.Body, tc.want)
		}
	}
}

func TestErrors_AreJSONWithCodeAndMessage(t *testing.T) {
	t.Parallel()
	h, noTopology := newTestHandler(newFakeNode()), newTestHandler(newUnbootstrappedNode())
	long := strings.Repeat("x", 5000)
	for _, tc := range []struct {
		h              http.Handler
		method, target string
		status         int
		code           errorCode
	}{
		{h, "GET", "/nothing", 404, codeNotFound},
		{h, "GET", "/cluster/", 404, codeNotFound},
		{h, "GET", "//cluster", 404, codeNotFound},
		{h, "GET", "/partitions/../cluster", 404, codeNotFound},
		{h, "GET", "/debug/pprof/", 404, codeNotFound},
		{h, "POST", "/join", 404, codeNotFound},
		{h, "GET", "/ui/app.css.map", 404, codeNotFound},
		{h, "POST", "/", 405, codeMethod},
		{h, "POST", "/cluster", 405, codeMethod},
		{h, "DELETE", "/nodes", 405, codeMethod},
		{h, "TRACE", "/metrics", 405, codeMethod},
		{h, "BREW", "/ui", 405, codeMethod},
		{h, "GET", "/partitions/key", 400, codeMissingParam},
		{noTopology, "GET", "/partitions/key", 400, codeMissingParam},
		{h, "GET", "/partitions/key?key=" + long, 400, codeInvalidParam},
		{h, "GET", "/partitions/key?key=a&table=", 400, codeInvalidParam},
		{h, "GET", "/partitions/key?key=a&table=" + strings.Repeat("t", maxTableBytes+1), 400, codeInvalidParam},
		{h, "GET", "/partitions/key?key=a&key=b", 400, codeInvalidParam},
		{h, "GET", "/partitions/key?key=%zz", 400, codeInvalidParam},
		{h, "GET", "/partitions/key?key=a;b", 400, codeInvalidParam},
		{h, "GET", "/cluster?pretty", 400, codeInvalidParam},
		{h, "GET", "/nodes?offset=-1", 400, codeInvalidParam},
		{h, "GET", "/nodes?offset=99999999999999999999", 400, codeInvalidParam},
		{h, "GET", "/nodes?limit=ten", 400, codeInvalidParam},
		{h, "GET", "/partitions?limit=-5", 400, codeInvalidParam},
		{h, "GET", "/partitions?offset=", 400, codeInvalidParam},
		{h, "GET", "/events?from=x", 400, codeInvalidParam},
		{h, "GET", "/events?from=-1", 400, codeInvalidParam},
		{h, "GET", "/" + strings.Repeat("x", 20000), 414, codeURITooLong},
		{h, "GET", "/partitions/key?key=panic", 500, codeInternal},
		{noTopology, "GET", "/cluster", 503, codeNotReady},
		{noTopology, "GET", "/partitions", 503, codeNotReady},
		{noTopology, "GET", "/partitions/stats", 503, codeNotReady},
		{noTopology, "GET", "/partitions/key?key=a", 503, codeNotReady},
		{noTopology, "GET", "/nodes", 503, codeNotReady},
		{noTopology, "GET", "/consensus/leader", 503, codeNoLeader},
	} {
		w := do(tc.h, tc.method, tc.target, "")
		wantError(t, tc.method+" "+tc.target, w, tc.status, tc.code)
		if allow := w.Header().Get("Allow"); (tc.status == 405) != (allow == "GET, HEAD") {
			t.Errorf("%s %s: Allow is %q, want \"GET, HEAD\" if and only if the status is 405",
				tc.method, tc.target, allow)
		}
	}
	wantError(t, "a bad Last-Event-ID", get(h, "/events", "Last-Event-ID", "seven"), 400, codeInvalidParam)
	wantError(t, "large headers", get(h, "/cluster", "Cookie", strings.Repeat("x", 17<<10)), 431, codeHeadersTooLarge)
	f := newFakeNode()
	f.setLeader("")
	wantError(t, "no leader", get(newTestHandler(f), "/consensus/leader"), 503, codeNoLeader)
}

// TestErrorCodes_HaveStatusAndAreDocumented compares the error codes with openapi.yaml.
func TestErrorCodes_HaveStatusAndAreDocumented(t *testing.T) {
	t.Parallel()
	for c, status := range statusByCode {
		if status < 400 || http.StatusText(status) == "" {
			t.Errorf("%s has status %d, want a standard error status", c, status)
		}
		if !strings.Contains(string(openAPIText), string(c)) {
			t.Errorf("openapi.yaml does not list the code %s", c)
		}
	}
}

func TestHandler_LimitsRequestBodies(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	small, large := strings.Repeat("x", maxRequestBody), strings.Repeat("x", maxRequestBody+1)
	if w := do(h, "GET", "/cluster", small); w.Code != http.StatusOK {
		t.Errorf("a small body: got %d, want 200", w.Code)
	}
	wantError(t, "a large body", do(h, "GET", "/cluster", large), 413, codeBodyTooLarge)
	wantError(t, "a large body with an unsupported method", do(h, "PUT", "/cluster", large), 413, codeBodyTooLarge)
	wantError(t, "a body to an endpoint that takes none", do(h, "POST", "/cluster", large), 405, codeMethod)
	for body, want := range map[string]int{small: http.StatusOK, large: http.StatusRequestEntityTooLarge} {
		r := httptest.NewRequest("GET", "/cluster", struct{ *strings.Reader }{strings.NewReader(body)})
		r.ContentLength = -1 // chunked
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("%d bytes without a length: %d, want %d", len(body), w.Code, want)
		}
	}
}

func TestNodes_Pagination(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	for query, want := range map[string]string{
		"": "node-1 node-2", "?limit=1": "node-1", "?offset=1": "node-2", "?offset=1&limit=0": "",
		"?offset=7&limit=7":          "",
		"?limit=2147483647&offset=1": "node-2",
	} {
		var got struct {
			Nodes []struct{ ID string }
			Count int
		}
		if err := json.Unmarshal(get(h, "/nodes"+query).Body.Bytes(), &got); err != nil || got.Nodes == nil {
			t.Fatalf("%q: %v", query, err)
		}
		var ids []string
		for _, n := range got.Nodes {
			ids = append(ids, n.ID)
		}
		if strings.Join(ids, " ") != want || got.Count != 2 {
			t.Errorf("%q: got nodes %v and count %d, want %s and count 2", query, ids, got.Count, want)
		}
	}
}

func TestHandler_WorksUnderStripPrefix(t *testing.T) {
	t.Parallel()
	stripped := http.StripPrefix("/deep/down", newTestHandler(newFakeNode()))
	for _, path := range []string{
		"/deep/down", "/deep/down/", "/deep/down/cluster", "/deep/down/ui", "/deep/down/ui/app.js",
	} {
		if w := get(stripped, path); w.Code != http.StatusOK {
			t.Errorf("%s: got %d, want 200", path, w.Code)
		}
	}
	wantError(t, "unclean", get(stripped, "/deep/down//cluster"), 404, codeNotFound)
	w := get(stripped, "/deep/down/", "Accept", "text/html")
	if w.Code != http.StatusFound || w.Header().Get("Location") != "ui" {
		t.Errorf("browser: got %d to %q, want 302 to ui", w.Code, w.Header().Get("Location"))
	}
}

func TestHandler_SetsSecurityHeaders(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	for _, path := range []string{"/cluster", "/nothing", "/ui", "/metrics"} {
		header := get(h, path, "Origin", "http://elsewhere").Header()
		if header.Get("X-Content-Type-Options") != "nosniff" ||
			!strings.Contains(header.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: got headers %v, want nosniff and a content security policy", path, header)
		}
		if header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s allows cross-origin reads", path)
		}
	}
}

// TestHandler_PanicAfterHeaderAbortsResponse checks that a truncated response cannot look complete.
func TestHandler_PanicAfterHeaderAbortsResponse(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newFakeNode())
	respondHalf := func(w http.ResponseWriter, _ *http.Request) error {
		w.WriteHeader(http.StatusOK)
		panic("a bug")
	}
	h.Extend(Extension{Endpoints: []Endpoint{Get("/half", PermRead, respondHalf)}})
	defer func() {
		if p := recover(); p != http.ErrAbortHandler {
			t.Errorf("got panic %v, want http.ErrAbortHandler", p)
		}
	}()
	get(h, "/half")
	t.Error("ServeHTTP returned, want a panic with http.ErrAbortHandler")
}
