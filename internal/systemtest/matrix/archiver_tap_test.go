package matrix

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// roundTap reads the responses to the archiver's requests for changes, as they pass on the wire. Whether a gap is
// needless depends on the topology at that time, which the archive does not record. It is safe for concurrent use.
type roundTap struct {
	world *world

	mu   sync.Mutex
	seen tappedRounds
	// readAt has, for each position of the archiver, a topology from before it last reached the end of that log.
	readAt map[logPlace]*clusterkit.Topology
}

type logPlace struct {
	partition int
	position  tablebackup.Position
}

// tappedRounds sums up the responses.
type tappedRounds struct {
	pages, interruptions int
	// roundsWithGaps counts those that have skipped entries. Each is a reason for one export.
	roundsWithGaps int
	needlessGaps   []string
}

func newRoundTap(w *world) *roundTap {
	return &roundTap{world: w, readAt: make(map[logPlace]*clusterkit.Topology)}
}

func (t *roundTap) result() tappedRounds {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seen
}

func (t *roundTap) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := t.world.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	before := t.world.topology()
	return &tappedConn{Conn: conn, onClose: func(sent, received io.Reader) {
		if request, changes, ok := parseRound(sent, received); ok {
			t.add(request, changes, before)
		}
	}}, nil
}

// add takes one round. before is the topology when its request was sent.
func (t *roundTap) add(request *tablebackup.ChangesRequest, changes tablebackup.Changes, before *clusterkit.Topology) {
	now := t.world.topology()
	t.mu.Lock()
	defer t.mu.Unlock()
	if changes.Interruption != "" {
		t.seen.interruptions++
	}
	hasGap := false
	for _, page := range changes.Pages {
		t.seen.pages++
		var then *clusterkit.Topology // It stays nil if the archiver only asks where the log ends.
		if page.Partition < len(request.Positions) {
			then = t.readAt[logPlace{page.Partition, request.Positions[page.Partition]}]
		}
		if page.Gap != "" && then != nil {
			hasGap = true
			if node := keeperOfEntries(page.Partition, then, now); node != "" {
				t.seen.needlessGaps = append(t.seen.needlessGaps,
					fmt.Sprintf("%s has the entries of partition %d, but %s", node, page.Partition, page.Gap))
			}
		}
		if !page.More {
			then = before
		}
		t.readAt[logPlace{page.Partition, page.Through}] = then
	}
	if hasGap {
		t.seen.roundsWithGaps++
	}
}

// keeperOfEntries returns a node that has a partition's entries between two topologies, or "". That is one which is in
// sync in both, unless it has moved away and back. It may have restarted once, because it then replays its log, and no
// event writes enough to trim that.
func keeperOfEntries(partition int, then, now *clusterkit.Topology) (node string) {
	if now == nil || len(then.Partitions) != len(now.Partitions) {
		return "" // No node runs, or an interruption is due.
	}
	canMove := max(len(then.Nodes), len(now.Nodes)) > now.Config.ReplicationFactor
	for _, old := range then.Partitions[partition].Replicas {
		r := now.Partitions[partition].Replica(old.Node)
		if r == nil || r.State != clusterkit.ReplicaInSync || old.State != clusterkit.ReplicaInSync {
			continue
		}
		was, is := then.Node(r.Node), now.Node(r.Node)
		hasStayed := is.UUID == was.UUID && (r.Session == old.Session || !canMove)
		if hasStayed && is.Incarnation <= was.Incarnation+1 {
			return r.Node
		}
	}
	return ""
}

// tappedConn records one request and its response. Close passes them to onClose.
type tappedConn struct {
	net.Conn
	onClose func(request, response io.Reader)

	mu                sync.Mutex
	request, response bytes.Buffer
}

func (c *tappedConn) Write(b []byte) (int, error) {
	c.record(&c.request, b)
	return c.Conn.Write(b)
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.record(&c.response, b[:n])
	return n, err
}

func (c *tappedConn) record(to *bytes.Buffer, b []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	to.Write(b)
}

func (c *tappedConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onClose(&c.request, &c.response) // A second call finds them empty.
	return c.Conn.Close()
}

// parseRound decodes a request for changes and its response. ok is false for another request, and for one that failed.
func parseRound(sent, received io.Reader) (_ *tablebackup.ChangesRequest, _ tablebackup.Changes, ok bool) {
	var export struct{ From string }
	var page struct{ Data tablebackup.Changes }
	request, err := http.ReadRequest(bufio.NewReader(sent))
	if err != nil || json.NewDecoder(request.Body).Decode(&export) != nil {
		return nil, page.Data, false
	}
	cursor, _ := tablebackup.ParseChangesCursor(export.From) // The node reports the error.
	response, err := http.ReadResponse(bufio.NewReader(received), request)
	if err != nil {
		return nil, page.Data, false
	}
	defer func() { _ = response.Body.Close() }()
	ok = cursor != nil && response.StatusCode == http.StatusOK && json.NewDecoder(response.Body).Decode(&page) == nil
	return cursor, page.Data, ok
}
