package tablestate

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// tickFor lets time pass. It calls work after each tick.
func (n *singleNode) tickFor(d time.Duration, work func()) {
	for range d / uptime.TickInterval {
		n.Advance(n.now() + uptime.TickInterval)
		n.Tick()
		work()
	}
}

func TestFullDisk_ExpiresOnlyKeysThatNoClientRenews(t *testing.T) {
	lease := protocol.Key{Table: "t", Name: "a"} // Its TTL is one second.
	for name, test := range map[string]struct {
		refused    protocol.Mutation
		wantExists bool
	}{
		"renewal":            {protocol.Mutation{Key: lease, TTL: time.Second}, true},
		"removal of the TTL": {protocol.Mutation{Key: lease, TTL: protocol.NoTTL}, true},
		"new key":            {protocol.Mutation{Key: protocol.Key{Table: "t", Name: "new"}, TTL: time.Hour}, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSampleNode(t)
			settle := func() { n.must(n.settle()) }
			get := protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{lease}}
			n.Lag().Disk().SetFull(true)
			for i := range byte(6) {
				op := n.submit(writeRequest(protocol.Call{ID: protocol.CallID{i, 2}}, test.refused))
				if op.Response.Status != protocol.StatusFull {
					t.Fatalf("got %+v, want StatusFull", op.Response)
				}
				n.tickFor(500*time.Millisecond, settle)
			}
			if exists := n.submit(get).Response.Records[0].Exists; exists != test.wantExists {
				t.Errorf("the key exists: %t, want %t", exists, test.wantExists)
			}

			n.tickFor(2*time.Second, settle)
			if n.submit(get).Response.Records[0].Exists {
				t.Error("the key has not expired after the renewals have ended")
			}
		})
	}
}

// A full cache must free its space although some of its keys are in use.
func TestFullDisk_ExpiresOtherKeysWhileOneIsRenewed(t *testing.T) {
	n := newSampleNode(t)
	settle := func() { n.must(n.settle()) }
	exists := func(key protocol.Key) bool {
		get := protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{key}}
		return n.submit(get).Response.Records[0].Exists
	}
	renewed := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "a"}, TTL: time.Second}
	idle := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "idle"}, TTL: 3 * time.Second}
	n.submit(writeRequest(protocol.Call{ID: protocol.CallID{0, 3}}, idle))

	n.Lag().Disk().SetFull(true)
	const interval = 500 * time.Millisecond
	for i := range byte(9) {
		if elapsed := time.Duration(i) * interval; elapsed < idle.TTL && !exists(idle.Key) {
			t.Fatalf("the idle key has expired after %v", elapsed)
		}
		n.submit(writeRequest(protocol.Call{ID: protocol.CallID{i, 2}}, renewed))
		n.tickFor(interval, settle)
	}
	if exists(idle.Key) {
		t.Error("the idle key has not expired")
	}

	n.Lag().Disk().SetFull(false)
	n.tickFor(interval, settle)
	if !exists(renewed.Key) {
		t.Error("the renewed key has expired before its client could write again")
	}
	n.tickFor(time.Second, settle)
	if count := n.expirations["t"]; count == nil || *count != 2 {
		t.Error("the sweep has not expired both keys")
	}
}

func TestClock_StopsWhileWritesAreStuck(t *testing.T) {
	// Each function returns a primary with the fault, and the work that it can still do.
	for name, start := range map[string]func() (*singleNode, func()){
		"log": func() (*singleNode, func()) {
			n := newSampleNode(t)
			n.Submit(&Operation{Request: putRequest(1, 10)})
			n.NextLogBatch()
			return n, func() {}
		},
		"storage": func() (*singleNode, func()) {
			n := newSampleNode(t)
			n.Submit(&Operation{Request: putRequest(1, 10)})
			return n, func() {
				if n.NextLogBatch() != nil {
					n.LogWritten(replicationtest.SegmentBytes)
				}
				n.NextStorageBatch()
			}
		},
		"follower that is not evicted": func() (*singleNode, func()) {
			n := newCutOffPrimary(t)
			n.submit(putRequest(1, 10))
			return n, func() { n.must(n.settle()) }
		},
		"log that other partitions have filled": func() (*singleNode, func()) {
			n := newSampleNode(t)
			n.fillLog()
			return n, func() { n.must(n.settle()) }
		},
	} {
		n, work := start()
		n.tickFor(10*time.Second, work)
		if clock := n.partitions[0].primary.clock; clock > 2*time.Second {
			t.Errorf("%s: the clock has advanced by %v, want only the time to detect the fault", name, clock)
		}
	}
}
