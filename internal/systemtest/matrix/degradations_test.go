package matrix

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

// degradations are events in which a node cannot serve, although it keeps running and answering the Raft leader.
var degradations = []event{
	{name: "follower-delay-grows", shortSize: 3, needs: []requirement{spareVote}, play: delayGrows(aFollower)},
	{name: "leader-delay-grows", shortSize: 3, needs: []requirement{spareVote}, play: delayGrows(theLeader)},
	{
		name: "reaches-only-leader", shortSize: 5, needs: []requirement{threeFollowers, peerCalls},
		play: reachesOnlyLeader,
	},
}

var threeFollowers = nodes(4, 5, "at most one link is cut, which is the event cut-between-followers")

func peerCalls(f feature, _ int) string {
	if !f.isStore() && !f.countsRequests() {
		return "the nodes call only the leader, so the cut harms nothing"
	}
	return ""
}

const (
	// takeoverLimit is how long a node that cannot serve may keep its roles.
	takeoverLimit = time.Minute
	// restPeriod is the time without a change of primary after which the roles count as resting. The node may get
	// them back on trial before that, but the waits between its trials must grow beyond restPeriod within restLimit.
	restPeriod, restLimit = time.Minute, 5 * time.Minute
)

// delayGrows adds 40 ms to the delay of a node every second, up to 800 ms. A sudden delay of that size would look like
// a hang. These steps never leave a gap between two messages that a timeout would notice.
func delayGrows(choose victims) func(*world) {
	return func(w *world) {
		const step, longest = 40 * time.Millisecond, 800 * time.Millisecond
		slow := choose(w)[0]
		w.begin("the delay of %s grows to %v", nodeID(slow), longest)
		for delay := step; delay <= longest; delay += step {
			w.delay(slow, delay)
			time.Sleep(time.Second)
		}
		w.expectTakeoverAndReturn(slow)
	}
}

// reachesOnlyLeader cuts a follower off from all other followers. It still renews its lease.
func reachesOnlyLeader(w *world) {
	followers := w.followers()
	victim := followers[0]
	for _, p := range w.topology().Partitions {
		if p.Replica(nodeID(w.leader())) == nil {
			victim = nodeNumber(p.Primary) // The harder case is a primary that reaches none of its replicas.
		}
	}
	w.begin("%s reaches only the leader", nodeID(victim))
	w.states.cutOff(w.cluster.Node(victim))
	for _, other := range except(followers, victim) {
		w.cut(victim, other)
	}
	w.expectTakeoverAndReturn(victim)
}

// expectTakeoverAndReturn checks that the other nodes do the work of a node for as long as its fault lasts. It then
// heals the network, and checks that the node gets its share back without an operator.
func (w *world) expectTakeoverAndReturn(faulty int) {
	w.t.Helper()
	w.hung[faulty] = true // The checks do not call through it, but the load does.
	w.await("the other nodes have taken over", takeoverLimit, func() error { return w.checkTakeover(faulty) })
	w.logf("the other nodes have taken over")
	w.awaitRestingRoles()
	w.await("the other nodes still serve", recoveryLimit, func() error { return w.checkTakeover(faulty) })

	w.resume()
	w.awaitRecovery(faulty)
}

// awaitRecovery waits until the cluster is healthy, and a node whose fault has ended has its share of the roles.
func (w *world) awaitRecovery(faulty int) {
	w.t.Helper()
	w.await("the node has recovered", settleLimit, func() error {
		for _, i := range w.cluster.Running() {
			if health := w.cluster.Node(i).Health(); health.Status != clusterkit.Healthy {
				return fmt.Errorf("%s reports %+v", nodeID(i), health)
			}
		}
		if counts := w.primaryCounts(); counts[nodeID(faulty)] < len(w.topology().Partitions)/w.size {
			return fmt.Errorf("the numbers of primary roles are %v", counts)
		}
		return nil
	})
}

// checkTakeover returns nil if a node leads nothing, and each other node serves all partitions and names it in Health.
func (w *world) checkTakeover(faulty int) error {
	var errs []error
	isAboutNode := func(p topology.Problem) bool { return p.Subject.Node == nodeID(faulty) }
	for _, i := range w.reachable() {
		e := w.load.entryOf(i)
		errs = append(errs, w.inEachPartition(e, func(key string) error { return w.load.call(e, key) }))
		// The leader removes a node that stays down, once others have its replicas.
		isMember := e.node.Snapshot().Node(nodeID(faulty)) != nil
		if health := e.node.Health(); isMember && !slices.ContainsFunc(health.Problems, isAboutNode) {
			errs = append(errs, fmt.Errorf("%s does not name %s: %+v", nodeID(i), nodeID(faulty), health))
		}
	}
	if count := w.primaryCounts()[nodeID(faulty)]; count > 0 {
		errs = append(errs, fmt.Errorf("%s has %d primary roles", nodeID(faulty), count))
	}
	if w.leader() == faulty {
		errs = append(errs, fmt.Errorf("%s is the Raft leader", nodeID(faulty)))
	}
	return errors.Join(errs...)
}

// awaitRestingRoles compares epochs, so it also notices a role that leaves and returns between two polls.
func (w *world) awaitRestingRoles() {
	w.t.Helper()
	last, since := w.topology(), time.Now()
	w.await("the primary roles rest", restLimit, func() error {
		now := w.topology()
		for i, p := range now.Partitions {
			if p.Epoch != last.Partitions[i].Epoch {
				w.logf("%s has the new primary %q", p.ID, p.Primary)
				since = time.Now()
			}
		}
		last = now
		if rested := time.Since(since); rested < restPeriod {
			return fmt.Errorf("a role has moved %v ago", rested)
		}
		return nil
	})
}
