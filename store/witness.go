package store

import (
	"context"
	"encoding/json"
	"hash/fnv"
	"io"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Witnesses
//
// Suppose that all nodes crash, and that an operator restores the volume of one from last night's snapshot. Its
// database and its DataDir agree, so it looks like the others, and would be in sync without a day's writes.
//
// The other nodes know better. A node tells each new bookmark to those with which it shares a partition, and they keep
// it in DataDir. After a restart, it asks them for the last one that they have heard; see inquiry. If that is ahead of
// its database, it reports a loss of data.
//
// A bookmark advances after a change, and is told and saved after that. So a snapshot passes if it lacks only the
// changes of the last second before all its witnesses crash.

const (
	stampBytes = 16
	// witnessRequestTimeout limits one request to a witness.
	witnessRequestTimeout = 3 * time.Second
	// saveBurst is how many new stamps a witness saves without a pause, so that a short burst of writes is soon safe.
	saveBurst = 16
	// maxFormerIDs is how many replaced databases of one node a witness remembers.
	maxFormerIDs = 8
)

// stamp is a bookmark in a fixed number of bytes. The zero value says nothing.
type stamp struct{ ID, Count uint64 }

func stampOf(b bookmark) stamp {
	id := fnv.New64a()
	_, _ = id.Write([]byte(b.ID)) // It never fails.
	return stamp{ID: id.Sum64(), Count: b.Count}
}

func (s stamp) isAheadOf(other stamp) bool { return s.ID == other.ID && s.Count > other.Count }

func appendStamp(b []byte, s stamp) []byte {
	return byteOrder.AppendUint64(byteOrder.AppendUint64(b, s.ID), s.Count)
}

func decodeStamp(b []byte) stamp {
	return stamp{ID: byteOrder.Uint64(b), Count: byteOrder.Uint64(b[8:])}
}

// heardStamps is what a witness knows about the databases of one node. It is immutable.
type heardStamps struct {
	Last stamp
	// FormerIDs has the IDs that the node has replaced after a loss of data, oldest first.
	FormerIDs []uint64 `json:",omitempty"`
}

// with returns h after the node has told a stamp.
func (h heardStamps) with(next stamp) heardStamps {
	if h.Last != (stamp{}) && h.Last.ID != next.ID {
		former := slices.DeleteFunc(slices.Clone(h.FormerIDs), func(id uint64) bool { return id == next.ID })
		h.FormerIDs = append(former[max(0, len(former)-maxFormerIDs+1):], h.Last.ID)
	}
	h.Last = next
	return h
}

// about returns the stamp with which to compare a database. It is ahead of every database that has been replaced.
func (h heardStamps) about(id uint64) stamp {
	if slices.Contains(h.FormerIDs, id) {
		return stamp{ID: id, Count: math.MaxUint64}
	}
	return h.Last
}

// witnessState is the part of the record that is about witnesses. Release 0.1.0 ignores it.
type witnessState struct {
	// Heard is by node ID. Like Held, it stays true if this node's own database is lost.
	Heard map[string]heardStamps `json:",omitempty"`
	// Held has the partitions that this DataDir is assigned, and of which it has had a complete replica.
	Held []int `json:",omitempty"`
	// Doubted is the bookmark about which the node has yet to finish its inquiry, or zero. It outlasts a crash, because
	// each start advances the bookmark, which would overtake the one that the witnesses have heard.
	Doubted stamp `json:",omitzero"`
}

// heldIn returns the next value of witnessState.Held.
func heldIn(t *topology.Topology, nodeID string, before []int) (held []int) {
	for _, p := range t.Partitions {
		_, hasHeld := slices.BinarySearch(before, p.Index)
		if r := p.Replica(nodeID); r != nil && (!r.Emptied || hasHeld) {
			held = append(held, p.Index)
		}
	}
	return held
}

// witness remembers the bookmarks of other nodes. It is safe for concurrent use.
type witness struct {
	inquiry inquiry

	advanced wakeup.Set    // signals a new value of ownStamp
	unsaved  chan struct{} // wakes saveHeard

	mu    sync.Mutex
	state witnessState
}

func newWitness() *witness {
	return &witness{unsaved: make(chan struct{}, 1), state: witnessState{Heard: make(map[string]heardStamps)}}
}

// inherit takes over what the last process has heard and held.
func (w *witness) inherit(last witnessState) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.Copy(w.state.Heard, last.Heard)
	w.state.Held, w.state.Doubted = last.Held, last.Doubted
}

func (w *witness) setDoubted(doubted stamp) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.Doubted = doubted
}

// snapshot returns a copy of the state.
func (w *witness) snapshot() witnessState {
	w.mu.Lock()
	defer w.mu.Unlock()
	state := w.state
	state.Heard = maps.Clone(state.Heard)
	return state
}

// follow updates Held, and forgets the nodes that have left the cluster. t must list this process.
func (w *witness) follow(t *topology.Topology, nodeID string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.state.Heard, func(other string, _ heardStamps) bool { return t.Node(other) == nil })
	if held := heldIn(t, nodeID, w.state.Held); !slices.Equal(held, w.state.Held) {
		w.state.Held = held
		wakeup.Signal(w.unsaved)
	}
}

// listen returns a function that takes the stamps of one link. It needs no lock for a repeated stamp.
func (w *witness) listen(nodeID string) func(stamp) {
	var last stamp
	return func(next stamp) {
		if next == last || next == (stamp{}) {
			return
		}
		last = next
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.state.Heard[nodeID].about(next.ID).isAheadOf(next) {
			w.hearLocked(nodeID, next)
		}
	}
}

func (w *witness) hearLocked(nodeID string, next stamp) {
	if heard := w.state.Heard[nodeID]; heard.Last != next {
		w.state.Heard[nodeID] = heard.with(next)
		wakeup.Signal(w.unsaved)
	}
}

// witnessRequest has one of its fields. Release 0.1.0 sends none, and ignores them.
type witnessRequest struct {
	// Doubted asks about a database.
	Doubted stamp `json:",omitzero"`
	// Told is the sender's bookmark. It replaces even a higher one, because the cluster has accepted this database.
	Told stamp `json:",omitzero"`
}

// testimony is the response to a witnessRequest. That of release 0.1.0 has only the stamp.
type testimony struct {
	stamp
	Held []int `json:",omitempty"`
}

// answer handles the request of a node.
func (w *witness) answer(nodeID string, request witnessRequest) testimony {
	w.mu.Lock()
	defer w.mu.Unlock()
	if request.Told != (stamp{}) {
		w.hearLocked(nodeID, request.Told)
		return testimony{}
	}
	return testimony{stamp: w.state.Heard[nodeID].about(request.Doubted.ID), Held: w.state.Held}
}

// nodeIDOf returns the node that has opened an accepted connection.
func nodeIDOf(conn net.Conn) string {
	if stream, ok := conn.(interface{ NodeID() string }); ok {
		return stream.NodeID()
	}
	return ""
}

// courier exchanges bookmarks with the other nodes, and saves theirs.
type courier struct{ *Store }

// serveWitness responds to one witnessRequest.
func (s courier) serveWitness(_ context.Context, conn net.Conn) error {
	var request witnessRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxJSONBytes)).Decode(&request); err != nil {
		return err
	}
	return respond(conn, s.witness.answer(nodeIDOf(conn), request))
}

func (s courier) callWitness(ctx context.Context, nodeID string, request witnessRequest) (testimony, error) {
	ctx, cancel := context.WithTimeout(ctx, witnessRequestTimeout)
	defer cancel()
	var response testimony
	err := s.request(ctx, nodeID, witnessProtocol, request, &response)
	return response, err
}

// ownStamp returns what this node tells the witnesses. It says nothing until its inquiry has ended, because they would
// otherwise answer with a bookmark of this process.
func (s *Store) ownStamp() stamp {
	if s.bookmarks != nil && s.witness.inquiry.isClosed.Load() {
		if b := s.bookmarks.expected.Load(); b != nil {
			return stampOf(*b)
		}
	}
	return stamp{}
}

// saveHeard writes the state of the witness to DataDir, until the node stops.
func (s courier) saveHeard() {
	limiter := rate.NewLimiter(rate.Every(probeInterval), saveBurst)
	for wakeup.Wait(s.lifetime, s.witness.unsaved) && limiter.Wait(s.lifetime) == nil {
		if s.bookmarks.rewriteRecord(s.lifetime) != nil { // The next advance logs such an error.
			wakeup.Signal(s.witness.unsaved)
		}
	}
}

// witnessesOf returns the nodes that share a partition with a node, sorted by ID.
func witnessesOf(t *topology.Topology, nodeID string) []string {
	witnesses := make(map[string]bool)
	for _, p := range t.Partitions {
		if p.Replica(nodeID) != nil {
			for _, r := range p.Replicas {
				witnesses[r.Node] = true
			}
		}
	}
	delete(witnesses, nodeID)
	return slices.Sorted(maps.Keys(witnesses))
}
