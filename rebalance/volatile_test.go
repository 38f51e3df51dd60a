package rebalance

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestVolatile_LostPartitionStartsEmpty(t *testing.T) {
	t.Parallel()
	const healAfter, never = time.Minute, 2 * time.Hour
	for name, test := range map[string]struct {
		reason                     topology.DownReason
		durable, unclean, replaced bool
		after                      time.Duration
	}{
		"stopped":              {reason: topology.DownStopped, after: promotionDelay},
		"crashed":              {reason: topology.DownCrash, after: promotionDelay},
		"silent":               {reason: topology.DownSilence, after: never},
		"silent and unclean":   {reason: topology.DownSilence, unclean: true, after: healAfter},
		"replaced":             {reason: topology.DownSilence, replaced: true},
		"durable":              {reason: topology.DownCrash, durable: true, unclean: true, after: never},
		"durable and replaced": {reason: topology.DownCrash, durable: true, replaced: true, after: never},
	} {
		t.Run(name, func(t *testing.T) {
			sim := newSimCluster(t, 2, 1, 2)
			sim.topo.Config.AllowUncleanPromotion = test.unclean
			sim.settings.HealAfter = healAfter
			sim.editNode(1, func(n *topology.Node) { n.Volatile = !test.durable })
			sim.apply(fsm.Place{Partition: 0, Replicas: []string{nodeID(1)}})
			n := *sim.topo.Node(nodeID(1))
			sim.apply(fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: 1, Reason: test.reason})
			if test.replaced {
				n.UUID = "new"
				sim.apply(fsm.RegisterNode{Node: n, AbandonsVolatile: true})
			}
			for _, sim.now = range []time.Duration{0, promotionDelay, healAfter, time.Hour} {
				sim.converge()
				p := sim.topo.Partitions[0]
				restarted := p.Primary != "" && p.Losses == 1 && p.Epoch > 1
				if restarted != (sim.now >= test.after) {
					t.Fatalf("after %v: %+v", sim.now, p)
				}
			}
		})
	}
}
