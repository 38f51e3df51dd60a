package engine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Outlier detection
//
// A commit waits for every in-sync replica, so one slow replica slows down the whole partition. A fixed latency limit
// cannot tell a faulty node from a busy cluster. The primary therefore compares each replica, including its own, with
// the others:
//
//  1. measureLag times one entry at a time for each replica. The replica's lag starts when all other required
//     replicas have stored the entry, because from then on it alone delays the commit.
//  2. finishSample counts the lag as a delay if it exceeds both Config.SlowThreshold and twice the latency of the
//     others. One outlierRecord collects the delays of a node from all partitions.
//  3. Repeated delays start a quarantine, if isLagOutlier confirms that the other followers lag much less. A replica
//     that stops finishes no sample, so checkMembers also tests isStalled on each tick.
//  4. The primary evicts a quarantined follower from the in-sync sets (insync.go). The follower continues as a
//     learner, and further delays extend its quarantine. If the outlier is this node, it reports an Impairment,
//     and the cluster moves its primary roles.
//
// Invariants:
//
//   - The detector only requests changes. Commits wait for a follower until the topology removes it, so a wrong
//     decision loses no committed write.
//   - The primary does not evict an outlier that it needs for MinInSyncReplicas, unless blocksReads is true.
//
// The records are local and in memory. updatePeers resets that of a node that restarts or is down. After a failover,
// the new primary has only its own measurements and the impairments in the topology, and may have to detect the
// outlier again.

const (
	// replicaLagTimeout is how long a required replica may make no progress.
	replicaLagTimeout = time.Second
	// storageTimeout is how long storage may block before the node reports a stuck disk.
	storageTimeout = 1500 * time.Millisecond
	// openTimeout is how long a follower may keep an epoch from opening or draining. It is then removed, even if
	// that leaves fewer than MinInSyncReplicas. The partition can then serve reads again.
	openTimeout = 3 * time.Second
	// probeInterval is how long a primary waits for an acknowledgement before it probes the follower.
	probeInterval = 250 * time.Millisecond
	// catchUpLatency is the highest replication latency at which a learner counts as caught up.
	catchUpLatency = replicaLagTimeout / 2
	// membershipRetryInterval is how long the primary waits before it repeats a MembershipChange.
	membershipRetryInterval = 500 * time.Millisecond

	// A node is a persistent outlier if, within outlierWindow, it has delayed commits at least
	// outlierEpisodes times and for outlierDelay in total. One long pause does not qualify.
	outlierWindow   = 2 * time.Second
	outlierEpisodes = 3
	outlierDelay    = 400 * time.Millisecond
	// Packet loss, or a fault of the primary's own network, makes each follower in turn the slowest one.
	// A follower is therefore blamed only if its recent lag is at least outlierRatio times that of a typical
	// follower. Lag counts less as it ages, with the time constant lagDecayTime.
	outlierRatio = 8
	lagDecayTime = 5 * time.Second

	// An outlier is quarantined for minQuarantine. The time doubles with each relapse, up to maxQuarantine.
	// It starts at the minimum again after the node has been healthy for maxQuarantine.
	minQuarantine = 4 * time.Second
	maxQuarantine = 64 * time.Second
)

// timestamp is a value of Engine.uptime.
type timestamp = time.Duration

// NoticeKind identifies an event that operators should know about.
type NoticeKind uint8

const (
	// NoticeQuarantined means that Node is slow or does not respond. It leaves the in-sync sets of this
	// node's partitions for at least Duration. Partition is the one that detected it.
	NoticeQuarantined NoticeKind = iota + 1
	// NoticeLostEntries means that Node has returned without Entries entries that it had acknowledged.
	NoticeLostEntries
	// NoticeUncleanFailover means that this node has become the primary, and that its predecessor Node,
	// which may be unknown, did not drain. Writes with Operation.PrimaryOnly may be lost.
	NoticeUncleanFailover
)

// Notice is an event for the log and the metrics.
type Notice struct {
	Kind      NoticeKind
	Partition int
	Node      string
	Entries   uint64
	Duration  time.Duration
}

func (e *Engine) notify(n Notice) { e.effects.Notices = append(e.effects.Notices, n) }

// outlierRecord accumulates the delays that one node has caused, in all partitions.
type outlierRecord struct {
	windowStart timestamp
	delay       time.Duration
	episodes    int
	// countedUntil and lastEpisode keep a delay that several partitions observe from counting twice.
	countedUntil, lastEpisode timestamp
	// baseline is the latency of the other replicas during the last delay.
	baseline time.Duration
	// recentLag is the time in which the node was behind all other replicas by more than Config.SlowThreshold.
	// It decays with each tick. lagCountedUntil is the end of the last such period.
	recentLag       time.Duration
	lagCountedUntil timestamp

	quarantine       time.Duration
	quarantinedUntil timestamp
	cause            quarantineCause
	// recoveringUntil is the time until which the node's last silence explains its delays.
	recoveringUntil timestamp
}

// addDelay records a delay from start until now. It reports whether the node is a persistent outlier.
func (r *outlierRecord) addDelay(start, now timestamp, threshold time.Duration) bool {
	if now-r.windowStart > outlierWindow {
		r.windowStart = start
		r.delay = 0
		r.episodes = 0
	}
	r.delay += now - max(start, r.countedUntil)
	r.countedUntil = now
	if now-r.lastEpisode >= threshold {
		r.lastEpisode = now
		r.episodes++
	}
	return r.delay >= outlierDelay && r.episodes >= outlierEpisodes
}

// recordLag adds the lag of a sample that has just ended to the recent lag of a follower's node. A lag that the
// node's distance can explain does not count. The lowest latency of a node that has always been slow overstates its
// distance, so baseline, the latency of the other replicas, limits it.
func (e *Engine) recordLag(peer *peer, sample lagSample, baseline time.Duration) {
	distance := min(peer.lowestLatency, baseline)
	if e.uptime-sample.othersDoneAt <= max(e.config.SlowThreshold, 2*distance) {
		return
	}
	record := &peer.outlier
	record.recentLag += e.uptime - max(sample.othersDoneAt, record.lagCountedUntil)
	record.lagCountedUntil = e.uptime
}

// decayLag ages the recent lag of all peers by one tick.
func (e *Engine) decayLag() {
	for _, id := range e.peerOrder {
		record := &e.peers[id].outlier
		record.recentLag -= record.recentLag / (lagDecayTime / TickInterval)
	}
}

// isLagOutlier reports whether a replica has lagged much more than the median of this node's other followers.
// The argument ongoing is a lag that is not recorded yet. This node's own replica always qualifies, because
// the network cannot delay it.
func (e *Engine) isLagOutlier(m *member, ongoing time.Duration) bool {
	if m.peer == nil {
		return true
	}
	var others []time.Duration
	for _, id := range e.peerOrder {
		if other := e.peers[id]; other != m.peer && other.isFollower {
			others = append(others, other.outlier.recentLag)
		}
	}
	if len(others) == 0 {
		return true
	}
	slices.Sort(others)
	median := others[(len(others)-1)/2]
	return m.peer.outlier.recentLag+ongoing >= outlierRatio*median
}

func (r *outlierRecord) isQuarantined(now timestamp) bool { return now < r.quarantinedUntil }

// startQuarantine starts a quarantine, or extends the current one. It reports whether one started.
func (r *outlierRecord) startQuarantine(now timestamp) bool {
	starts := !r.isQuarantined(now)
	if starts {
		if now-r.quarantinedUntil > maxQuarantine {
			r.quarantine = 0
		}
		r.quarantine = min(max(2*r.quarantine, minQuarantine), maxQuarantine)
	}
	r.quarantinedUntil = now + r.quarantine
	r.updateCause(starts, now)
	return starts
}

// member is the primary's record of one replica. For the primary's own replica, follower and peer are nil.
type member struct {
	follower *replog.Follower
	peer     *peer

	// match is the last index that the replica has stored. progressAt is when it last advanced or had
	// nothing to store.
	match      uint64
	progressAt timestamp
	probedAt   timestamp
	sample     lagSample
	roundTrip  roundTrip
	// latency is a moving average of the samples.
	latency time.Duration
	// caughtUp reports whether the last sample took at most catchUpLatency.
	caughtUp bool

	// nextRequest is the earliest time for another MembershipChange. evicting means that the last one
	// was a removal.
	nextRequest timestamp
	evicting    bool

	snapshot     *OutgoingSnapshot
	nextSnapshot timestamp
	copy         copyState
}

// lagSample measures how long one replica takes to store one entry.
type lagSample struct {
	// index is that entry, or 0 if no measurement is in progress.
	index   uint64
	started timestamp
	// othersDone means that all other required replicas have had the entry since othersDoneAt.
	othersDone   bool
	othersDoneAt timestamp
}

// roundTrip measures the time from the proposal of an entry until a follower has acknowledged it.
// A lagSample may be shorter, because it may start while its entry is in flight.
type roundTrip struct {
	// index is that entry, or 0 if no measurement is in progress.
	index   uint64
	started timestamp
	// last is the end of the log at the previous call of measureRoundTrip.
	last uint64
}

// measureRoundTrip updates the lowest latency of a follower's node.
func (e *Engine) measureRoundTrip(m *member, last uint64) {
	trip := &m.roundTrip
	if trip.index != 0 && m.follower.Match >= trip.index {
		latency := max(e.uptime-trip.started, 1)
		m.peer.lowestLatency = min(cmp.Or(m.peer.lowestLatency, latency), latency)
		trip.index = 0
	}
	if trip.index == 0 && last > trip.last {
		trip.index = last
		trip.started = e.uptime
	}
	trip.last = last
}

func (m *member) isRequired() bool { return m.follower == nil || m.follower.Required }

// measureLag updates the samples of all replicas of a partition.
func (e *Engine) measureLag(p *partition) {
	last := p.lastIndex()
	members := p.primary.members
	for _, m := range members {
		match := p.replica.Stored()
		if m.follower != nil {
			match = m.follower.Match
			e.measureRoundTrip(m, last)
		}
		if match > m.match || m.sample.index == 0 || e.isWithheld(p, m) {
			m.progressAt = e.uptime
		}
		m.match = match
	}
	for _, m := range members {
		sample := &m.sample
		if sample.index != 0 && m.match >= sample.index {
			e.finishSample(p, m)
		}
		if sample.index == 0 && m.match < last {
			*sample = lagSample{index: last, started: e.uptime}
		}
		if sample.index != 0 && !sample.othersDone && othersHaveStored(members, m, sample.index) {
			sample.othersDone = true
			sample.othersDoneAt = e.uptime
		}
	}
}

// othersHaveStored reports whether there are required replicas other than m, and all have stored an index.
func othersHaveStored(members []*member, m *member, index uint64) bool {
	lowest := uint64(math.MaxUint64)
	for _, other := range members {
		if other != m && other.isRequired() {
			lowest = min(lowest, other.match)
		}
	}
	return lowest >= index && lowest != math.MaxUint64
}

func (e *Engine) finishSample(p *partition, m *member) {
	sample := m.sample
	m.sample = lagSample{}
	m.caughtUp = e.uptime-sample.started <= catchUpLatency
	m.latency += (e.uptime - sample.started - m.latency) / 4
	record := e.outlierRecord(m)
	// A learner is slow while it catches up. Its delays count only to extend a quarantine.
	if !sample.othersDone || !(m.isRequired() || record.isQuarantined(e.uptime)) {
		return
	}
	// A sample may start when the others have the entry already, so their usual latency counts too.
	baseline := sample.othersDoneAt - sample.started
	onlyFollower := m.follower != nil
	for _, other := range p.primary.members {
		if other != m && other.isRequired() {
			baseline = max(baseline, other.latency)
			onlyFollower = onlyFollower && other.follower == nil
		}
	}
	if onlyFollower {
		// The primary's own latency includes no network, so the follower is compared with its own best.
		baseline = max(baseline, m.peer.lowestLatency)
	}
	if m.peer != nil {
		e.recordLag(m.peer, sample, baseline)
	}
	if e.uptime-sample.othersDoneAt <= max(e.config.SlowThreshold, 2*baseline) {
		return
	}
	record.baseline = baseline
	if record.addDelay(sample.othersDoneAt, e.uptime, e.config.SlowThreshold) && e.isLagOutlier(m, 0) {
		e.quarantine(p, m, topology.ImpairmentDiskSlow)
	}
}

func (e *Engine) outlierRecord(m *member) *outlierRecord {
	if m.peer == nil {
		return &e.self
	}
	return &m.peer.outlier
}

// quarantine marks the node of a replica as an outlier. The reason applies if that is this node.
func (e *Engine) quarantine(p *partition, m *member, reason topology.Impairment) {
	if m.peer == nil {
		e.quarantineSelf(reason)
		return
	}
	if record := &m.peer.outlier; record.startQuarantine(e.uptime) {
		e.notify(Notice{Kind: NoticeQuarantined, Partition: p.index, Node: m.peer.id, Duration: record.quarantine})
	}
}

// quarantineSelf starts or extends the quarantine of this node. Within one quarantine, the reason can only get worse.
func (e *Engine) quarantineSelf(reason topology.Impairment) {
	starts := e.self.startQuarantine(e.uptime)
	worsens := reason == topology.ImpairmentDiskStuck && e.impairment != reason
	if starts || worsens {
		e.impairment = reason
		e.effects.StateChanged = true
	}
}

// measureLogWrite extends this node's quarantine while its disk stays slow. A quarantined node has
// transferred its roles, so it has no samples. Only the report of a slow disk has a current baseline. After any
// other report, the primaries judge the node's speed.
//
// An outlier takes three times the baseline, and a sample spans at most two log writes. A write of more than
// half that time therefore means that the node would become an outlier again.
func (e *Engine) measureLogWrite(started timestamp) {
	if e.impairment != topology.ImpairmentDiskSlow || !e.self.isQuarantined(e.uptime) {
		return
	}
	isSlow := e.uptime-started > max(e.config.SlowThreshold, 3*e.self.baseline/2)
	if isSlow && e.self.addDelay(started, e.uptime, e.config.SlowThreshold) {
		e.quarantineSelf(topology.ImpairmentDiskSlow)
	}
}

// excludeFromDiskTime removes a gap between two inputs from the measurements of this node's own disk. The process
// did not run during the gap, so it could neither start its I/O nor report the results.
func (e *Engine) excludeFromDiskTime(gap time.Duration) {
	e.storage.lookupProgress += gap
	if batch := e.storage.inFlight; batch != nil {
		batch.started += gap
	}
	if batch := e.wal.inFlight; batch != nil {
		batch.started += gap
	}
	for _, p := range e.partitions {
		if p != nil && p.primary != nil {
			own := &p.primary.members[0].sample
			own.started += gap
			own.othersDoneAt += gap
		}
	}
}

// isStorageStuck reports whether a write or a read of storage has blocked for storageTimeout.
func (e *Engine) isStorageStuck() bool {
	batch := e.storage.inFlight
	writeStuck := batch != nil && !batch.Flush && e.uptime-batch.started >= storageTimeout
	readStuck := e.storage.lookups > 0 && e.uptime-e.storage.lookupProgress >= storageTimeout
	return writeStuck || readStuck
}

// checkOwnHealth detects blocked storage, and ends this node's quarantine.
func (e *Engine) checkOwnHealth() {
	logStuck := e.wal.inFlight != nil && e.uptime-e.wal.inFlight.started >= replicaLagTimeout
	quarantined := e.self.isQuarantined(e.uptime)
	// A disk that all nodes share can block every log. The node blames its own only if it is behind other nodes.
	isBehind := quarantined || e.isMarkedUnreachable()
	switch {
	case e.isStorageStuck() || (logStuck && isBehind):
		e.quarantineSelf(topology.ImpairmentDiskStuck)
	case !quarantined && e.impairment != topology.ImpairmentNone:
		e.impairment = topology.ImpairmentNone
		e.effects.StateChanged = true
	}
}

// isMarkedUnreachable reports whether a majority of the primaries that replicate to this node have evicted it.
func (e *Engine) isMarkedUnreachable() bool {
	if e.topology == nil {
		return false
	}
	self := e.topology.Node(e.config.NodeID)
	return self != nil && self.Unreachable
}

// SetDiskFull reports whether storage is too full for writes that add data.
func (e *Engine) SetDiskFull(full bool) {
	e.effects.StateChanged = e.effects.StateChanged || full != e.diskFull
	e.diskFull = full
}

// Impairment returns the impairment that the driver should report to the cluster.
func (e *Engine) Impairment() topology.Impairment {
	if e.diskFull {
		return topology.ImpairmentDiskFull
	}
	return e.impairment
}
