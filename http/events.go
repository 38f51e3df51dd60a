package http

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// maxStreams limits the /events streams of a handler that is embedded in another server. Each stream
	// costs a connection, a goroutine and one encoded event.
	maxStreams = 1024
	// heartbeatInterval is the time between heartbeats. They keep proxies from closing an idle stream, and
	// let the client detect a dead connection.
	heartbeatInterval = 5 * time.Second
	// leaderPollInterval is how often a stream checks the Raft leader, which can change without a commit.
	leaderPollInterval = 500 * time.Millisecond
	// EventWriteTimeout is how long a client may take to read one event.
	EventWriteTimeout = 10 * time.Second
	// retryDirective starts every stream. It makes a browser reconnect one second after a disconnect.
	retryDirective = "retry: 1000\n\n"
)

// serveEvents serves GET /events, which streams topology changes as server-sent events. The ID of a
// topology event is its version.
//
// The first event is a snapshot, unless the client resumes with Last-Event-ID or ?from= and that
// version is still in the node's history. If it is not, or if the client is ahead of this node, a
// "compacted" event precedes the snapshot.
//
// A slow client skips intermediate versions, but always receives the latest. A node without a topology
// sends the first event once it has one.
//
// A "failover" event reports each failover that reaches a new stage while the stream is open. A client that resumes
// also receives the failovers from its version on. The event never precedes the topology that contains the failure.
func (h *Handler) serveEvents(w http.ResponseWriter, r *http.Request) error {
	from, err := parseResumeVersion(r)
	if err != nil {
		return err
	}
	header := w.Header()
	if r.Method == http.MethodHead {
		header.Set("Content-Type", "text/event-stream")
		w.WriteHeader(http.StatusOK)
		return nil
	}
	release, err := h.admitStream(r, "poll GET /cluster with If-None-Match")
	if err != nil {
		return err
	}
	defer release()
	header.Set("Content-Type", "text/event-stream")
	header.Set("Cache-Control", "no-store")
	header.Set("X-Accel-Buffering", "no") // nginx would otherwise buffer the events
	s := &eventStream{handler: h, w: w, controller: http.NewResponseController(w), resumeVersion: from}
	s.skipPastFailovers()
	err = s.send([]byte(retryDirective))
	if errors.Is(err, http.ErrNotSupported) {
		return codeInternal.errorf("the enclosing HTTP server does not support streaming: " +
			"its ResponseWriter needs Flush or Unwrap")
	}
	if err == nil {
		s.run(r)
	}
	return nil
}

// admitStream counts an event stream until the caller calls release. advice tells a client what to do at the limit.
func (h *Handler) admitStream(r *http.Request, advice string) (release func(), _ error) {
	if h.ctx.Err() != nil {
		return nil, codeNotReady.errorf("this node is stopping: connect to another node")
	}
	release, ok := h.feed.streams.acquire(r)
	if !ok {
		return nil, codeBusy.errorf("too many event streams (limit %d): %s", maxStreams, advice)
	}
	return release, nil
}

// parseResumeVersion returns the version from which the client wants to resume, or 0. The header takes
// precedence, because a reconnecting browser repeats the query of its original request.
func parseResumeVersion(r *http.Request) (uint64, error) {
	name, text := "Last-Event-ID", r.Header.Get("Last-Event-ID")
	if text == "" {
		name, text = "from", r.URL.Query().Get("from")
	}
	if text == "" {
		return 0, nil
	}
	v, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, codeInvalidParam.errorf("%s is %s, not a version: use the ID of an event", name, quoted(text))
	}
	return v, nil
}

// eventStream is the state of one /events client. Only the request's goroutine uses it.
type eventStream struct {
	handler    *Handler
	w          http.ResponseWriter
	controller *http.ResponseController

	resumeVersion uint64                // the version to resume from; 0 if there is none, or once resume has run
	sent          *topology.Topology    // the topology that the client has, or nil
	leader        *httpjson.LeaderEvent // the last leader event sent, or nil

	failoverRevision uint64              // the last revision that the stream has read from the recorder
	unsentFailovers  []failover.Failover // the failovers that the stream has read but not sent, each at most once
}

// run sends updates until the client disconnects or stops reading, or the handler closes.
func (s *eventStream) run(r *http.Request) {
	changed, unsubscribe := s.handler.node.Subscribe()
	defer unsubscribe()
	failoverChanged, unsubscribeFailovers := s.handler.node.Failovers().Subscribe()
	defer unsubscribeFailovers()
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	leaderPoll := time.NewTicker(leaderPollInterval)
	defer leaderPoll.Stop()
	for {
		if err := s.sendUpdates(); err != nil {
			return
		}
		select {
		case <-changed:
		case <-failoverChanged:
		case <-leaderPoll.C:
		case <-heartbeat.C:
			if err := s.send([]byte(": still here\n\n")); err != nil {
				return
			}
		case <-r.Context().Done():
			return
		case <-s.handler.ctx.Done():
			return
		}
	}
}

// sendUpdates sends the events that bring the client up to date with the topology, the leader and the failovers.
func (s *eventStream) sendUpdates() error {
	t := s.handler.node.Topology()
	if !t.Bootstrapped() {
		return nil
	}
	if err := s.resume(t); err != nil {
		return err
	}
	if s.sent == nil || s.sent.Version != t.Version || s.sent.ClusterID != t.ClusterID {
		if err := s.send(s.handler.feed.encode(s.sent, t)); err != nil {
			return err
		}
		s.sent = t
	}
	if err := s.sendLeader(t); err != nil {
		return err
	}
	return s.sendFailovers(t)
}

// sendLeader sends a "leader" event if the Raft leader or term has changed.
func (s *eventStream) sendLeader(t *topology.Topology) error {
	raftStatus := s.handler.node.Consensus()
	leader := httpjson.LeaderEvent{LeaderID: leaderID(t, raftStatus), Term: raftStatus.Term}
	if s.leader != nil && *s.leader == leader {
		return nil
	}
	s.leader = &leader
	// A leader event has no ID, so the client's Last-Event-ID remains a topology version.
	return s.send(encodeSSE("", "leader", leader))
}

// skipPastFailovers makes the stream start with the next change of a failover, or at resumeVersion. The failover
// of that version may have reached another stage since the client disconnected.
func (s *eventStream) skipPastFailovers() {
	past, revision := s.handler.node.Failovers().ChangedSince(0)
	s.failoverRevision = revision
	if s.resumeVersion != 0 {
		isKnown := func(f failover.Failover) bool { return f.Version < s.resumeVersion }
		s.unsentFailovers = slices.DeleteFunc(past, isKnown)
	}
}

// sendFailovers sends a "failover" event for each failover that has changed. The events omit the list of partitions.
//
// t is the topology that the client has. The recorder can be ahead of t, because it sees each commit first, and because
// a write can block. A failover that is newer than t therefore waits for its topology, which wakes the stream again.
func (s *eventStream) sendFailovers(t *topology.Topology) error {
	s.readFailovers()
	var waiting []failover.Failover
	for _, f := range s.unsentFailovers {
		if f.Version > t.Version {
			waiting = append(waiting, f)
			continue
		}
		if err := s.send(encodeSSE("", "failover", summarizeFailover(f))); err != nil {
			return err
		}
	}
	s.unsentFailovers = waiting
	return nil
}

// readFailovers adds the recorder's changes to unsentFailovers. A new stage of a failover replaces its unsent stage.
// An inherited failover is no news.
func (s *eventStream) readFailovers() {
	changed, revision := s.handler.node.Failovers().ChangedSince(s.failoverRevision)
	s.failoverRevision = revision
	for _, f := range slices.DeleteFunc(changed, func(f failover.Failover) bool { return f.IsInherited }) {
		hasSameID := func(unsent failover.Failover) bool { return unsent.ID == f.ID }
		if i := slices.IndexFunc(s.unsentFailovers, hasSameID); i >= 0 {
			s.unsentFailovers[i] = f
		} else {
			s.unsentFailovers = append(s.unsentFailovers, f)
		}
	}
}

// resume looks up the client's resume version in the history, and sends a "compacted" event if it is
// not there. Only the first call has an effect.
func (s *eventStream) resume(t *topology.Topology) error {
	from := s.resumeVersion
	s.resumeVersion = 0
	if from == 0 {
		return nil
	}
	switch {
	case from == t.Version:
		s.sent = t
	case from < t.Version: // a client that is ahead of this node gets a snapshot instead
		s.sent = s.handler.node.History().Get(from)
	}
	if s.sent != nil {
		return nil
	}
	return s.send(encodeSSE("", "compacted", httpjson.CompactedEvent{From: from, Version: t.Version}))
}

// send writes and flushes p within EventWriteTimeout. That deadline replaces the server's
// WriteTimeout, which would otherwise close the stream.
func (s *eventStream) send(p []byte) error {
	release, err := reserveResponse(s.w, len(p))
	if err != nil {
		return err
	}
	defer release()
	_ = s.controller.SetWriteDeadline(time.Now().Add(EventWriteTimeout))
	if _, err := s.w.Write(p); err != nil {
		return err
	}
	return s.controller.Flush()
}

// encodeSSE encodes one server-sent event. It omits the id field if id is empty.
func encodeSSE(id, name string, data any) []byte {
	body, err := json.Marshal(data)
	if err != nil {
		panic(fmt.Sprintf("http: encode a %s event: %v", name, err)) // no field can fail to encode
	}
	var out []byte
	if id != "" {
		out = fmt.Appendf(out, "id: %s\n", id)
	}
	return fmt.Appendf(out, "event: %s\ndata: %s\n\n", name, body)
}

// eventFeed is the state that all event streams of a handler share. It counts the open streams. It
// also caches the last snapshot and the last delta, so that streams at the same version share one
// encoding.
type eventFeed struct {
	streams longRequests

	lastSnapshot, lastDelta atomic.Pointer[encodedEvent]
}

// encodedEvent is the encoded event that takes a client from before to after.
type encodedEvent struct {
	before, after *topology.Topology
	bytes         []byte
}

// encode returns the encoded event that takes a client from before to after. The event is a snapshot
// if before is nil or belongs to another cluster. The caller must not modify the result.
func (f *eventFeed) encode(before, after *topology.Topology) []byte {
	if before != nil && before.ClusterID != after.ClusterID {
		before = nil
	}
	cached := &f.lastDelta
	if before == nil {
		cached = &f.lastSnapshot
	}
	if e := cached.Load(); e != nil && e.before == before && e.after == after {
		return e.bytes
	}
	e := &encodedEvent{before: before, after: after}
	e.bytes = encodeSSE(strconv.FormatUint(after.Version, 10), "topology", newTopologyEvent(before, after))
	cached.Store(e)
	return e.bytes
}

// newTopologyEvent returns the delta from before to after, or a snapshot of after if before is nil.
func newTopologyEvent(before, after *topology.Topology) httpjson.TopologyEvent {
	config := after.Config
	event := httpjson.TopologyEvent{
		Version: after.Version, Snapshot: before == nil,
		Cluster: httpjson.EventCluster{
			ID: after.ClusterID, Name: config.ClusterName,
			PartitionCount: config.PartitionCount, ReplicationFactor: config.ReplicationFactor,
		},
		Nodes: []httpjson.NodeRecord{}, Partitions: []httpjson.Partition{},
		RefusingWrites: after.WriteRefusal(after.Partitions...),
	}
	if before == nil {
		before = &topology.Topology{}
	}
	event.Since = before.Version
	for _, change := range events.Between(before, after) {
		event.Changes = append(event.Changes, change.String())
	}
	for _, n := range after.Nodes {
		// A topology restored from a Raft snapshot shares no pointers with its predecessor, so nodes with
		// different pointers must be compared by value.
		old := before.Node(n.ID)
		if old != n && (old == nil || !reflect.DeepEqual(*old, *n)) {
			event.Nodes = append(event.Nodes, newNodeRecord(n))
		}
	}
	for _, n := range before.Nodes {
		if after.Node(n.ID) == nil {
			event.RemovedNodes = append(event.RemovedNodes, n.ID)
		}
	}
	for _, change := range topology.Diff(before, after) {
		event.Partitions = append(event.Partitions, describePartition(after, change.After))
	}
	return event
}
