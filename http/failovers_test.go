package http

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var (
	crashTiming = failover.Timing{
		MeasuredBy: "node-1", Origin: failover.OriginConnectionClosed,
		Detected: 400 * time.Microsecond, Committed: 9 * time.Millisecond,
		Served: 21 * time.Millisecond, IsServed: true,
	}
	silenceTiming = failover.Timing{
		MeasuredBy: "node-1", Origin: failover.OriginLastContact,
		Detected: 300 * time.Millisecond, Committed: 510 * time.Millisecond,
		Served: 530 * time.Millisecond, IsServed: true,
	}
)

// failNode commits the failure of a node, and gives the failover a timing.
func (f *fakeNode) failNode(id string, reason topology.DownReason, timing failover.Timing) {
	n := f.Topology().Node(id)
	f.commit(fsm.FailNode{Node: id, UUID: n.UUID, Incarnation: n.Incarnation, Reason: reason})
	f.failovers.CopyTiming(failover.ID{Node: id, Version: f.Topology().Version}, timing)
}

// recoverNode registers a node again, and completes its copies.
func (f *fakeNode) recoverNode(id string) {
	record := *f.Topology().Node(id)
	record.Incarnation++
	f.commit(fsm.RegisterNode{Node: record})
	var copies []fsm.Command
	for i, p := range f.Topology().Partitions {
		if r := p.Replica(id); r != nil {
			copies = append(copies, fsm.Ack{
				Partition: i, Node: id, Incarnation: record.Incarnation, Session: r.Session, Step: fsm.AckCopied,
			})
		}
	}
	f.commit(copies...)
}

func listFailovers(t *testing.T, h *Handler, query string) httpjson.FailoverList {
	t.Helper()
	var list httpjson.FailoverList
	w := get(h, "/failovers"+query)
	if err := json.Unmarshal(w.Body.Bytes(), &list); err != nil || w.Code != http.StatusOK {
		t.Fatalf("got %d %s", w.Code, w.Body)
	}
	return list
}

func TestFailovers_MatchTheGoldenFile(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(5, 5)
		h := newTestHandler(f)
		if body := get(h, "/failovers").Body.String(); !strings.Contains(body, `"failovers":[]`) {
			t.Errorf("got %s, want an empty list", body)
		}
		f.failNode("node-2", topology.DownCrash, crashTiming)
		time.Sleep(4 * time.Second)
		f.recoverNode("node-2")
		f.failNode("node-3", topology.DownSilence, silenceTiming)
		f.failNode("node-4", topology.DownRestarted, failover.Timing{})

		list := listFailovers(t, h, "")
		list.Since = list.Since.UTC()
		for i := range list.Failovers {
			list.Failovers[i].At = list.Failovers[i].At.UTC()
		}
		text, err := json.MarshalIndent(list, "", "  ")
		if err != nil {
			t.Fatal(err)
		}
		golden.Check(t, "testdata/failovers.json", append(text, '\n'))
		if page := listFailovers(t, h, "?offset=1&limit=1").Failovers; len(page) != 1 || page[0].Node != "node-3" {
			t.Errorf("got the page %+v, want only node-3", page)
		}
		wantInResponse(t, f, "/metrics",
			`clusterkit_failovers_total{cause="crash"} 1`, `clusterkit_failovers_total{cause="restarted"} 1`,
			`clusterkit_failovers_total{cause="stopped"} 0`,
			`clusterkit_failover_duration_seconds_count{cause="restarted"} 0`,
			`clusterkit_failover_duration_seconds_sum{cause="crash"} 0.021`,
			`clusterkit_failover_duration_seconds_bucket{cause="silence",le="0.5"} 0`,
			`clusterkit_failover_duration_seconds_bucket{cause="silence",le="0.75"} 1`)
	})
}

func TestFailovers_LimitTheListOfPartitions(t *testing.T) {
	t.Parallel()
	f := newPlacedCluster(3, 3*(maxFailoverPartitions+1))
	f.commit(crashNode2)
	got := listFailovers(t, newTestHandler(f), "").Failovers[0]
	if len(got.Partitions) != maxFailoverPartitions || got.PartitionCount != maxFailoverPartitions+1 {
		t.Errorf("got %d of %d partitions, want all except one", len(got.Partitions), got.PartitionCount)
	}
}

func TestFailoverText(t *testing.T) {
	t.Parallel()
	node := func(timing failover.Timing, refusal topology.WriteRefusal) failover.Failover {
		return failover.Failover{
			ID: failover.ID{Node: "node-3"}, Cause: "silence", PartitionCount: 4, Timing: timing, Refusal: refusal,
			Elapsed: 25 * time.Second,
		}
	}
	served := func(origin failover.Origin, isLate bool) failover.Failover {
		timing := failover.Timing{Origin: origin, Served: 1040 * time.Millisecond, IsServed: true, IsLate: isLate}
		return node(timing, topology.WriteRefusal{})
	}
	quorum := func(cause failover.Cause, isOver bool) failover.Failover {
		return failover.Failover{
			Cause: cause, PartitionCount: 4, AwaitsQuorum: !isOver, Elapsed: 5 * time.Second,
			Timing: failover.Timing{
				MeasuredBy: "node-1", Origin: failover.OriginLastContact,
				Committed: 8 * time.Second, Served: 9 * time.Second, IsServed: isOver,
			},
		}
	}
	for _, test := range []struct {
		failover failover.Failover
		want     string
	}{
		{
			node(failover.Timing{}, topology.WriteRefusal{Offline: 1, TooFewInSync: 2}),
			"node-3 (silence): 3 of 4 partitions refuse writes (1 offline, 2 with too few in-sync replicas), " +
				"for 25s so far",
		},
		{served(failover.OriginElection, false), "node-3 (silence): 4 partitions served again after at least 1s"},
		{served(failover.OriginCommit, true), "node-3 (silence): 4 partitions served again after an unknown time"},
		{served(failover.OriginQuorumLost, false), "node-3 (silence): 4 partitions served again after about 1s"},
		{quorum(failover.CauseQuorumLost, false), "no quorum: node-1 has reached none for 5s so far"},
		{quorum(failover.CauseQuorumLost, true), "no quorum for 8s: 4 partitions served again within 9s"},
		{
			quorum(failover.CauseCutOff, true),
			"cut off: node-1 reached no quorum for 9s, and the other nodes marked it as down",
		},
	} {
		if got := failoverText(test.failover); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}

// nextFailover returns the text of the next failover event.
func (c *eventClient) nextFailover() string {
	c.t.Helper()
	for {
		if name, _, data := c.next(); name == "failover" {
			var f httpjson.Failover
			if err := json.Unmarshal(data, &f); err != nil {
				c.t.Fatal(err)
			}
			return f.Text
		}
	}
}

func TestFailovers_InheritedOnesAreListedButNoEvents(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(5, 5)
		h := newTestHandler(f)
		stream := openEvents(t, servePipes(t, h), "/events")
		stream.nextTopology()
		old := failover.Failover{Node: "node-3", Version: 1, At: time.Unix(1, 0), Timing: crashTiming}
		f.failovers.Inherit([]failover.Failover{old}, 1)
		if list := listFailovers(t, h, ""); len(list.Failovers) != 1 || !list.Since.Equal(old.At) {
			t.Errorf("got %+v, want one failover since %v", list, old.At)
		}
		f.failNode("node-2", topology.DownCrash, crashTiming)
		if got := stream.nextFailover(); !strings.HasPrefix(got, "node-2") {
			t.Errorf("the stream reports %q, want only the new failover", got)
		}
	})
}

func TestEvents_ReportFailovers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(5, 5)
		server := servePipes(t, newTestHandler(f))
		f.failNode("node-2", topology.DownCrash, crashTiming)
		const first = "node-2 (crash): 1 partition served again after 21ms"
		// A client that has version 5 may have disconnected before the failover of that version had a duration.
		for _, from := range []string{"4", "5"} {
			if got := openEvents(t, server, "/events?from="+from).nextFailover(); got != first {
				t.Errorf("a stream from version %s reports %q, want %q", from, got, first)
			}
		}

		stream := openEvents(t, server, "/events")
		stream.nextTopology()
		f.failNode("node-4", topology.DownSilence, failover.Timing{})
		if got := stream.nextFailover(); !strings.HasPrefix(got, "node-4") || !strings.HasSuffix(got, "yet") {
			t.Errorf("a new stream reports %q, want only the later failover", got)
		}
		time.Sleep(time.Millisecond)
		timedAt := time.Now()
		f.failovers.CopyTiming(failover.ID{Node: "node-4", Version: f.Topology().Version}, silenceTiming)
		if got := stream.nextFailover(); !strings.HasSuffix(got, "within 530ms") || time.Since(timedAt) != 0 {
			t.Errorf("got %q after %v, want the duration immediately", got, time.Since(timedAt))
		}
	})
}

// TestEvents_FailoverFollowsItsTopology commits a failure while the stream is blocked in the write of an older event.
func TestEvents_FailoverFollowsItsTopology(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(5, 5)
		stream := openEvents(t, servePipes(t, newTestHandler(f)), "/events")
		synctest.Wait()
		f.failNode("node-2", topology.DownCrash, crashTiming)
		var got []string
		for range 4 {
			name, _, _ := stream.next()
			got = append(got, name)
		}
		if want := []string{"topology", "leader", "topology", "failover"}; !slices.Equal(got, want) {
			t.Errorf("got the events %v, want %v", got, want)
		}
	})
}

// TestEvents_SlowClientSkipsToLatestStage lets a missed failover reach a new stage before the stream has sent it.
func TestEvents_SlowClientSkipsToLatestStage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		f := newPlacedCluster(5, 5)
		f.failNode("node-2", topology.DownCrash, failover.Timing{})
		stream := openEvents(t, servePipes(t, newTestHandler(f)), "/events?from=4")
		synctest.Wait()
		f.failovers.CopyTiming(failover.ID{Node: "node-2", Version: f.Topology().Version}, crashTiming)
		if got, want := stream.nextFailover(), "node-2 (crash): 1 partition served again after 21ms"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
