package systemtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

func withTable(ck *clusterkit.ClusterKit, _ *sidecar) {
	replica.New[int](ck, "numbers", replica.Options{})
}

// withPosition finds no data while the store is down.
func withPosition(ck *clusterkit.ClusterKit, own *sidecar) {
	ck.OnPosition(func(int) (uint64, uint64) {
		if !own.marked.Load() {
			return 0, 0
		}
		return 1, 1
	})
}

func keepInMemory(_ int, o *clusterkit.Options) { o.Storage = clusterkit.StorageVolatile }

// setStores stops or starts stores, reports that, and lets the cluster react.
func (c sidecarCluster) setStores(state clusterkit.Impairment, nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.App(i).marked.Store(state == clusterkit.ImpairmentNone)
		if err := c.Node(i).ReportImpairment(c.t.Context(), state); err != nil {
			c.t.Fatal(err)
		}
	}
	time.Sleep(10 * time.Second)
}

func (c sidecarCluster) expectPrimary(nodeID string) {
	c.t.Helper()
	time.Sleep(10 * time.Second)
	for _, p := range c.Node(1).Snapshot().Partitions {
		if p.Primary != nodeID {
			c.t.Fatalf("%s has the primary %q, want %q", p.ID, p.Primary, nodeID)
		}
	}
}

func TestStoreDown_FailoverWaitsForAWorkingStore(t *testing.T) {
	t.Parallel()
	for name, program := range map[string]struct {
		setup   func(*clusterkit.ClusterKit, *sidecar)
		options []clustertest.Option
	}{
		"hooks":     {},
		"positions": {setup: withPosition},
		"tables":    {setup: withTable},
		"volatile":  {withTable, []clustertest.Option{keepInMemory}},
	} {
		for _, returning := range []string{"primary", "store"} {
			t.Run(name+"/"+returning, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := newSidecarCluster(t, program.setup, program.options...)
					c.setStores(clusterkit.ImpairmentStoreDown, 1) // Tables let the first one lag.
					c.setStores(clusterkit.ImpairmentStoreDown, 2)
					c.Partition(0)
					c.expectPrimary("")
					if got := fmt.Sprint(c.Node(1).Health().Problems); !strings.Contains(got, "the store of node-2") {
						t.Errorf("got %s, want it to name the awaited store", got)
					}
					if returning == "primary" {
						c.Heal()
						c.expectPrimary("node-0")
						c.lose(1, 2)
					} else {
						c.setStores(clusterkit.ImpairmentNone, 2)
						c.expectPrimary("node-2")
						c.Heal()
					}
					c.setStores(clusterkit.ImpairmentNone, 1, 2)
					c.expect(true, false)
				})
			})
		}
	}
}

func TestReportDataLoss_TablesDoNotMakeAnEmptyStoreTheSource(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, withTable, keepInMemory)
		c.App(1).erase()
		c.App(2).erase()
		c.Partition(0)
		time.Sleep(10 * time.Second)
		c.Heal() // node-0 returns as a learner, and finds no source.
		time.Sleep(10 * time.Second)
		for _, i := range []int{1, 2} {
			if err := c.Node(i).ReportDataLoss(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		c.setStores(clusterkit.ImpairmentNone, 1, 2)
		c.expect(true, true)
	})
}

// The first replica leaves the in-sync set, and its copy fails after HealAfter. The second has to stay in that set.
func TestStoreDown_IsTheCauseOfAllOtherProblems(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newSidecarCluster(t, nil)
		for stores := 1; stores <= 2; stores++ {
			c.setStores(clusterkit.ImpairmentStoreDown, stores)
			time.Sleep(2 * time.Minute)
			problems := c.Node(0).Health().Problems
			if len(problems) != stores+2 {
				t.Fatalf("got %v, want %d stores, missing replicas and failed copies", problems, stores)
			}
			for _, p := range problems {
				isCause := strings.Contains(p.Message, "(store down)")
				if p.Incident.ID != problems[0].Incident.ID || p.Incident.Consequence == isCause {
					t.Errorf("%q has %+v, want one incident with the stores as its causes", p.Message, p.Incident)
				}
			}
		}
	})
}
