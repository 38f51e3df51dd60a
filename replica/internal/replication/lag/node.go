package lag

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	// decayTime is the time constant of a cost. A node that keeps writers waiting a tenth of the time reaches 300 ms.
	decayTime = 3 * time.Second
	// slowCost is the excess cost of a slow node, which keeps writers waiting a sixth of the time.
	slowCost = 500 * time.Millisecond
	// maxCharge is the most that a cost grows in one tick, so that one long pause does not make a node slow.
	maxCharge = 200 * time.Millisecond
)

// node is what the monitor knows about one process, from all partitions together.
type node struct {
	id          string
	incarnation uint64
	// impairment is what the node reports about its own disk.
	impairment topology.Impairment
	// isInOtherZone means that the node's zone is not that of the monitor's node.
	isInOtherZone bool
	// isCopying means that the node has a partition that is being copied, which may delay its other replicas.
	isCopying bool
	// pacedUntil is in the future while the node's storage slows writes down on purpose.
	pacedUntil uptime.Time

	// latency is a moving average of its samples, the last of which ended at storedAt.
	latency  time.Duration
	storedAt uptime.Time
	// testAt is when the node is due for a test entry. Each sample postpones that.
	testAt uptime.Time

	// cost is the decaying sum of the waits for the node. The next tick that hasEvidence, which is a finished sample,
	// adds charge to it. chargedUntil keeps a wait in several partitions from counting twice.
	cost, charge time.Duration
	chargedUntil uptime.Time
	hasEvidence  bool
	// verdict is the result of judge.
	verdict Standing
	// isUnproven means that the node has stored no entry on time since it last left an in-sync set.
	isUnproven bool
}

func (n *node) isFull() bool    { return n.impairment == topology.ImpairmentDiskFull }
func (n *node) isSlow() bool    { return n.verdict == Unfit }
func (n *node) isKeptOut() bool { return n.verdict != Timely || n.isUnproven }

// addWait charges the node for a wait that ends now.
func (n *node) addWait(wait time.Duration, now uptime.Time) {
	if wait > 0 {
		n.charge += min(wait, now-n.chargedUntil)
		n.chargedUntil = now
	}
}

// tick updates the cost and the verdict. Time alone changes neither, because an idle node may still be slow.
func (n *node) tick(usualCost time.Duration) {
	if !n.hasEvidence {
		return
	}
	n.cost += min(n.charge, maxCharge) - n.cost/(decayTime/uptime.TickInterval)
	n.cost = min(n.cost, 2*usualCost+2*slowCost) // A recovery takes about 4 s, however bad the fault was.
	// Only a delay makes the verdict worse. The excess of a node that has recovered also grows if the usual cost falls.
	if verdict := judge(n.verdict, n.cost-2*usualCost); n.charge > 0 || verdict < n.verdict {
		n.verdict = verdict
	}
	if n.charge == 0 && n.isKeptOut() {
		n.isUnproven, n.testAt = false, 0 // It may have recovered, so test it in every tick.
	}
	n.charge, n.hasEvidence = 0, false
}

// judge returns the standing of a node whose cost is excess above twice the usual one.
func judge(previous Standing, excess time.Duration) Standing {
	switch {
	case excess >= slowCost:
		return Unfit
	case excess >= slowCost/2:
		return max(previous, Suspect)
	}
	return Timely
}

// measureUsual ranks the followers' nodes that have stored an entry recently. What the best third achieves is usual, so
// two slow ones of three stand out. If this node is the distant one, all seem slow, which costs them nothing.
//
// If some of them are in other zones, only those count. Commits wait for another zone anyway, so they would gain
// nothing from the removal of a follower that is no slower.
func (m *Monitor) measureUsual() {
	isRecent := func(n *node) bool { return n.latency > 0 && m.storedAt-n.storedAt < m.config.timeout() }
	spansZones := false
	for _, n := range m.nodes {
		spansZones = spansZones || (isRecent(n) && n.isInOtherZone)
	}
	var latencies, costs []time.Duration
	for _, n := range m.nodes {
		if isRecent(n) && (n.isInOtherZone || !spansZones) {
			latencies, costs = append(latencies, n.latency), append(costs, n.cost)
		}
	}
	if len(costs) > 0 {
		slices.Sort(latencies)
		slices.Sort(costs)
		m.usualLatency, m.usualCost = latencies[(len(costs)-1)/3], costs[(len(costs)-1)/3]
	}
}

// delay returns by how much a latency exceeds the usual one, or 0 if the entry was on time.
func (m *Monitor) delay(latency time.Duration) time.Duration {
	if delay := latency - m.usualLatency; delay > max(m.config.SlowThreshold, 2*m.usualLatency) {
		return delay
	}
	return 0
}
