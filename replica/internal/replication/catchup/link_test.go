package catchup

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func TestLink_IsCongestedAfterSlowDelivery(t *testing.T) {
	tests := map[string]struct {
		match          uint64
		ended, checked uptime.Time
		want           bool
	}{
		"slow":             {1, time.Second, time.Second, true},
		"fast":             {1, slowDeliveryTime, slowDeliveryTime, false},
		"not acknowledged": {0, time.Second, time.Second, false},
		"long ago":         {1, time.Second, 2 * time.Second, false},
	}
	for name, test := range tests {
		clock := new(uptime.Clock)
		advanceTo := func(now time.Duration) {
			for clock.Now() < now {
				clock.Advance(clock.Now() + uptime.TickInterval)
			}
		}
		link := NewTracker(NewLog(Config{}, Env{Clock: clock})).Link("b")
		link.deliveries = []*delivery{{
			state: deliverySent, piece: &piece{last: replog.Position{Index: 1}},
			copy: &Copy{follower: &replog.Follower{Match: test.match}, isRemoved: true},
		}}
		advanceTo(test.ended)
		link.Tick()
		advanceTo(test.checked)
		if link.IsCongested() {
			t.Errorf("%s: a link without deliveries is congested", name)
		}
		link.deliveries = append(link.deliveries, &delivery{})
		if got := link.IsCongested(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestLink_KeepsOneWindowOfPiecesInFlight(t *testing.T) {
	c := newCluster(t)
	c.stayAway(10)
	var inFlight []replog.Append
	fill := func() {
		for message, ok := c.nextAppend(); ok; message, ok = c.nextAppend() {
			inFlight = append(inFlight, message)
		}
	}
	const want = windowBytes / (entriesPerPiece * kB)
	if fill(); len(inFlight) != want {
		t.Fatalf("%d pieces are in flight, want %d", len(inFlight), want)
	}
	c.deliver(inFlight[0])
	if fill(); len(inFlight) != want+1 {
		t.Fatalf("an acknowledgement has made room for %d pieces, want 1", len(inFlight)-want)
	}

	// The connection loses the others. A new round must not wait for their acknowledgements.
	c.primary.Probe(c.follower)
	c.wantOutcome(false)
}

func TestLink_SendsNothingToAPausedOrRemovedCopy(t *testing.T) {
	c := newCluster(t)
	c.stayAway(5)
	c.isPaused = true
	c.copy.Schedule()
	if c.runTasks(); c.link.HasPiece() {
		t.Fatal("a paused follower gets a piece")
	}
	c.isPaused = false
	c.copy.Schedule()
	if c.runTasks(); !c.link.HasPiece() {
		t.Fatal("the follower gets no piece after its pause")
	}
	c.copy.Remove()
	if _, _, ok := c.link.NextAppend(1 << 20); ok {
		t.Error("a removed follower gets a piece")
	}
}

func TestWindow_IsSharedByTheCopiesToANode(t *testing.T) {
	c := newCluster(t)
	cluster := enginetest.Topology("node-1", "node-3")
	lagging := cluster.Partitions[0]
	lagging.Replicas[1].State = topology.ReplicaLagging
	foreign := &topology.Partition{Primary: "node-2", Replicas: lagging.Replicas}
	cluster.Partitions = append(cluster.Partitions, lagging, foreign)
	for range 2 {
		if c.tracker.SetTopology(cluster, "node-1"); c.copy.Window() != windowBytes/2 {
			t.Errorf("one of two copies has a window of %d bytes", c.copy.Window())
		}
	}
	if c.primary.Require(c.follower); c.copy.Window() != windowBytes {
		t.Errorf("a follower that commits wait for has a window of %d bytes", c.copy.Window())
	}
	if c.tracker.SetTopology(enginetest.Topology("node-1"), "node-1"); len(c.tracker.links) != 0 {
		t.Error("the tracker remembers a node that has left")
	}
}
