package matrix

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// lateHooks are events in which a store works, but takes long to change its role or its data.
var lateHooks = []event{
	{name: "promotion-hangs", shortSize: 3, needs: []requirement{ownHooks, spareVote}, play: promotionHangs},
	{name: "all-promotions-hang", shortSize: 3, needs: []requirement{ownHooks, spareVote}, play: allPromotionsHang},
	{name: "slow-demotion", shortSize: 3, needs: []requirement{ownHooks, severalNodes}, play: slowDemotion},
	{name: "backend-hangs", shortSize: 3, needs: []requirement{backend, severalNodes}, play: backendHangs},
}

func ownHooks(f feature, size int) string {
	if f.hasBackend {
		return "package store changes the roles, and a backend has no method for that; see the event backend-hangs"
	}
	return ownStore(f, size)
}

func backend(f feature, _ int) string {
	if !f.hasBackend {
		return "the feature does not use package store"
	}
	return ""
}

func (w *world) hookStore(node int) *hookStore { return w.cluster.App(node).(*hookStore) }

// hookDelay makes the hook for one role slow.
type hookDelay struct {
	role     clusterkit.Role
	duration time.Duration
}

// awaitDelay returns when the store's delay for a role has passed or was removed.
func (s *hookStore) awaitDelay(ctx context.Context, role clusterkit.Role) error {
	for began := time.Now(); ; {
		if d := s.delay.Load(); d == nil || d.role != role || time.Since(began) >= d.duration {
			return nil
		}
		if !wakeup.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// promotionHangs restarts a node, which then gets its share of the roles back, and cannot take them.
func promotionHangs(w *world) {
	node := w.replicasOfAPartition()[0]
	w.kill(node)
	w.expectService()
	w.start(node)
	w.begin("the promotions of %s hang", nodeID(node))
	w.hookStore(node).delay.Store(&hookDelay{clusterkit.RolePrimary, time.Hour})
	w.await("the node is suspended", 2*time.Minute, func() error {
		if health := w.cluster.Node(node).Health(); !health.Has(topology.ProblemSuspended) {
			return fmt.Errorf("health is %+v", health)
		}
		return nil
	})
	w.expectService()
	w.hookStore(node).delay.Store(nil)
}

// allPromotionsHang is a failover that no store can complete, so moving the roles again does not help.
func allPromotionsHang(w *world) {
	victim := w.replicasOfAPartition()[0]
	survivors := except(w.cluster.Running(), victim)
	for _, i := range survivors {
		w.hookStore(i).delay.Store(&hookDelay{clusterkit.RolePrimary, time.Hour})
	}
	w.kill(victim)
	w.pass(20 * time.Second)
	w.expect(w.cluster.Node(w.anyNode()).Health().Has(topology.ProblemHookSlow), "health names the hooks")
	w.begin("the promotions return")
	for _, i := range survivors {
		w.hookStore(i).delay.Store(nil)
	}
	w.expectService()
	w.start(victim)
}

// slowDemotion replaces a node whose demotions take a good part of RoleChangeTimeout.
func slowDemotion(w *world) {
	node := w.replicasOfAPartition()[0]
	w.begin("the demotions of %s take 12 s", nodeID(node))
	w.hookStore(node).delay.Store(&hookDelay{clusterkit.RoleRevoked, 12 * time.Second})
	w.add(1)
	w.settle()
	w.drain(node)
	w.leave(node)
}

// backendHangs blocks all methods of a backend except for those of its bookmark, as a lock on a table would. The calls
// take effect in the end, long after another primary has acknowledged newer changes.
func backendHangs(w *world) {
	node := w.replicasOfAPartition()[0]
	s := w.cluster.App(node).(*backendStore)
	w.begin("the backend of %s hangs", nodeID(node))
	s.hangs.Store(true)
	w.await("the other nodes have taken over", takeoverLimit, func() error { return w.checkTakeover(node) })
	w.expectService()
	w.pass(aMinute)
	w.begin("the backend of %s continues", nodeID(node))
	s.hangs.Store(false)
	w.expectService()
}
