package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

const (
	// promotionDelay is how long an offline partition waits for a replica with newer data to return, before the
	// planner promotes the newest one that runs.
	promotionDelay = 2 * time.Second
	// standInDelay replaces promotionDelay while no in-sync replica runs. That replica is worth a longer wait: only it
	// can show that the other disks are older, and it may have to copy the whole partition if it misses the election.
	standInDelay = 30 * time.Second
	// positionTimeout is how long an offline partition waits for a running replica to report its position.
	positionTimeout = 30 * time.Second
	// successorTimeout replaces positionTimeout in a failover, where an in-sync replica could serve immediately.
	// It is shorter than the time for which Read and Write wait for a primary.
	successorTimeout = 3 * time.Second
	// catchUpTime is how long balancing moves no primary role with OnPosition after a failure. It would otherwise undo
	// the failover immediately, and give roles to the followers that were behind.
	catchUpTime = time.Minute
	// splitTimeout replaces handoverTimeout while partitions are being split. It is short because a split
	// blocks all writes.
	splitTimeout = 150 * time.Millisecond
	// storeSplitTimeout replaces splitTimeout in a cluster with stores. Their primaries wait for every replica, which
	// takes at least one round trip to a node that may be on another continent.
	storeSplitTimeout = time.Second
	// settleTimeout bounds the wait for all nodes to apply a move.
	settleTimeout = 10 * time.Second
	// downNodeRetention is how long the record of a down node without replicas is kept if the cluster is
	// short of nodes, or if the node is suspended.
	downNodeRetention = 24 * time.Hour
	// markedNodeRetention replaces it for a node that an operator has cordoned, drained or weighted.
	markedNodeRetention = 7 * 24 * time.Hour
)

// Input holds everything that a plan depends on. [Plan] does not modify it.
type Input struct {
	// Topology is the latest committed topology.
	Topology *topology.Topology
	// Members is the gossip membership list.
	Members []topology.Member
	// Self is the leader's UUID. The leader never marks its current incarnation down.
	Self string
	// Now is the time on the leader's monotonic clock. Only differences are meaningful.
	Now time.Duration
	// Memory records when each fact was first observed; see [Observe].
	Memory Memory
	// Leases is the leader's view of each active node's lease.
	Leases map[Incarnation]Lease
	// Load is the measured load of the partitions, or nil until the leader has a first estimate.
	Load *load.Estimate
	// SkipDelays ends the waits of balancing: after a failure, in a series of joins, and for declarations.
	SkipDelays bool
	// gate is noGate, unless a test has called Loop.GateMoves.
	gate gateState
	// Applied is a version that every active node is known to have applied.
	Applied uint64
	// Settings are the effective settings. A zero field selects its default.
	Settings topology.Settings
	// Adopt, unless zero, holds settings to commit. The loop sets it when the leader's options define a
	// setting that the topology does not record yet.
	Adopt topology.Settings
	// Ideal returns the ideal owner of each partition; nil selects hashring.IdealOwners. It must be
	// deterministic. Loop supplies a caching version, because the computation takes most of a second for the
	// largest clusters.
	Ideal func(partitions int, nodes []string) ([]string, error)

	limits copyLimits      // derived from Settings and Memory by Plan
	urgent map[int]urgency // by partition; derived by Plan

	mayHealEarly bool // whether Settings.HealAfter was unset; derived by Plan
	// Plan derives crashLooping with findCrashLoops. excluded is the same if those nodes can be spared, or else nil.
	crashLooping, excluded map[string]time.Duration
}

type (
	// Incarnation identifies one process lifetime of a node.
	Incarnation = topology.Incarnation
	// Lease is the state of a node's lease, as the leader sees it.
	Lease = topology.Lease
)

// Output is the result of [Plan].
type Output struct {
	// Commands must be committed as one log entry. It is empty if there is nothing to do now.
	Commands []fsm.Command
	// Conflicts lists the placement rules that cannot be satisfied.
	Conflicts []placement.Conflict
	// GossipUnreachable lists nodes that gossip reports dead but that still renew their leases. The likely
	// cause is blocked UDP traffic, so the planner takes no action.
	GossipUnreachable []*topology.Node
	// AwaitingApply is true while moves wait for Input.Applied to advance.
	AwaitingApply bool
	// Wait is the time until the next deadline that can change the plan, or 0 if there is none.
	Wait time.Duration
}

// replanAfter lowers Wait to d. It ignores a d that is not positive.
func (o *Output) replanAfter(d time.Duration) {
	if d > 0 && (o.Wait == 0 || d < o.Wait) {
		o.Wait = d
	}
}

// Memory maps each fact that currently holds to the time at which the leader first observed it. It is
// soft state that exists only on the leader. A new leader starts with an empty Memory, which restarts
// the timers for healing and timeouts but does not affect safety.
type Memory map[fact]time.Duration

// factKind identifies the condition that a fact describes.
type factKind uint8

const (
	// factDown: the incarnation is committed as down.
	factDown factKind = iota + 1
	// factJoined: the incarnation is active, and had no replicas when it joined other nodes that did.
	factJoined
	// factStage: the move with this Session is in this Stage.
	factStage
	// factActive: the incarnation is committed as active. Session is the log index of its activation.
	factActive
	// factFlap: the node failed without an announcement. Session is the log index of its last activation.
	factFlap
	// factFailure: the node with the ID in Label has failed, and has not returned. See healing.go.
	factFailure
	// factCrashes: that node has returned from Session crashes in a row. It gets replicas after running for Duration.
	factCrashes
	// factRestart: the node has announced a restart but is still active. Session is the announced duration.
	factRestart
	// factPause: moves are paused. Session identifies the pause.
	factPause
	// factCopy: a replica is being copied. Session identifies the replica.
	factCopy
	// factOut: a replica waits for its copy. Session identifies the replica.
	factOut
	// factBackoff: a copy has failed, or a write was missed. Duration is backoff.earlier; see backoffKey for the rest.
	factBackoff
	// factStoreDown: the incarnation reports that its store is down.
	factStoreDown
	// factLeading: this node is the Raft leader. Its age is the duration of the leadership.
	factLeading
	// factFastCopies: Session is the number of consecutive fast copies to or from the node, or in the whole
	// cluster for allNodes.
	factFastCopies
	// factDiskFull: the incarnation reports a full disk, or has had learners ever since it did.
	factDiskFull
	// factOffline: the partition has no primary. Session is its epoch.
	factOffline
	// factStraggler: the topology lists the incarnation as a straggler. Session is its registration.
	factStraggler
	// factCooldown: the primary role of the partition has recently moved because of its load.
	factCooldown
	// factDeclared: the incarnation is active. Session is the number of workloads that it has declared.
	factDeclared
	// factEvidence: the reports justify a suspension of the node. Label is the reason.
	factEvidence
	// factEvidencePaused: a factEvidence has ended. Duration is how much of its age still counts.
	factEvidencePaused
	// factPhase: the node has a suspension. Label is its phase. In a trial, Session is the epoch of its partition.
	factPhase
	// factUnfit: the incarnation is or was unfit. Its age, up to factRecovered, is the sum of those periods.
	factUnfit
	// factRecovered: the incarnation is no longer unfit, but its probation has not ended.
	factRecovered
	// factFailedHandover: a handover from the incarnation has timed out. Duration is how long optional moves wait.
	factFailedHandover
)

// fact is a condition whose age the planner needs to know. Facts are map keys, so a change to any field
// makes a new fact with a new start time. The meaning of Session depends on Kind; see the factKind
// constants.
type fact struct {
	Kind        factKind
	Incarnation Incarnation
	Partition   int
	Session     uint64
	Stage       topology.MoveStage
	Label       string
	Duration    time.Duration
	// HookReturned distinguishes the wait for Options.MinCopyTime from the copy before it.
	HookReturned bool
}

func downFact(n *topology.Node) fact { return fact{Kind: factDown, Incarnation: n.Process()} }

func joinedFact(n *topology.Node) fact { return fact{Kind: factJoined, Incarnation: n.Process()} }

func activeFact(n *topology.Node) fact {
	return fact{Kind: factActive, Incarnation: n.Process(), Session: n.StateIndex}
}

func offlineFact(p *topology.Partition) fact {
	return fact{Kind: factOffline, Partition: p.Index, Session: p.Epoch}
}

func stageFact(p *topology.Partition) fact {
	return fact{Kind: factStage, Partition: p.Index, Session: p.Move.Session, Stage: p.Move.Stage}
}

// Observe returns m updated for the topology t. Facts that still hold keep their start time, new facts
// start at now, and the others are dropped. Observe is pure and does not modify m.
func Observe(m Memory, t *topology.Topology, now time.Duration) Memory {
	next := make(Memory, len(m))
	record := func(f fact) {
		since, ok := m[f]
		if !ok {
			since = now
		}
		next[f] = since
	}
	record(fact{Kind: factLeading})
	holdsReplicas := make(map[string]bool, len(t.Nodes))
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			holdsReplicas[r.Node] = true
			if f, ok := copyFact(t, p, r); ok {
				record(f)
			}
		}
		if p.Move != nil {
			record(stageFact(p))
		}
		if p.Primary == "" {
			record(offlineFact(p))
		}
	}
	for _, s := range t.Stragglers {
		record(stragglerFact(s))
	}
	if t.Pause != nil {
		record(fact{Kind: factPause, Session: t.Pause.Session})
	}
	recordBackoffs(m, next, t, now)
	fastCopies := countFastCopies(m, next, t, now)
	recordFastCopies := func(incarnation Incarnation) {
		if n := fastCopies[incarnation]; n > 0 {
			record(fact{Kind: factFastCopies, Incarnation: incarnation, Session: min(n, fastCopyCap(t))})
		}
	}
	recordFastCopies(allNodes)
	for _, n := range t.Nodes {
		incarnation := n.Process()
		if n.Suspension.Phase != "" {
			record(phaseFact(t, n))
		}
		if n.Suspension.IsUnfit() {
			next[unfitFact(n)] = now - m.unfitTime(n, now)
		} else if _, wasUnfit := m[unfitFact(n)]; wasUnfit && n.Suspension.Phase != "" {
			record(unfitFact(n))
			record(recoveredFact(n))
		}
		if n.State == topology.NodeDown {
			record(downFact(n))
			continue
		}
		record(activeFact(n))
		record(declaredFact(n))
		recordFastCopies(incarnation)
		if isFullOrRecovering(m, t, n) {
			record(diskFullFact(n))
		}
		if !n.CanServe() {
			record(storeDownFact(n))
		}
		if n.RestartTTL > 0 {
			record(restartFact(n))
		}
		joined := joinedFact(n)
		_, hasJoined := m[joined]
		if hasJoined || (len(holdsReplicas) > 0 && !holdsReplicas[n.ID] && n.CanTakeReplicas()) {
			record(joined)
		}
	}
	for f, since := range m {
		isOfCrashLoop := f.Kind == factFailure || f.Kind == factCrashes
		if (f.Kind == factFlap && now-since < flapWindow) || (isOfCrashLoop && now-since < crashLoopGap) {
			next[f] = since
		}
	}
	recordFlaps(m, next, t, now)
	countCrashes(next, t, now)
	recordEvidence(m, next, t, now)
	recordFailedHandovers(m, next, t, now)
	recordCooldowns(m, next, t, now)
	return next
}

// age returns how long a fact has held, or 0 if it does not hold.
func (in *Input) age(f fact) time.Duration {
	if since, ok := in.Memory[f]; ok {
		return in.Now - since
	}
	return 0
}

// hasHeldFor reports whether f has held for the given duration. If not, it records the remaining time in
// out, so that the loop plans again at that deadline.
func (in *Input) hasHeldFor(f fact, duration time.Duration, out *Output) bool {
	left := duration - in.age(f)
	out.replanAfter(left)
	return left <= 0
}

// indexMembers returns the members by UUID.
func indexMembers(members []topology.Member) map[string]topology.Member {
	byUUID := make(map[string]topology.Member, len(members))
	for _, m := range members {
		byUUID[m.UUID] = m
	}
	return byUUID
}
