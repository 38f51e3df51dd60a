package engine_test

import (
	"maps"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/replicationtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// driver runs the engine of a cluster with one node.
type driver struct {
	*engine.Engine
	t    *testing.T
	disk *replicationtest.Disk
}

func recoverFrom(t *testing.T, disk *replicationtest.Disk) driver {
	var recovery replication.Recovery
	for _, batch := range disk.Log {
		if err := recovery.Replay(batch); err != nil {
			t.Fatal(err)
		}
	}
	config := engine.Config{Replication: replicationtest.Config("a"), Tables: tablestate.Config{QueueBytes: 1 << 20}}
	e, err := engine.Recover(config, &recovery, disk.Store, replicationtest.SegmentBytes)
	if err != nil {
		t.Fatal(err)
	}
	return driver{Engine: e, t: t, disk: disk}
}

// open makes the node the primary of an epoch.
func (d driver) open(epoch uint64) {
	cluster := enginetest.Topology("a")
	cluster.Partitions[0].Epoch = epoch
	if err := d.SetTopology(cluster); err != nil {
		d.t.Fatal(err)
	}
	d.settle()
}

// settle does all disk work, and returns the operations that have completed.
func (d driver) settle() (completed []*tablestate.Operation) {
	for range 100 {
		effects := d.TakeEffects()
		completed = append(completed, effects.Completed...)
		worked, err := d.disk.Work(d.Replication, effects.Lookups)
		if err != nil {
			d.t.Fatal(err)
		}
		if !worked {
			return completed
		}
	}
	d.t.Fatal("the engine does not become idle")
	return nil
}

func TestEngine_RecoversAWriteFromItsLog(t *testing.T) {
	d := recoverFrom(t, &replicationtest.Disk{Store: enginetest.Store{}})
	d.open(1)
	flushed := maps.Clone(d.disk.Store)
	write := put("alice")
	d.Tables.Submit(write)
	if completed := d.settle(); len(completed) != 1 || write.Response.Status != protocol.StatusOK {
		t.Fatalf("%d operations are complete, and the write has the response %+v", len(completed), write.Response)
	}

	// The process crashes before storage has flushed the write.
	d = recoverFrom(t, &replicationtest.Disk{Log: d.disk.Log, Store: flushed})
	d.open(2)
	read := &tablestate.Operation{Timeout: time.Second, Request: protocol.Request{
		Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{write.Request.Write.Scope},
	}}
	d.Tables.Submit(read)
	d.settle()
	if records := read.Response.Records; len(records) != 1 || string(records[0].Value) != "admin" {
		t.Errorf("got %+v, want the written value", read.Response)
	}
}

func TestStop_CompletesTheOperationsInFlight(t *testing.T) {
	d := recoverFrom(t, &replicationtest.Disk{Store: enginetest.Store{}})
	d.open(1)
	write := put("alice")
	d.Tables.Submit(write)
	d.Tick()
	if operations := d.Status().Tables.Operations; operations != 1 {
		t.Fatalf("the engine has %d operations, want 1", operations)
	}
	d.Stop()
	if completed := d.TakeEffects().Completed; len(completed) != 1 || write.Response.Status == protocol.StatusOK {
		t.Errorf("%d operations are complete, and the write has the response %+v", len(completed), write.Response)
	}
}

func TestSetTopology_RefusesAnUnknownHash(t *testing.T) {
	d := recoverFrom(t, &replicationtest.Disk{Store: enginetest.Store{}})
	cluster := enginetest.Topology("a")
	cluster.Hash = "unknown"
	if err := d.SetTopology(cluster); err == nil || d.Replication.IsSplitting() {
		t.Errorf("got %v, want an error before replication sees the topology", err)
	}
}
