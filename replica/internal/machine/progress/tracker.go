// Package progress has the decisions that the primary of a state machine derives from the reports of its replicas:
// how far to trim the log, who may join the in-sync set, and when to slow down. It is deterministic: it has no I/O,
// goroutines or clock of its own. It is not safe for concurrent use.
//
// Suppose that node-1 is the primary, and has made its state durable up to command 900. Node-2 reports 880, and node-3
// reports 700. A power failure could take node-3 back to 700, so the log is trimmed only through 700.
//
// Node-3 now restarts, and leaves the in-sync set. The primary keeps the log for it, so that it can replay what it has
// missed. When that exceeds the limit of 64 MiB, the primary keeps only the last 64 MiB, and node-3 has to copy a
// snapshot. In both cases it joins again when it reports a durable state at or above the floor, and keeps up.
//
// Invariant: the floor is at most the Synced of every replica that is in the in-sync set, or may be on its way there.
// One type makes both decisions for that reason. MayJoin refuses a replica that a trim has passed, even if that trim
// is still in flight, and NextTrim never passes a replica that MayJoin has accepted.
package progress

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// maxExtraLag is by how much the Lag of a follower that keeps up may exceed the primary's.
	maxExtraLag = 250 * time.Millisecond
	// sampleInterval is the time between two samples of the primary's Applied. A follower joins when it has reached
	// the older one. That leaves time for its report, which describes the past.
	sampleInterval = 500 * time.Millisecond
	// The primary admits three commands for each four that a slow follower applies, so that it catches up.
	creditPerApplied, creditPerAdmitted = 3, 4
	// A call may overtake the one that has waited longest if the credit is enough for both. A caller that has given up
	// therefore does not stop the others.
	creditToOvertake = 2 * creditPerAdmitted
	// maxOwed is how long a slower follower can keep costing without another command.
	maxOwed = 30 * time.Second
)

// Activity is what a replica does with its log.
type Activity uint8

const (
	// Missing means that the replica has no state, or does not know yet whether its state fits the primary's log.
	Missing Activity = iota
	// Paused means that the replica has a state, and is opening it or has failed.
	Paused
	// Applying is the usual case.
	Applying
	// Undeclared means that the replica has a state, and that its program lacks the machine.
	Undeclared
)

// Report is what a replica tells its primary. Its indexes are in the primary's history, or 0 if Activity is Missing.
type Report struct {
	// Epoch is the partition's, and Session is the replica's. The primary ignores a report with earlier ones.
	Epoch, Session uint64
	Activity       Activity
	// Synced is the command up to which the state survives a power failure. Applied is the last command.
	Synced, Applied uint64
	// Commands counts the commands that the replica has applied in this process. Pace is its Pace.Means.
	Commands uint64
	Pace     [3]time.Duration `json:",omitzero"`
	// Lag is how long the oldest unapplied command has been on the node.
	Lag time.Duration
	// IsSuspect means that the state waits for a comparison, or has failed one.
	IsSuspect bool `json:",omitempty"`
}

// Tracker is the primary's view of the replicas of one machine in one partition, during one epoch.
type Tracker struct {
	// StopNeeds is why the partition cannot spare a node that is stopping or draining. The caller sets it.
	StopNeeds topology.Need
	// LastOutsideZone has the nodes for which topology.Topology.IsLastOutsideZone is true. The caller sets it.
	LastOutsideZone []string
	// slowTimeout is how long a follower may be behind before it slows the primary.
	slowTimeout time.Duration
	partition   *topology.Partition
	own         Report
	owed        time.Duration // like follower.owed, for the primary
	// floor includes the trims in flight.
	floor     uint64
	followers map[string]*follower
	// waiting has the calls that Admit has refused, and now is the time of the last Update.
	waiting line
	now     time.Duration

	// recent and latest are samples of own.Applied, the latter from the time sampledAt.
	recent, latest uint64
	sampledAt      time.Duration
}

type follower struct {
	report Report
	// joining is the last topology.Replica.LogSession for which MayJoin was true, or 0.
	joining uint64
	// keptUpAt is the last time at which the follower was not behind, and advancedAt the last at which it had applied
	// another command.
	keptUpAt, advancedAt time.Duration
	// credit limits the new commands while isSlow is true.
	isSlow bool
	credit uint64
	// owed is the cost that Charge has not passed on yet.
	owed time.Duration
}

// NewTracker returns a tracker that knows no replica. Call Update before any other method.
func NewTracker(slowTimeout time.Duration) *Tracker {
	return &Tracker{slowTimeout: slowTimeout, followers: make(map[string]*follower)}
}

// Update gives the tracker the latest facts. now is monotonic, and floor is that of the primary's log. reportOf returns
// the last report of another node, or the zero Report.
func (t *Tracker) Update(
	now time.Duration, p *topology.Partition, floor uint64, own Report, reportOf func(node string) Report,
) {
	if t.partition == nil {
		t.recent, t.latest, t.sampledAt = own.Applied, own.Applied, now
	} else if now-t.sampledAt >= sampleInterval {
		t.recent, t.latest, t.sampledAt = t.latest, own.Applied, now
	}
	t.partition, t.now = p, now
	t.waiting.expire(now)
	commands := own.Commands - min(own.Commands, cmp.Or(t.own.Commands, own.Commands))
	t.own = own
	var ownExtras []time.Duration
	t.floor = max(t.floor, floor)
	maps.DeleteFunc(t.followers, func(node string, _ *follower) bool { return p.Replica(node) == nil })
	for _, r := range p.Replicas {
		if r.Node == p.Primary {
			continue
		}
		report := reportOf(r.Node)
		if report.Epoch != p.Epoch || report.Session != r.Session {
			report = Report{}
		}
		if t.followers[r.Node] == nil {
			t.followers[r.Node] = &follower{keptUpAt: now}
		}
		t.observe(now, &r, report)
		if r.Intact() {
			ownExtras = append(ownExtras, extraTime(own, report))
		}
	}
	// The primary costs only what each possible successor would save, so one fast node does not attract all roles.
	if len(ownExtras) > 0 {
		t.owed += min(time.Duration(commands)*slices.Min(ownExtras), maxOwed-t.owed) //#nosec G115 -- far below 2^63
	}
}

func (t *Tracker) observe(now time.Duration, r *topology.Replica, report Report) {
	f := t.followers[r.Node]
	commands := report.Commands - min(report.Commands, f.report.Commands)
	earned, extra := creditPerApplied*commands, extraTime(report, t.own)
	switch {
	case extra == 0 || f.report.Commands == 0: // A first report has the commands of an unknown time.
		f.owed = 0
	case r.Missed && commands > 0: // It is out for its slowness, and must not return between two commands.
		f.owed = maxOwed
	default:
		f.owed = min(f.owed+time.Duration(commands)*extra, maxOwed) //#nosec G115 -- it is far below 2^63
	}
	f.report = report
	if !t.isBehind(report) {
		f.keptUpAt = now
	}
	if earned > 0 {
		f.advancedAt = now
	}
	wasSlow := f.isSlow
	// An equally fast replica can catch up only if commands wait for it. A slower one would only fall behind again.
	isAwaited := extra == 0 || mustRebuild(r, f) || t.StopNeeds != topology.NeedNone ||
		(t.partition.Move != nil && t.partition.Move.To == r.Node)
	// A follower that applies nothing, for example because it prunes, would stop the whole partition.
	f.isSlow = isAwaited && now-f.keptUpAt > t.slowTimeout && now-f.advancedAt <= t.slowTimeout
	switch {
	case !wasSlow:
		f.credit = earned
	case earned > 0:
		f.credit = min(f.credit, creditToOvertake) + earned // An idle period must not save up for a burst.
	}
}

// extraTime returns how much longer a replica needs for a command in its best period than the other in its worst.
// Up to twice the other's time and a millisecond, that counts as 0, because hardware and batches differ.
func extraTime(report, other Report) time.Duration {
	best, usual := slices.Min(report.Pace[:]), slices.Max(other.Pace[:])
	if other.Commands == 0 || best <= 2*usual+time.Millisecond {
		return 0
	}
	return best - usual
}

// Charge adds what each replica has cost in the elapsed time to costs, by node. Package lag judges the sum.
//
// Suppose that node-3 needs 21 ms for a command, and the primary 1 ms. Ten commands then cost 200 ms, even if node-3
// keeps up: callers wait that long wherever node-3 is the primary, and so never send enough for a backlog here.
func (t *Tracker) Charge(elapsed time.Duration, costs map[string]time.Duration) {
	costs[t.partition.Primary] += min(t.owed, elapsed)
	t.owed -= min(t.owed, elapsed)
	for node, f := range t.followers {
		costs[node] += min(f.owed, elapsed)
		f.owed -= min(f.owed, elapsed)
	}
}

func (t *Tracker) isBehind(report Report) bool {
	return report.Activity == Applying && report.Lag > t.own.Lag+maxExtraLag
}

// Restart makes the tracker forget the floor, because the log has started again from an earlier state.
func (t *Tracker) Restart() { t.floor, t.recent, t.latest = 0, 0, 0 }

// MayJoin reports whether a replica may join the in-sync set. From then on, trims wait for it.
//
// A damaged replica may always join, because the cluster adds it only if writes need it or no replica is intact. The
// partition's tables must not stop for a machine. For the same reason, a replica with a state need not keep up, or even
// have opened it, if isNeeded says that the partition lacks MinInSyncReplicas. A slower replica may be hours behind,
// so it counts as needed even before a stop causes that lack, if another replica remains to be the primary. Nor
// does a slower replica have to keep up if it would be the only one outside the primary's zone.
func (t *Tracker) MayJoin(r *topology.Replica, isNeeded bool) bool {
	f := t.followers[r.Node]
	if f == nil {
		return false
	}
	report := f.report
	hasState := report.Activity != Missing && report.Session == r.Session && report.Synced >= t.floor &&
		!report.IsSuspect
	keepsUp := report.Activity == Applying && report.Applied >= t.recent && !t.isBehind(report)
	if extraTime(report, t.own) > 0 {
		isNeeded = isNeeded || t.StopNeeds == topology.NeedWrites
		keepsUp = keepsUp || (report.Activity == Applying && slices.Contains(t.LastOutsideZone, r.Node))
	}
	if !r.Damaged() && !(hasState && (keepsUp || isNeeded || report.Activity == Undeclared)) {
		return false
	}
	f.joining = r.LogSession()
	return true
}

// HasFollowerWithState reports whether another replica has a state that fits the log.
func (t *Tracker) HasFollowerWithState() bool {
	for _, f := range t.followers {
		if f.report.Activity != Missing {
			return true
		}
	}
	return false
}

// Laggard returns the replica that limits the trims, and its report. It may be the primary.
func (t *Tracker) Laggard() (node string, report Report) {
	node, report = t.partition.Primary, t.own
	for _, r := range t.partition.Replicas {
		if f := t.followers[r.Node]; f != nil && mustRebuild(&r, f) && f.report.Synced < report.Synced {
			node, report = r.Node, f.report
		}
	}
	return node, report
}

// mustRebuild reports whether a follower has to be able to rebuild its state from its own log.
func mustRebuild(r *topology.Replica, f *follower) bool {
	return r.State == topology.ReplicaInSync || (f.joining != 0 && f.joining >= r.LogSession())
}

// NextTrim returns the command through which the primary may trim a log with the given floor, or false. The log keeps
// the commands that a replica outside the in-sync set may lack, except for those up to the index expendable.
func (t *Tracker) NextTrim(floor, expendable uint64) (through uint64, ok bool) {
	_, laggard := t.Laggard()
	through = laggard.Synced
	for _, r := range t.partition.Replicas {
		if r.Node != t.partition.Primary && r.State != topology.ReplicaLeaving {
			through = min(through, max(t.followers[r.Node].report.Synced, expendable))
		}
	}
	if through <= floor {
		return 0, false
	}
	t.floor = max(t.floor, through)
	return through, true
}

// Admit counts a new command. It returns "", or the node of a slow follower for which the command has to wait.
// The caller then repeats the call, and the tracker keeps the next turn for the call that has waited longest.
func (t *Tracker) Admit(call protocol.CallID) (slowNode string) {
	needed := uint64(creditToOvertake)
	if t.waiting.isNext(call) {
		needed = creditPerAdmitted
	}
	for _, r := range t.partition.Replicas {
		if f := t.followers[r.Node]; f != nil && f.isSlow && f.credit < needed {
			t.waiting.wait(t.now, call)
			return r.Node
		}
	}
	t.waiting.remove(call)
	for _, f := range t.followers {
		if f.isSlow {
			f.credit -= creditPerAdmitted
		}
	}
	return ""
}
