package http

import (
	"encoding/json"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestEvents_CompactedPrecedesSnapshot checks that a client gets exactly one "compacted" event if its
// resume version is not in the history, and none otherwise.
func TestEvents_CompactedPrecedesSnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const retained = 8
		f := newFakeNode() // at version 4
		f.historyLimit = retained
		h := newTestHandler(f)
		p := servePipes(t, h)
		watcher := openEvents(t, p, "/events")
		for i := range retained + 2 {
			f.commit(registerNode(3 + i))
			watcher.nextTopology()
		}
		newest := f.Topology().Version
		for _, tc := range []struct {
			what      string
			ahead     int // the client's version minus the newest version
			byHeader  bool
			compacted bool
		}{
			{"the newest", 0, true, false},
			{"the oldest retained", 1 - retained, false, false},
			{"just before the oldest", -retained, false, true},
			{"just before the oldest, by header", -retained, true, true},
			{"ahead of this node", 7, true, true},
		} {
			from := newest + uint64(tc.ahead)
			target, headers := "/events?from="+formatVersion(from), []string(nil)
			if tc.byHeader {
				target, headers = "/events", []string{"Last-Event-ID", formatVersion(from)}
			}
			c := openEvents(t, p, target, headers...)
			name, id, data := c.next()
			var e httpjson.CompactedEvent
			if name == "compacted" {
				err := json.Unmarshal(data, &e)
				if err != nil || e.From != from || e.Version != newest || id != "" {
					t.Errorf("%s: got %s, id %q, %v; want from %d, version %d, no id",
						tc.what, data, id, err, from, newest)
				}
				if next := c.nextTopology(); !next.Snapshot || next.Version != newest {
					t.Errorf("%s: got next event %+v, want a snapshot of version %d", tc.what, next, newest)
				}
			}
			if (name == "compacted") != tc.compacted {
				t.Errorf("%s: got event %s %s, want compacted = %t", tc.what, name, data, tc.compacted)
			}
			f.commit(registerNode(100 + int(newest))) // the stream must continue without another "compacted"
			newest++
			watcher.nextTopology()
			for name, _, _ = c.next(); name != "topology"; name, _, _ = c.next() {
				if name == "compacted" {
					t.Errorf("%s: got a second compacted event", tc.what)
				}
			}
			_ = c.conn.Close()
		}
	})
}

// TestEvents_CompactedBeforeFirstTopology covers a client that reconnects to a freshly started node,
// which is behind the client.
func TestEvents_CompactedBeforeFirstTopology(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newUnbootstrappedNode()
		c := openEvents(t, servePipes(t, newTestHandler(f)), "/events?from=7")
		synctest.Wait()
		f.commit(fsm.Bootstrap{
			ClusterID: "C", Config: topology.Config{ClusterName: "late", PartitionCount: 1, ReplicationFactor: 1},
			Hash: "md5",
		})
		if name, _, data := c.next(); name != "compacted" || string(data) != `{"from":7,"version":1}` {
			t.Errorf("got event %s %s, want compacted from 7 to 1", name, data)
		}
	})
}

func formatVersion(v uint64) string { return strconv.FormatUint(v, 10) }
