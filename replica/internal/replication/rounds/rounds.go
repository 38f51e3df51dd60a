package rounds

import (
	"cmp"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/worklist"
)

// DefaultBusyCallers is the value of Config.BusyCallers in production. Eight callers are faster without group commit.
const DefaultBusyCallers = 9

const (
	// maxRoundDelay, maxFillDelay and maxLogDelay limit the three waits of group commit.
	maxRoundDelay = 5 * time.Millisecond
	maxFillDelay  = time.Millisecond
	maxLogDelay   = 2 * time.Millisecond
	// roundFill is the share of the usual entries that a round waits for.
	roundFill = 0.7
	// maxRoundEntries is the size at which a larger round would save little more.
	maxRoundEntries = 256
	// minSourceShare is the share of the recent log writes from which a primary counts as regular.
	minSourceShare = 0.5
	// minMixedWriters replaces Config.BusyCallers for the writers while a node has many readers.
	minMixedWriters = 1.5
	// The CPU is scarce from highUtilization until it falls below lowUtilization.
	// The hysteresis is needed because group commit lowers the utilization.
	highUtilization = 0.75
	lowUtilization  = 0.4
	// loadMemory is how long an observation of the load stays valid.
	loadMemory = 250 * time.Millisecond
)

// Config holds the parameters of a Scheduler.
type Config struct {
	// Clock supplies the monotonic time.
	Clock *uptime.Clock
	// BusyCallers is the number of concurrent callers above which the node uses group commit. With 0, it never does.
	BusyCallers int
	// MaxRoundBytes is the size at which a round starts without further waiting.
	MaxRoundBytes int
	// Released is called for each partition whose entries a round has released. It may call Primary.Update.
	Released func(partition int)
}

// Scheduler is the state of group commit on one node. Its times are values of uptime.Clock.Monotonic.
type Scheduler struct {
	config    Config
	primaries map[int]*Primary
	peers     map[string]*peer
	// fullyReplicated means that every node has every partition.
	fullyReplicated bool

	// held are the partitions with entries for the next round. The first one has waited since heldAt.
	held                   worklist.Queue
	heldAt                 time.Duration
	heldEntries, heldBytes int
	// round is the number of the last round, and ownEnd is its end in this node's log.
	round  uint64
	ownEnd roundEnd

	// committed counts the entries that were committed since the last round started, most recently at committedAt.
	// inFlight is the sum of committed and heldEntries at that time, and usualEntries is its moving average.
	committed, inFlight int
	committedAt         time.Duration
	usualEntries        float64

	// proposed counts all entries. writers is a moving average of the entries that are proposed while one is in flight.
	proposed int
	writers  float64
	// fastUntil is loadMemory after the last commit that took at most maxRoundDelay. readersUntil is loadMemory after
	// the last input that completed more than Config.BusyCallers reads.
	fastUntil, readersUntil time.Duration
	cpuScarce               bool

	// own and peer.source describe the primaries that add entries to the log. expected counts those that the next log
	// write still waits for. The wait ends at logDue, which is 0 until the log has entries to write.
	own      logSource
	expected int
	logDue   time.Duration
}

// peer is another node: the end of the last round for it as a follower, and its entries as a primary.
type peer struct {
	roundEnd roundEnd
	source   logSource
}

// roundEnd is the last entry that a round has released to a node. The node stores the others before it.
type roundEnd struct {
	round, index uint64
	// follower is nil for this node, which uses replica.
	follower *replog.Follower
	replica  *replog.Replica
}

// isPending reports whether the node has yet to store the given round.
func (r *roundEnd) isPending(round uint64) bool {
	switch {
	case r.round != round || r.index == 0:
		return false
	case r.follower != nil:
		return r.follower.Match < r.index
	}
	return r.replica.Stored() < r.index
}

// logSource is a node whose primaries add entries to this node's log.
type logSource struct {
	// arrived means that it has done so since the last log write started.
	// expected means that the next one waits for it.
	arrived, expected bool
	// share is a moving average of the log writes that have had its entries.
	share float64
}

// movingAverage returns an exponential moving average after one more sample.
func movingAverage(average float64, sample int) float64 { return average + (float64(sample)-average)/8 }

// New returns the scheduler of an idle node.
func New(config Config) *Scheduler {
	return &Scheduler{config: config, primaries: make(map[int]*Primary), peers: make(map[string]*peer)}
}

func (s *Scheduler) now() time.Duration { return s.config.Clock.Monotonic() }

func (s *Scheduler) peer(node string) *peer {
	p := s.peers[node]
	if p == nil {
		p = &peer{}
		s.peers[node] = p
	}
	return p
}

// Forget removes the record of a node that has left the cluster.
func (s *Scheduler) Forget(node string) { delete(s.peers, node) }

// SetFullyReplicated says whether every node has every partition. It is initially false.
func (s *Scheduler) SetFullyReplicated(is bool) { s.fullyReplicated = is }

// SetCPUUtilization reports how much of the CPU time that the node could use was recently in use, from 0 to 1.
// The value matters only while HasConcurrentWrites is true.
func (s *Scheduler) SetCPUUtilization(utilization float64) {
	s.cpuScarce = utilization >= highUtilization || (s.cpuScarce && utilization >= lowUtilization)
}

// ObserveReads reports how many reads one input has completed. Each of them has its own caller.
func (s *Scheduler) ObserveReads(count int) {
	if count > s.config.BusyCallers {
		s.readersUntil = s.now() + loadMemory
	}
}

// HasConcurrentWrites reports whether enough fast writes overlap for group commit. Next to many readers, a few writers
// suffice, because their syncs take CPU time from the reads.
func (s *Scheduler) HasConcurrentWrites() bool {
	if s.config.BusyCallers == 0 || s.now() >= s.fastUntil {
		return false
	}
	return s.writers > float64(s.config.BusyCallers) || (s.writers > minMixedWriters && s.now() < s.readersUntil)
}

// isBusy reports whether the node uses group commit.
func (s *Scheduler) isBusy() bool { return s.cpuScarce && s.HasConcurrentWrites() }

// Advance starts the next round if it is due. Call it after each input. While entries are still held, it returns the
// time at which it must be called again. Otherwise it returns 0.
func (s *Scheduler) Advance() (wakeAt time.Duration) {
	if !s.isBusy() {
		s.committed = 0
	}
	if s.held.Len() == 0 {
		return 0
	}
	if due := s.roundDue(); s.now() < due {
		return due
	}
	s.startRound()
	return 0
}

// roundDue returns when the next round starts, unless another input comes first.
func (s *Scheduler) roundDue() time.Duration {
	latest := s.heldAt + maxRoundDelay
	switch {
	case !s.isBusy() || s.heldEntries >= maxRoundEntries || s.heldBytes >= s.config.MaxRoundBytes:
		return s.now()
	case s.ownEnd.isPending(s.round) || !s.held.Any(s.hasIdleFollowers):
		return latest
	case !s.isRoundFull():
		return min(s.committedAt+maxFillDelay, latest)
	}
	return s.now()
}

// isRoundFull reports whether the next round should stop waiting for callers.
//
// A node's share of the callers varies, and the node with the smallest share would delay all others. The last node
// therefore needs fewer entries. It still needs some: otherwise it would start its rounds before its callers return,
// and would stay out of step.
func (s *Scheduler) isRoundFull() bool {
	isLast := s.logDue != 0 && s.expected == 1 && s.own.expected
	sinceCommit := s.committed + s.heldEntries - s.inFlight
	return float64(s.heldEntries) >= roundFill*s.usualEntries || (isLast && 2*sinceCommit >= s.committed)
}

// hasIdleFollowers reports whether the required followers of a partition have stored the last round.
func (s *Scheduler) hasIdleFollowers(partition int) bool {
	p := s.primaries[partition]
	return p == nil || !slices.ContainsFunc(p.replica.Followers(), func(f *replog.Follower) bool {
		return f.Required && s.peer(f.Node).roundEnd.isPending(s.round)
	})
}

// startRound releases all held entries.
func (s *Scheduler) startRound() {
	entries := s.heldEntries
	s.round++
	s.usualEntries = movingAverage(s.usualEntries, s.inFlight)
	s.committed = 0
	s.heldEntries = 0
	s.heldBytes = 0
	for range s.held.Len() {
		p := s.primaries[s.held.Pop()]
		if p == nil || p.released == p.replica.Log().Last().Index {
			continue
		}
		p.release(entries)
		s.ownEnd = roundEnd{round: s.round, index: p.released, replica: p.replica}
		for _, f := range p.replica.Followers() {
			if f.Required {
				s.peer(f.Node).roundEnd = roundEnd{round: s.round, index: p.released, follower: f}
			}
		}
		s.config.Released(p.partition)
	}
}

// ObserveEntries reports that the primary on another node has sent entries.
func (s *Scheduler) ObserveEntries(node string) { s.observeSource(&s.peer(node).source) }

func (s *Scheduler) observeSource(source *logSource) {
	source.arrived = true
	if source.expected {
		source.expected = false
		s.expected--
	}
}

// LogWriteNeeded reports that the log has entries to write. The first call after LogWriteStarted starts the delay.
func (s *Scheduler) LogWriteNeeded() { s.logDue = cmp.Or(s.logDue, s.now()+maxLogDelay) }

// LogWriteDelay reports whether the next log write should wait for the round of a primary, and until when at most.
func (s *Scheduler) LogWriteDelay() (until time.Duration, isDelayed bool) {
	return s.logDue, s.expected > 0 && s.now() < s.logDue && s.fullyReplicated && s.isBusy()
}

// LogWriteStarted chooses the primaries that the next log write waits for. If this write is full and leaves entries
// behind, the next one does not wait.
func (s *Scheduler) LogWriteStarted(isFull bool) {
	s.logDue = 0
	if isFull {
		s.logDue = s.now()
	}
	s.expected = 0
	s.expect(&s.own)
	for _, p := range s.peers { // The order has no effect.
		s.expect(&p.source)
	}
}

func (s *Scheduler) expect(source *logSource) {
	sample := 0
	if source.arrived {
		sample = 1
	}
	source.share = movingAverage(source.share, sample)
	source.arrived = false
	source.expected = source.share > minSourceShare
	if source.expected {
		s.expected++
	}
}
