package sim

import (
	"fmt"
	"io"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
)

const (
	us = time.Microsecond
	ms = time.Millisecond
	// maxEvents ends a history in which the nodes exchange messages without end.
	maxEvents = 3_000_000
)

// options describe a cluster.
type options struct {
	nodes, partitions, replicationFactor, minInSync int
	segmentBytes, retainBytes, queueBytes           int
	volatile                                        bool
	cacheBytes                                      int64
	// catchUpLogBytes is the budget of each catch-up log.
	// catchUpLogFaults is the probability that one of its files is bad.
	catchUpLogBytes  int64
	catchUpLogFaults float64
	// plainKeys is the number of keys without a hash tag in the main table.
	plainKeys int
	// latency is the shortest delay of a packet.
	latency time.Duration
	// timePerByte limits the bandwidth of each link.
	timePerByte time.Duration
	// jitter is the probability that a step takes much longer than usual, or that a message is lost.
	jitter float64
	// lease is the duration of a node's lease.
	lease time.Duration
	// acceptLoss lets the operator promote replicas that are not in-sync.
	acceptLoss bool
	// slowThreshold replaces the engines' SlowThreshold of 10 ms, unless it is 0.
	slowThreshold time.Duration
	// busyCallers replaces rounds.DefaultBusyCallers, unless it is 0.
	busyCallers int
	// idleCPU is the unused share of the CPU that the nodes report. The simulator itself charges no CPU time.
	idleCPU float64
	// steady takes chance out of the timing and out of the planner, for scripts: every step takes its shortest time,
	// whatever may happen does happen, and every choice is the first.
	steady bool
}

// simulation is one history.
type simulation struct {
	options
	seed   uint64
	random *rand.Rand
	trace  io.Writer
	// story is nil unless a script is running.
	story *story
	// isQuiet gives a random history long pauses, in which partitions sleep.
	isQuiet bool
	// keepsAwake makes every tick visit all partitions. sleeps counts the visits that were left out otherwise.
	keepsAwake bool
	sleeps     int
	// manyKeyHits counts the remote reads of several keys that have needed no lookup.
	manyKeyHits int
	// cacheHits counts the successful calls of Evaluator.ReadCached.
	cacheHits int
	now       time.Duration
	events    eventQueue
	// held releases the events that wait for a change of the topology.
	held []func()
	// scheduled counts the events. digest summarizes all packets and responses.
	scheduled, digest uint64

	control
	oracle
	machines []*machine
	clients  []*client
	// stopping tells the clients to finish.
	stopping bool
	// maxSkew is the largest error of a wall clock. If it is 0, no key has a wall-clock deadline.
	maxSkew time.Duration
	// aimedCrashes is the probability of a crash right after a rotation, an install, a drop or a split.
	aimedCrashes float64
	// withCheckpoints makes the nodes save checkpoints. Their flushes would hide faults from the other histories.
	withCheckpoints bool
	notices         []notice
	// snapshots counts the snapshots that were sent.
	snapshots int
	// logWrites counts the syncs of all logs, and wakeups the timers that the engines have set.
	logWrites, wakeups int
	// Each snapshot waits for at least snapshotQueueTime, and then takes at least snapshotTransferTime.
	snapshotQueueTime, snapshotTransferTime time.Duration
	// verdicts counts the results of comparisons.
	verdicts [compare.VerdictNoMajority + 1]int
	// holeEvents counts what has happened to holes.
	holeEvents map[holeEvent]int
	// claimed has the keys for which a client has asked for priority.
	claimed protocol.ClaimSet
}

// notice is a replication.Notice with the epoch in which it was emitted.
type notice struct {
	replication.Notice
	epoch uint64
}

// violation is the panic value that ends a failed history.
type violation string

// simulate runs script on a new simulation. The error describes the first violation or panic.
func simulate(seed uint64, trace io.Writer, script func(*simulation)) (s *simulation, err error) {
	s = &simulation{seed: seed, random: rand.New(rand.NewPCG(seed, 0)), trace: trace}
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case violation:
			err = fmt.Errorf("at %v: %s", s.now, cause)
		default:
			err = fmt.Errorf("at %v: panic: %v\n%s", s.now, cause, debug.Stack())
		}
		for _, c := range s.clients {
			c.stop()
		}
	}()
	script(s)
	return s, nil
}

// start creates the cluster and waits until all replicas are in-sync.
func (s *simulation) start(o options) {
	s.options = o
	s.logf("options %+v", o)
	s.initOracle()
	for i := range o.nodes {
		m := &machine{sim: s, index: i, id: fmt.Sprint("n", i), links: make([]link, o.nodes)}
		m.format()
		s.machines = append(s.machines, m)
	}
	s.bootstrap()
	for _, m := range s.machines {
		m.boot()
	}
	s.await("the cluster to start", 20*time.Second, s.isHealthy)
}

func (s *simulation) failf(format string, args ...any) {
	panic(violation(fmt.Sprintf(format, args...)))
}

func (s *simulation) logf(format string, args ...any) {
	if s.trace != nil {
		fmt.Fprintf(s.trace, "%10.6f %s\n", s.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

// mix adds data and the time to the digest.
func (s *simulation) mix(data []byte) {
	s.digest += uint64(s.now)
	for _, b := range data {
		s.digest = s.digest*31 + uint64(b)
	}
}

func (s *simulation) chance(probability float64) bool {
	if s.steady {
		return probability > 0
	}
	return s.random.Float64() < probability
}

func (s *simulation) between(low, high time.Duration) time.Duration {
	if s.steady {
		return low
	}
	return low + time.Duration(s.random.Int64N(int64(high-low)+1))
}

// delay returns between one and two times usual. With the probability jitter, it adds up to worst.
func (s *simulation) delay(usual, worst time.Duration) time.Duration {
	d := s.between(usual, 2*usual)
	if s.chance(s.jitter) {
		d += s.between(0, worst) >> s.random.IntN(6)
	}
	return d
}

func pick[T any](s *simulation, choices ...T) T {
	if s.steady {
		return choices[0]
	}
	return choices[s.random.IntN(len(choices))]
}

// after schedules an event. Events with the same time run in the order of these calls.
func (s *simulation) after(d time.Duration, run func()) { s.schedule(d, nil, run) }

// hold reports whether it has decided to delay an event until shortly after a change of the topology.
// Random delays seldom span such a change, although most races need one.
func (s *simulation) hold(p *process, run func()) bool {
	if !s.chance(s.jitter / 2) {
		return false
	}
	released := false
	release := func() {
		if !released {
			released = true
			s.schedule(s.between(0, 20*ms)>>s.random.IntN(6), p, run)
		}
	}
	s.held = append(s.held, release)
	s.after(2*time.Second, release)
	return true
}

// releaseHeld releases about half of the held events.
func (s *simulation) releaseHeld() {
	s.held = slices.DeleteFunc(s.held, func(release func()) bool {
		due := s.chance(0.5)
		if due {
			release()
		}
		return due
	})
}

func (s *simulation) schedule(d time.Duration, p *process, run func()) {
	s.scheduled++
	if s.scheduled > maxEvents {
		s.failf("the history has more than %d events", maxEvents)
	}
	s.events.push(event{at: s.now + d, order: s.scheduled, process: p, run: run})
}

func (s *simulation) runFor(d time.Duration) {
	end := s.now + d
	for len(s.events) > 0 && s.events[0].at <= end {
		next := s.events.pop()
		s.now = next.at
		if next.process == nil {
			next.run()
		} else {
			next.process.input(next.run)
		}
	}
	s.now = end
}

// await runs the simulation until condition holds.
func (s *simulation) await(what string, limit time.Duration, condition func() bool) {
	for deadline := s.now + limit; !condition(); s.runFor(20 * ms) {
		if s.now >= deadline {
			s.logStatus()
			s.failf("waited %v for %s", limit, what)
		}
	}
}

func (s *simulation) logStatus() {
	s.logf("%s", describeTopology(s.topology))
	for _, m := range s.machines {
		if p := m.process; p != nil {
			s.logf("%s: version %d, %+v", m.id, p.engine.Replication.TopologyVersion(), p.engine.Status())
		}
	}
}

type event struct {
	at    time.Duration
	order uint64
	// process is the process in which the event runs, or nil.
	process *process
	run     func()
}

// eventQueue is a binary heap. Package container/heap would allocate for every event.
type eventQueue []event

func (q eventQueue) less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].order < q[j].order)
}

func (q *eventQueue) push(e event) {
	*q = append(*q, e)
	h := *q
	for i := len(h) - 1; i > 0 && h.less(i, (i-1)/2); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
}

func (q *eventQueue) pop() event {
	h := *q
	first := h[0]
	h[0] = h[len(h)-1]
	h = h[:len(h)-1]
	*q = h
	for i, child := 0, 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && h.less(child+1, child) {
			child++
		}
		if !h.less(child, i) {
			break
		}
		h[i], h[child] = h[child], h[i]
	}
	return first
}
