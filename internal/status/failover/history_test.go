package failover

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// served returns a failover that is over.
func served(node string, version uint64, cause Cause) Failover {
	return Failover{
		Node: node, Version: version, Cause: cause, At: time.Unix(int64(version)*60, 0),
		MeasuredBy: "c", Origin: OriginLastContact, Served: 20 * ms, IsServed: true, IsReplicated: node != "",
	}
}

func (w *witness) ids() (ids []string) {
	failovers, _ := w.ChangedSince(0)
	for _, f := range failovers {
		ids = append(ids, fmt.Sprint(f.Node, "@", f.Version))
	}
	return ids
}

func TestInherit_MergesHistories(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		registration := w.topology.Version
		own := w.fail("b", topology.DownCrash)
		totals := w.Totals()

		loss, unserved := served("", 3, CauseQuorumLost), Failover{Node: "a", Version: 7}
		lossWithLag, lossWithSkew := loss, loss
		lossWithLag.Version, lossWithSkew.At = 2, loss.At.Add(time.Minute)
		later := Failover{Node: "c", Version: own.Version + 1} // The recorder will witness it.
		if w.Inherit([]Failover{unserved, served("c", 5, "crash"), loss}, registration) {
			t.Error("the history is complete without a failover that is not served")
		}
		second := []Failover{
			later, served("b", own.Version, "crash"), served("a", 7, "crash"), served("c", 5, "crash"),
			lossWithSkew, served("b", 3, "crash"), lossWithLag,
		}
		if !w.Inherit(second, registration) {
			t.Error("the history is not complete")
		}
		want := []string{"b@3", "@3", "c@5", "a@7", fmt.Sprint("b@", own.Version)}
		if got := w.ids(); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		if got := w.Totals(); !maps.Equal(got, totals) || w.get(own).IsInherited {
			t.Errorf("got the totals %v and %+v, want both unchanged", got, w.get(own))
		}
	})
}

func TestInherit_WaitsForFullReplication(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		w.self.Number = 2 // It witnesses nothing.
		id := w.fail("b", topology.DownCrash)
		w.commit(register("b", 2))
		f := served("b", id.Version, "crash")
		f.IsReplicated, f.Committed, f.Elapsed = false, 10*ms, 5*time.Second
		w.Inherit([]Failover{f}, w.topology.Version)
		for partition := range 3 {
			if got := w.get(id); got.IsReplicated {
				t.Fatalf("got %+v before the copy of partition %d", got, partition)
			}
			time.Sleep(time.Second)
			w.finishCopy(partition, "b")
		}
		if got := w.get(id); !got.IsReplicated || got.Replicated != 8*time.Second {
			t.Errorf("got %+v, want it replicated after 8s", got)
		}
	})
}

func TestHistory_IsBounded(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		const newest = MaxFailovers + 10
		for version := uint64(newest); version > 0; version-- {
			f := served("b", version, "crash")
			f.Partitions = make([]Partition, 3000)
			w.Inherit([]Failover{f}, newest)
		}
		w.Inherit([]Failover{served("", newest, CauseCutOff)}, newest)
		var listed []int
		history := w.History()
		for _, f := range history {
			listed = append(listed, len(f.Partitions))
		}
		want := append([]int{3000, maxHistoryPartitions - 3000}, make([]int, MaxFailovers-3)...)
		if !slices.Equal(listed, want) || history[0].Version != newest {
			t.Errorf("the history begins at version %d and lists %v partitions, want %d and %v",
				history[0].Version, listed, newest, want)
		}
	})
}
