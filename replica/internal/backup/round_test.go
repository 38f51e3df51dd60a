package backup

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

const roundTrip = 70 * time.Millisecond

// fakeCluster has the nodes a, b and c, which take turns as primaries, and d, which only follows. It implements
// router.Cluster and router.Transport.
type fakeCluster struct {
	topology *topology.Topology
	// old, hanging and backlogged each name a node, or are empty.
	old, hanging, backlogged string

	mu       sync.Mutex
	requests map[string]int
}

func newFakeCluster(partitions int) *fakeCluster {
	t := &topology.Topology{Version: 1}
	for _, id := range []string{"a", "b", "c", "d"} {
		t.Nodes = append(t.Nodes, &topology.Node{ID: id, State: topology.NodeActive})
	}
	for i := range partitions {
		primary := t.Nodes[i%3].ID
		t.Partitions = append(t.Partitions,
			&topology.Partition{Primary: primary, Replicas: []topology.Replica{{Node: primary}, {Node: "d"}}})
	}
	return &fakeCluster{topology: t, requests: make(map[string]int)}
}

func (c *fakeCluster) Routes() router.Routes   { return router.RoutesOf(c.topology) }
func (*fakeCluster) Refresh()                  {}
func (*fakeCluster) Err() error                { return nil }
func (*fakeCluster) Diagnose() error           { return nil }
func (*fakeCluster) Review(router.Routes) bool { return false }

func (*fakeCluster) WaitVersion(ctx context.Context, _ uint64) error {
	<-ctx.Done()
	return ctx.Err()
}

func (c *fakeCluster) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
	if err := request.Validate(); err != nil {
		panic(err)
	}
	c.mu.Lock()
	c.requests[node]++
	c.mu.Unlock()
	if node == c.hanging {
		<-ctx.Done()
	}
	if !wakeup.Sleep(ctx, roundTrip) {
		return ctx.Err()
	}
	var pages protocol.LogPages
	for _, p := range request.Logs.Positions {
		if p.IsWanted {
			pages = append(pages, protocol.LogPage{Partition: p.Partition})
		}
	}
	*response = protocol.Response{Result: pages.Encode(), More: node == c.backlogged}
	if node == c.old && request.Op == protocol.OpReadLogs {
		*response = protocol.Response{Status: protocol.StatusInvalid}
	}
	return nil
}

// The times are virtual, so they count round trips and timeouts.
func TestReadRound_AsksEachNodeOnce(t *testing.T) {
	const partitions = 900
	once := map[string]int{"a": 1, "b": 1, "c": 1, "d": 1}
	for name, test := range map[string]struct {
		old, hanging, backlogged string
		pages                    int
		requests                 map[string]int
		took                     time.Duration
	}{
		"sound":                {pages: 900, requests: once, took: roundTrip},
		"a follower hangs":     {hanging: "d", pages: 900, requests: once, took: roundTrip},
		"a primary hangs":      {hanging: "b", pages: 600, requests: once, took: pageTimeout},
		"a hang and a backlog": {hanging: "b", backlogged: "a", pages: 600, requests: once, took: silentTimeout},
		"a node runs 0.1.0": {
			old: "b", pages: 900, requests: map[string]int{"a": 1, "b": 301, "c": 1, "d": 1}, took: 11 * roundTrip,
		},
	} {
		bubble.Test(t, func(t *testing.T) {
			c := newFakeCluster(partitions)
			c.old, c.hanging, c.backlogged = test.old, test.hanging, test.backlogged
			tasks := wakeup.NewTaskGroup(context.Canceled)
			defer tasks.Close()
			m := &Manager{router: router.New(router.Config{Cluster: c, Transport: c, Tasks: tasks})}
			positions := make([]tablebackup.Position, partitions)
			m.readRound(t.Context(), c.topology, 1, positions)
			synctest.Wait()
			clear(c.requests)

			started := time.Now()
			got := m.readRound(t.Context(), c.topology, 1, positions)
			took := time.Since(started)
			synctest.Wait()
			if len(got.pages) != test.pages || got.isFull != (test.backlogged != "") || took != test.took {
				t.Errorf("%s: got %d pages after %v, and isFull is %t", name, len(got.pages), took, got.isFull)
			}
			if !maps.Equal(c.requests, test.requests) {
				t.Errorf("%s: got the requests %v, want %v", name, c.requests, test.requests)
			}
		})
	}
}

func TestPlanRound_GivesTheRoomToTheBacklogs(t *testing.T) {
	const third, half = roundRoom / 3, roundRoom / 2
	for name, test := range map[string]struct {
		reader uint64
		last   map[string]nodeOutcome
		want   []int
	}{
		"no backlog":   {1, nil, []int{third, third, third, third}},
		"no reader":    {0, nil, []int{third, third, third}},
		"one backlog":  {0, map[string]nodeOutcome{"b": nodeBacklogged}, []int{third, protocol.MaxLogsBytes, third}},
		"two backlogs": {0, map[string]nodeOutcome{"a": nodeBacklogged, "b": nodeBacklogged}, []int{half, half, third}},
	} {
		var got []int
		positions := make([]tablebackup.Position, 6)
		for _, visit := range planRound(newFakeCluster(6).topology, test.reader, positions, test.last) {
			got = append(got, visit.logs.MaxBytes)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
