package matrix

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

var (
	seedFlag      = flag.Uint64("seed", 0, "play only the random sequences of this seed")
	sequencesFlag = flag.Int("sequences", 20, "the number of random sequences for each feature")
	leaseFlag     = flag.Duration("lease", 0, "Failover.MinLease of all nodes; 0 is the library's default")
	stateFlag     = flag.Int64("state-mib", 1, "the size of each partition in TestLargeStates, in MiB")
	logsFlag      = flag.Bool("logs", false, "print the logs of the nodes")
)

// clusterSizes are the numbers of nodes in the long run.
var clusterSizes = []int{1, 2, 3, 5}

const eventsPerSequence = 5

func cellName(f feature, e event, size int) string {
	return fmt.Sprintf("%s/%s/%d-nodes", f.name, e.name, size)
}

func featureNamed(name string) feature {
	return features[slices.IndexFunc(features, func(f feature) bool { return f.name == name })]
}

func eventNamed(name string) event {
	return events[slices.IndexFunc(events, func(e event) bool { return e.name == name })]
}

// shortCells returns the names of the cells of the short run. It plays each event for the first row to which the event
// applies, and every cell that finds a known defect.
func shortCells(t *testing.T) map[string]bool {
	cells := make(map[string]bool)
	for _, e := range events {
		row := slices.IndexFunc(features, func(f feature) bool { return e.whyNot(f, e.shortSize) == "" })
		if row < 0 {
			t.Fatalf("%s applies to no feature on %d nodes; change its shortSize", e.name, e.shortSize)
		}
		cells[cellName(features[row], e, e.shortSize)] = true
	}
	for _, m := range mutations {
		cells[m.cell] = true
	}
	return cells
}

func TestMatrix(t *testing.T) {
	short := shortCells(t)
	for _, f := range features {
		for _, e := range events {
			for _, size := range clusterSizes {
				name := cellName(f, e, size)
				if testing.Short() && !short[name] {
					continue
				}
				t.Run(name, func(t *testing.T) {
					if reason := e.whyNot(f, size); reason != "" {
						t.Skip("does not apply: " + reason)
					}
					t.Parallel()
					bubble.Test(t, func(t *testing.T) { newWorld(t, f, size, 1, *leaseFlag).play(e) })
				})
			}
		}
	}
}

// TestShortestLease plays a few cells in which the lease ends. The flag -lease plays all of them.
func TestShortestLease(t *testing.T) {
	for _, cell := range []struct{ feature, event string }{
		{"tables", "hang-leader"}, {"jobs", "hang-leader"}, {"locks", "hang-follower"},
	} {
		t.Run(cell.feature+"/"+cell.event, func(t *testing.T) {
			t.Parallel()
			f, e := featureNamed(cell.feature), eventNamed(cell.event)
			bubble.Test(t, func(t *testing.T) { newWorld(t, f, 3, 1, lease.MinDuration).play(e) })
		})
	}
}

// TestLargeStates rolls out each faulty build over states of the size -state-mib, because no size may switch a
// comparison off. Its cells run in turn: with 100 MiB, each needs several GB in the temporary directory.
func TestLargeStates(t *testing.T) {
	const size = 3
	for _, f := range features {
		f.padding = *stateFlag << 20
		f.hasArchiver = false // It would hold all states in memory.
		for _, e := range planned(slices.Clone(rollouts)) {
			if e.whyNot(f, size) != "" || testing.Short() && e.shortSize != size {
				continue
			}
			t.Run(cellName(f, e, size), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) { newWorld(t, f, size, 1, *leaseFlag).play(e) })
			})
		}
	}
}

// TestSequences plays several events on one cluster, so that each meets what the earlier ones have left behind.
func TestSequences(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long plays random sequences")
	}
	first, count := uint64(time.Now().UnixMilli()), uint64(*sequencesFlag)
	if *seedFlag != 0 {
		first, count = *seedFlag, 1
	}
	t.Logf("the seeds are %d to %d", first, first+count-1)
	for seed := first; seed < first+count; seed++ {
		for _, f := range features {
			t.Run(fmt.Sprintf("%s/seed-%d", f.name, seed), func(t *testing.T) {
				t.Parallel()
				t.Logf("to replay: go test ./internal/systemtest/matrix -v -run TestSequences -args -seed %d -lease %v",
					seed, *leaseFlag)
				size, sequence := randomSequence(f, seed)
				bubble.Test(t, func(t *testing.T) {
					w := newWorld(t, f, size, seed, *leaseFlag)
					for _, e := range sequence {
						w.play(e)
					}
				})
			})
		}
	}
}

// randomSequence returns a cluster size, and events that apply to the feature on that size.
func randomSequence(f feature, seed uint64) (size int, sequence []event) {
	random := rand.New(rand.NewPCG(seed, 0))
	size = clusterSizes[random.IntN(len(clusterSizes))]
	applicable := slices.DeleteFunc(slices.Clone(events), func(e event) bool { return e.whyNot(f, size) != "" })
	for range eventsPerSequence {
		sequence = append(sequence, applicable[random.IntN(len(applicable))])
	}
	return size, sequence
}
