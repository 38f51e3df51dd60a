package http

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// pipeListener is a net.Listener for in-memory connections, for servers in a synctest bubble.
type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
}

func (p pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p pipeListener) Close() error   { close(p.done); return nil }
func (p pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe"} }

// servePipes runs a server with the production timeouts inside a synctest bubble. To connect, send one
// end of a net.Pipe to the conns channel of the result.
func servePipes(t *testing.T, h *Handler) pipeListener {
	t.Helper()
	p := pipeListener{make(chan net.Conn), make(chan struct{})}
	s := NewServer(h, nil)
	done := make(chan error, 1)
	go func() { done <- s.Serve(p) }()
	t.Cleanup(func() {
		_ = s.Close()
		if err := <-done; !errors.Is(err, http.ErrServerClosed) {
			t.Errorf("Serve: %v", err)
		}
		synctest.Wait()
	})
	return p
}

// eventClient reads one /events stream.
type eventClient struct {
	t    *testing.T
	conn net.Conn
	body *bufio.Reader
}

// openEvents requests an event stream and reads the response headers. headers alternates names and
// values.
func openEvents(t *testing.T, p pipeListener, target string, headers ...string) *eventClient {
	t.Helper()
	clientConn, serverConn := net.Pipe()
	t.Cleanup(func() { _ = clientConn.Close() })
	p.conns <- serverConn
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://node"+target, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	if err := r.Write(clientConn); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(clientConn), r)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("got %d %v, want 200 with an event stream", resp.StatusCode, resp.Header)
	}
	return &eventClient{t: t, conn: clientConn, body: bufio.NewReader(resp.Body)}
}

// nextEventTimeout limits the virtual time that a test waits for an event. Heartbeats keep a stream busy, so synctest
// does not report a missing event as a deadlock.
const nextEventTimeout = time.Minute

// next reads the next event. It skips comments and retry directives.
func (c *eventClient) next() (name string, id string, data []byte) {
	c.t.Helper()
	began := time.Now()
	for {
		if time.Since(began) > nextEventTimeout {
			c.t.Fatalf("no event arrived within %v", nextEventTimeout)
		}
		line, err := c.body.ReadString('\n')
		if err != nil {
			c.t.Fatalf("the stream ended: %v", err)
		}
		line = strings.TrimSuffix(line, "\n")
		switch {
		case strings.HasPrefix(line, "id: "):
			id = line[len("id: "):]
		case strings.HasPrefix(line, "event: "):
			name = line[len("event: "):]
		case strings.HasPrefix(line, "data: "):
			data = []byte(line[len("data: "):])
		case line == "" && name != "":
			return name, id, data
		}
	}
}

// nextTopology skips to the next topology event, and checks that its ID equals its version.
func (c *eventClient) nextTopology() httpjson.TopologyEvent {
	c.t.Helper()
	for {
		name, id, data := c.next()
		if name != "topology" {
			continue
		}
		var e httpjson.TopologyEvent
		if err := json.Unmarshal(data, &e); err != nil {
			c.t.Fatal(err)
		}
		if id != strconv.FormatUint(e.Version, 10) {
			c.t.Errorf("got event ID %q, want %d", id, e.Version)
		}
		return e
	}
}

// nextLeader reads the next event, which must be a leader event, and returns the leader's ID.
func (c *eventClient) nextLeader() string {
	c.t.Helper()
	name, id, data := c.next()
	var e httpjson.LeaderEvent
	if err := json.Unmarshal(data, &e); err != nil || name != "leader" || id != "" {
		c.t.Fatalf("got event %s with ID %q, data %s, error %v; want a leader event without ID", name, id, data, err)
	}
	return e.LeaderID
}

func TestEvents_SnapshotThenDeltas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		f.topo.Node("node-1").Newcomer = false // Otherwise the crash changes this record too.
		c := openEvents(t, servePipes(t, newTestHandler(f)), "/events")
		e := c.nextTopology()
		if !e.Snapshot || len(e.Nodes) != 2 || len(e.Partitions) != 2 || e.Version != 4 || e.Cluster.Name != "demo" {
			t.Errorf("first event: got %+v, want a snapshot of version 4", e)
		}
		if l := c.nextLeader(); l != "node-1" {
			t.Errorf("got leader %q, want node-1", l)
		}
		f.commit(crashNode2)
		e = c.nextTopology()
		if e.Snapshot || e.Since != 4 || len(e.Nodes) != 1 || e.Nodes[0].Status != "down" ||
			len(e.Partitions) != 2 || e.Version != 5 {
			t.Errorf("after a crash: got %+v, want a delta from 4 to 5 with one node down", e)
		}
		if name, _, _ := c.next(); name != "failover" {
			t.Errorf("got a %s event after the delta, want the failover", name)
		}
		f.commit(noOpCommand)
		f.setLeader("")
		if l := c.nextLeader(); l != "" { // the no-op commit must not produce an event
			t.Errorf("got leader %q, want none", l)
		}
	})
}

// TestEvents_OutliveServerTimeouts keeps an idle stream open for 240 heartbeats.
func TestEvents_OutliveServerTimeouts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		c := openEvents(t, servePipes(t, newTestHandler(f)), "/events")
		c.nextTopology()
		c.nextLeader()
		began := time.Now()
		for range 240 {
			if line, err := c.body.ReadString('\n'); err != nil || line != ": still here\n" {
				t.Fatalf("after %s: got %q, %v; want a heartbeat", time.Since(began), line, err)
			}
			_, _ = c.body.ReadString('\n')
		}
		if took := time.Since(began); took != 240*heartbeatInterval {
			t.Errorf("240 heartbeats took %s, want %s", took, 240*heartbeatInterval)
		}
		f.commit(crashNode2)
		if e := c.nextTopology(); e.Version != 5 {
			t.Errorf("got %+v, want version 5", e)
		}
	})
}

func TestEvents_ResumeFromVersion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		f.historyLimit = 2
		p := servePipes(t, newTestHandler(f))
		watcher := openEvents(t, p, "/events")
		watcher.nextTopology()
		f.commit(crashNode2)
		watcher.nextTopology() // versions 4 and 5 are in the history
		for _, tc := range []struct {
			what, target, header string
			snapshot             bool
			since                uint64
		}{
			{"no resume version", "/events", "", true, 0},
			{"one behind", "/events?from=4", "", false, 4},
			{"one behind, by header", "/events", "4", false, 4},
			{"the header is newer than the query", "/events?from=2", "4", false, 4},
			{"too far behind", "/events?from=2", "", true, 0},
			{"ahead of this node", "/events", "900", true, 0},
		} {
			var headers []string
			if tc.header != "" {
				headers = []string{"Last-Event-ID", tc.header}
			}
			e := openEvents(t, p, tc.target, headers...).nextTopology()
			if e.Snapshot != tc.snapshot || e.Since != tc.since || e.Version != 5 {
				t.Errorf("%s: got %+v, want snapshot = %t, since %d, version 5", tc.what, e, tc.snapshot, tc.since)
			}
		}
		current := openEvents(t, p, "/events?from=5")
		if l := current.nextLeader(); l != "node-1" { // an up-to-date client gets no topology event first
			t.Errorf("got leader %q, want node-1", l)
		}
		f.commit(registerNode(3))
		if e := current.nextTopology(); e.Snapshot || e.Since != 5 || len(e.Nodes) != 1 {
			t.Errorf("after resuming: got %+v, want a delta since 5 with one node", e)
		}
	})
}

// TestEvents_SlowClientSkipsToLatest checks that a slow client receives the event in flight and then
// the latest state, without the versions in between.
func TestEvents_SlowClientSkipsToLatest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		c := openEvents(t, servePipes(t, newTestHandler(f)), "/events")
		c.nextTopology()
		c.nextLeader()
		for i := range 50 {
			f.commit(registerNode(3 + i))
			synctest.Wait()
		}
		// The cluster started at version 4 with 2 nodes, so it is now at version 54 with 52 nodes.
		var seen []uint64
		nodes := 2
		for last := uint64(0); last != 54; {
			e := c.nextTopology()
			last = e.Version
			seen = append(seen, last)
			nodes += len(e.Nodes)
		}
		if len(seen) > 3 || nodes != 52 {
			t.Errorf("got %d nodes in %d events (versions %v), want 52 in at most 3", nodes, len(seen), seen)
		}
	})
}

// TestEvents_DropsStalledClient checks that a stream is released when its client stops reading or
// disconnects.
func TestEvents_DropsStalledClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFakeNode()
		h := newTestHandler(f)
		p := servePipes(t, h)
		openEvents(t, p, "/events") // the stalled client, which never reads an event
		disconnecting := openEvents(t, p, "/events")
		disconnecting.nextTopology()
		disconnecting.nextLeader()
		synctest.Wait()
		if h.feed.streams.open.Load() != 2 {
			t.Errorf("got %d open streams, want 2", h.feed.streams.open.Load())
		}
		_ = disconnecting.conn.Close()
		synctest.Wait()
		if h.feed.streams.open.Load() != 1 {
			t.Errorf("after a disconnect: got %d open streams, want 1", h.feed.streams.open.Load())
		}
		time.Sleep(EventWriteTimeout + time.Second)
		synctest.Wait()
		if h.feed.streams.open.Load() != 0 || len(f.subs) != 0 {
			t.Errorf("got %d streams and %d subscriptions, want none", h.feed.streams.open.Load(), len(f.subs))
		}
	})
}

func TestEvents_WaitForFirstTopology(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newUnbootstrappedNode()
		c := openEvents(t, servePipes(t, newTestHandler(f)), "/events?from=7")
		synctest.Wait()
		f.commit(fsm.Bootstrap{
			ClusterID: "C", Config: topology.Config{ClusterName: "late", PartitionCount: 1, ReplicationFactor: 1},
			Hash: "md5",
		})
		if e := c.nextTopology(); !e.Snapshot || e.Version != 1 {
			t.Errorf("got %+v, want a snapshot of version 1", e)
		}
	})
}

func TestEvents_StreamLimitAndClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestHandler(newFakeNode())
		p := servePipes(t, h)
		for range maxStreams {
			c := openEvents(t, p, "/events")
			c.nextTopology()
			c.nextLeader()
		}
		wantError(t, "one stream too many", get(h, "/events"), 503, codeBusy)
		if w := do(h, http.MethodHead, "/events", ""); w.Code != http.StatusOK {
			t.Errorf("HEAD at the stream limit: got %d, want 200", w.Code)
		}
		h.Close()
		h.Close()
		synctest.Wait()
		if n := h.feed.streams.open.Load(); n != 0 {
			t.Errorf("after Close: got %d open streams, want 0", n)
		}
		wantError(t, "a stream after Close", get(h, "/events"), 503, codeNotReady)
		if w := get(h, "/cluster"); w.Code != http.StatusOK {
			t.Errorf("/cluster after Close: got %d, want 200", w.Code)
		}
	})
}

func TestEvents_ServerShutdownClosesStreams(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestHandler(newFakeNode())
		p := pipeListener{make(chan net.Conn), make(chan struct{})}
		s := NewServer(h, nil)
		go func() { _ = s.Serve(p) }()
		c := openEvents(t, p, "/events")
		c.nextTopology()
		c.nextLeader()
		done := make(chan error)
		go func() {
			_, err := c.body.ReadByte()
			done <- err
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := <-done; !errors.Is(err, io.EOF) {
			t.Errorf("client read: got %v, want EOF", err)
		}
	})
}

// nonFlushingWriter is a ResponseWriter that cannot flush.
type nonFlushingWriter struct{ http.ResponseWriter }

func TestEvents_ErrorWithoutFlushSupport(t *testing.T) {
	t.Parallel()
	w := httptest.NewRecorder()
	newTestHandler(newFakeNode()).ServeHTTP(nonFlushingWriter{w}, httptest.NewRequest("GET", "/events", nil))
	if !strings.Contains(w.Body.String(), "Flush or Unwrap") {
		t.Errorf("got %d %s, want an error that names Flush or Unwrap", w.Code, w.Body)
	}
}

func TestEventFeed_SnapshotWhenClusterChanges(t *testing.T) {
	t.Parallel()
	var feed eventFeed
	e := feed.encode(newFakeNode().Topology(), &topology.Topology{ClusterID: "OTHER", Version: 9})
	if !strings.Contains(string(e), `"snapshot":true`) {
		t.Errorf("got %s, want a snapshot", e)
	}
}

func TestEventFeed_ReusesEncoding(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	var feed eventFeed
	before := f.Topology()
	f.commit(crashNode2)
	first, second := feed.encode(before, f.Topology()), feed.encode(before, f.Topology())
	if &first[0] != &second[0] {
		t.Error("the same event was encoded twice")
	}
}

// TestEvents_DeltasEqualSnapshot checks that applying the deltas yields the same state as one
// snapshot. The client skips random versions, and some topologies share no pointers with their
// predecessor.
func TestEvents_DeltasEqualSnapshot(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		f := newFakeNode()
		nodes, parts := map[string]httpjson.NodeRecord{}, map[string]httpjson.Partition{}
		apply := func(e httpjson.TopologyEvent) {
			if e.Snapshot {
				clear(nodes)
				clear(parts)
			}
			for _, id := range e.RemovedNodes {
				delete(nodes, id)
			}
			for _, n := range e.Nodes {
				nodes[n.ID] = n
			}
			for _, p := range e.Partitions {
				parts[p.ID] = p
			}
		}
		var sent *topology.Topology
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			topo := f.Topology()
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0:
				f.commit(registerNode(rapid.IntRange(1, 5).Draw(t, "node")))
			case 1:
				n := topo.Nodes[rapid.IntRange(0, len(topo.Nodes)-1).Draw(t, "node")]
				f.commit(fsm.FailNode{
					Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash,
				})
			case 2:
				n := *topo.Nodes[rapid.IntRange(0, len(topo.Nodes)-1).Draw(t, "node")]
				n.Incarnation++
				f.commit(fsm.RegisterNode{Node: n})
			case 3:
				p := topo.Partitions[rapid.IntRange(0, 1).Draw(t, "partition")]
				for _, r := range p.Replicas {
					if n := topo.Node(r.Node); r.State == topology.ReplicaLearner && n != nil {
						f.commit(fsm.Ack{
							Partition: p.Index, Node: r.Node, Incarnation: n.Incarnation, Session: r.Session,
							Step: fsm.AckCopied,
						})
					}
				}
			case 4: // simulate a restore from a Raft snapshot
				f.topo = deepCopy(topo)
			case 5:
				apply(newTopologyEvent(sent, f.Topology()))
				sent = f.Topology()
			}
		}
		apply(newTopologyEvent(sent, f.Topology()))
		deltaNodes, deltaParts := nodes, parts
		nodes, parts = map[string]httpjson.NodeRecord{}, map[string]httpjson.Partition{}
		apply(newTopologyEvent(nil, f.Topology()))
		if !reflect.DeepEqual(nodes, deltaNodes) || !reflect.DeepEqual(parts, deltaParts) {
			t.Fatalf("from deltas: %v %v\nfrom the snapshot: %v %v", deltaNodes, deltaParts, nodes, parts)
		}
		delta := newTopologyEvent(deepCopy(f.Topology()), f.Topology())
		if len(delta.Nodes)+len(delta.Partitions)+len(delta.RemovedNodes) > 0 {
			t.Fatalf("delta between equal topologies: got %+v, want it empty", delta)
		}
	})
}

func deepCopy(t *topology.Topology) *topology.Topology {
	clone := *t
	clone.Nodes, clone.Partitions = nil, nil
	for _, n := range t.Nodes {
		m := *n
		clone.Nodes = append(clone.Nodes, &m)
	}
	for _, p := range t.Partitions {
		partition := *p
		partition.Replicas = append([]topology.Replica(nil), p.Replicas...)
		if p.Move != nil {
			m := *p.Move
			partition.Move = &m
		}
		clone.Partitions = append(clone.Partitions, &partition)
	}
	return &clone
}

func BenchmarkSnapshotEvent(b *testing.B) {
	f := newUnbootstrappedNode()
	f.commit(fsm.Bootstrap{
		ClusterID: "C", Config: topology.Config{ClusterName: "big", PartitionCount: 4096, ReplicationFactor: 3},
		Hash: "xxhash64",
	})
	for i := range 100 {
		f.commit(registerNode(i))
	}
	for i := range 4096 {
		f.commit(fsm.Place{
			Partition: i, Replicas: []string{
				fmt.Sprintf("node-%d", i%100), fmt.Sprintf("node-%d", (i+1)%100), fmt.Sprintf("node-%d", (i+2)%100),
			},
		})
	}
	for b.Loop() {
		encodeSSE("1", "topology", newTopologyEvent(nil, f.Topology()))
	}
}
