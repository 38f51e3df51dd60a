package mapstore

import (
	"errors"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestMerge_KeepsTheNewerRecordInAnyOrder(t *testing.T) {
	ascending := []wire.Record{
		{Version: 1}, {Version: 1, Exists: true}, {Version: 1, Exists: true, Value: "v"}, {Version: 2}, {Epoch: 1},
	}
	for i, first := range ascending {
		for j, second := range ascending {
			records := Records{}
			records.Merge(first, second)
			if records[""] != ascending[max(i, j)] {
				t.Errorf("%+v and %+v: got %+v", first, second, records)
			}
		}
	}
}

func TestStore_DropsAndRefusesAPartitionThatHasMoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, New)
		store := c.App(0)
		open := func() (held int) {
			for _, p := range c.Node(0).Snapshot().Partitions {
				if store.With(p.ID, func(*clusterkit.Partition, Records) error { return nil }) == nil {
					held++
				}
			}
			return held
		}
		before := open()
		c.Restart(3, 4)
		c.WaitHealthy()
		time.Sleep(time.Second)
		if after := open(); after >= before || len(store.partitions) != after {
			t.Errorf("the node holds %d of %d partitions, and has %d maps", after, before, len(store.partitions))
		}
	})
}

func TestStore_RestartedNodeIsNoSource(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, New)
		c.Partition(1)
		c.Restart(1)
		_, err := c.App(1).fetch("partition-0")
		if !errors.Is(err, wire.ErrStale) && !errors.Is(err, clusterkit.ErrNotReady) {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
