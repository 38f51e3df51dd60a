package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// The pace of copies
//
// A copy takes all of a CPU, a disk or a link, whichever is the bottleneck, and requests then queue behind it. A node
// cannot tell which one that is, so it watches the effect: how long its commits take.
//
// Suppose that they took 1 ms before the copies began. They suffer if they take twice that plus 1 ms, which is 3 ms.
// Each tick in which most of them suffer makes the node's copies rest for another sixteenth of the time, and each tick
// in which most do not takes that back. The median commit thus settles at 3 ms. The copy may not be the cause, so it
// always keeps a quarter of the time.

const (
	// restPeriod has one stretch of copying and one rest. The longest rest outlasts the 50 ms for which a copy may
	// queue in the network.
	restPeriod = 16 * restStep
	restStep   = 10 * time.Millisecond
	// MaxRest is three quarters of the time.
	MaxRest Rest = 12
	// commitMargin keeps a copy from yielding to the jitter of very fast commits.
	commitMargin = time.Millisecond
	// baselineTicks is the number of ticks with commits over which the baseline is averaged.
	baselineTicks = 8
)

// Rest is how many sixteenths of the time a copy leaves to requests, from 0 to MaxRest.
type Rest uint8

// Pause returns how long a copy waits before it sends more. The argument is the time since the Unix epoch, so that the
// senders to one node rest together, as far as their clocks agree.
func (r Rest) Pause(wallTime time.Duration) time.Duration {
	return max(0, time.Duration(min(r, MaxRest))*restStep-wallTime.Abs()%restPeriod)
}

// pace decides how much the copies of this node rest.
type pace struct {
	rest Rest
	// baseline is how long commits take without a copy, or 0 before the first one.
	baseline time.Duration
	// idle is the time since the last commit.
	idle time.Duration
}

// after returns the pace after a tick in which the median commit took latency, which is 0 if there was none.
func (p pace) after(latency time.Duration, hasCopies bool) pace {
	if latency == 0 {
		if p.idle += uptime.TickInterval; p.idle >= Timeout {
			p.rest = 0
		}
		return p
	}
	p.idle, p.baseline = 0, cmp.Or(p.baseline, latency)
	// Far faster commits correct the baseline even during a copy. A new node, for one, has seen none without a copy.
	if !hasCopies || latency < p.baseline/2 {
		p.baseline += (latency - p.baseline) / baselineTicks
	}
	if latency > 2*p.baseline+commitMargin {
		p.rest = min(p.rest+1, MaxRest)
	} else if p.rest > 0 {
		p.rest--
	}
	return p
}

// Rest returns how much a copy should rest that this node has been sending or receiving for the given time. The rests
// end after a quarter of Settings.CopyTimeout, at which the planner would abort the copy.
func (m *Monitor) Rest(age time.Duration) Rest {
	if m.topology == nil || m.isHurried || age > m.topology.Settings.WithDefaults().CopyTimeout/4 {
		return 0
	}
	return m.pace.rest
}

// needsCopyNow reports whether a slower copy would cost more than slower requests: p lacks its minimum, a stopping node
// waits for it, or its writes outrun its copy. The copies of other partitions then hurry too, because p may be waiting
// for their slots.
func needsCopyNow(t *topology.Topology, p *topology.Partition) bool {
	cannotWait := func(r topology.Replica) bool {
		isStopping := t.Active(r.Node) && t.Node(r.Node).RestartTTL != 0
		return r.FallingBehind || (isStopping && !t.CanSpare(p, r.Node, topology.AbsenceStop))
	}
	return p.Primary != "" && (p.InSync() < t.MinInSyncReplicas(p) || slices.ContainsFunc(p.Replicas, cannotWait))
}

// timeCommit times one entry after the other, from its proposal to its commit.
func (g *Group) timeCommit() {
	m := g.monitor
	if g.commit.isRunning() && g.log.Commit() >= g.commit.index {
		m.commitLatencies = append(m.commitLatencies, max(m.now()-g.commit.started, 1))
		g.commit = sample{}
	}
	if newest := g.own().newest; !g.commit.isRunning() && g.log.Commit() < newest.index {
		g.commit = newest
	}
}

// tickPace passes the commits since the last tick to the pace.
func (m *Monitor) tickPace() {
	var median time.Duration
	if count := len(m.commitLatencies); count > 0 {
		slices.Sort(m.commitLatencies)
		median = m.commitLatencies[count/2]
	}
	m.pace = m.pace.after(median, m.hasCopies)
	m.commitLatencies = m.commitLatencies[:0]
}
