package store

import (
	"context"
	"encoding/json"
	"hash/fnv"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Witnesses
//
// Suppose that two nodes fail, and that an operator restores the volume of one from last night's snapshot. Its database
// and its DataDir agree, so it looks like a node that has only crashed, and would be in sync without a day's writes.
//
// The third node knows better, because each message and each reply has the sender's bookmark. So after a crash, a node
// asks the other replicas for the last one that they have heard, before it becomes a primary. If that is ahead of its
// database, it reports a loss of data.
//
// This catches the usual case, and proves nothing. A witness remembers only while it runs, may not respond in time, and
// hears only from the nodes with which it exchanges changes.

const (
	stampBytes = 16
	// witnessTimeout is how long a promotion after a crash may wait for a witness that does not respond.
	witnessTimeout = time.Second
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

// witness remembers the bookmarks of other nodes. It is safe for concurrent use.
type witness struct {
	// asked is closed once the node has asked its own witnesses, or needs none.
	asked chan struct{}

	mu    sync.Mutex
	heard map[string]stamp // by node ID
}

func newWitness() *witness {
	return &witness{asked: make(chan struct{}), heard: make(map[string]stamp)}
}

// listen returns a function that takes the stamps of one connection. It needs no lock for a repeated stamp.
func (w *witness) listen(nodeID string) func(stamp) {
	var last stamp
	return func(next stamp) {
		if next == last || next == (stamp{}) {
			return
		}
		last = next
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.heard[nodeID].isAheadOf(next) {
			w.heard[nodeID] = next
		}
	}
}

// nodeIDOf returns the node that has opened an accepted connection.
func nodeIDOf(conn net.Conn) string {
	if stream, ok := conn.(attach.Stream); ok {
		return stream.NodeID()
	}
	return ""
}

// serveWitness tells a node the last bookmark that this one has heard from it.
func (s *Store) serveWitness(_ context.Context, conn net.Conn) error {
	if err := json.NewDecoder(io.LimitReader(conn, maxJSONBytes)).Decode(&struct{}{}); err != nil {
		return err
	}
	s.witness.mu.Lock()
	heard := s.witness.heard[nodeIDOf(conn)]
	s.witness.mu.Unlock()
	return respond(conn, heard)
}

// ownStamp returns what this node tells the witnesses. It says nothing until it has asked them, because they would
// otherwise answer with a bookmark of this process.
func (s *Store) ownStamp() stamp {
	select {
	case <-s.witness.asked:
		if s.bookmarks != nil {
			if b := s.bookmarks.expected.Load(); b != nil {
				return stampOf(*b)
			}
		}
	default:
	}
	return stamp{}
}

// askWitnesses reports a loss of data if the database is older than another node remembers. It closes s.witness.asked.
func (s *Store) askWitnesses() {
	if s.bookmarks == nil || s.bookmarks.afterCrash == (bookmark{}) {
		close(s.witness.asked)
		return
	}
	if s.awaitRegistration() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.lifetime, witnessTimeout)
	defer cancel()
	var requests sync.WaitGroup
	var isOld atomic.Bool
	for nodeID := range witnessesOf(s.ownership.Topology(), s.host.ID()) {
		requests.Go(func() {
			var heard stamp
			err := s.request(ctx, nodeID, witnessProtocol, struct{}{}, &heard)
			if err == nil && heard.isAheadOf(stampOf(s.bookmarks.afterCrash)) {
				isOld.Store(true)
			}
		})
	}
	if requests.Wait(); isOld.Load() {
		_ = s.bookmarks.distrust(s.lifetime) // The node serves nothing from here on, and a probe does what has failed.
	}
	close(s.witness.asked)
}

// awaitWitness returns when the node may serve a partition as its primary. It fails only if ctx ends.
func (s *Store) awaitWitness(ctx context.Context, _ int) error {
	if !wakeup.Wait(ctx, s.witness.asked) {
		return ctx.Err()
	}
	return nil
}

// witnessesOf returns the active nodes that share a partition with a node.
func witnessesOf(t *topology.Topology, nodeID string) map[string]bool {
	witnesses := make(map[string]bool)
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			if r.Node != nodeID && p.Replica(nodeID) != nil && t.Active(r.Node) {
				witnesses[r.Node] = true
			}
		}
	}
	return witnesses
}
