package pod

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// apiTimeout is how long a pod tries to learn its fate. It is a part of turnTimeout.
	apiTimeout = 10 * time.Second
	// turnTimeout is how long a pod waits until the cluster can spare it. With the 30 s of Run, that makes 50 s.
	turnTimeout = 20 * time.Second
	// longestDowntime is how long the cluster keeps the replicas of a pod that restarts.
	longestDowntime = 2 * time.Minute
	// signalSpread is how much later than this pod the others may get their signals.
	signalSpread = 10 * time.Second
	// progressInterval is how often a leaving pod logs what remains.
	progressInterval = time.Minute
)

// termination is the state of a pod after SIGTERM.
type termination struct {
	*Pod
	fate fate
	// since is when the pod got its signal, or last changed from one known fate to another.
	since time.Time
	// wanted is from the latest response of the API.
	wanted ordinals
	// lastCall is when a leaving pod is out of time, also if the API no longer responds.
	lastCall     time.Time
	lastProgress time.Time
	// wasMember tells a node that has just been removed, and ends by itself, from one that has never joined.
	wasMember bool
}

// terminate returns when the node should stop, or when ctx is done because it has left or failed.
func (p *Pod) terminate(ctx context.Context) {
	t := &termination{Pod: p, since: time.Now()}
	for ctx.Err() == nil {
		t.observe(ctx)
		if t.step(ctx) {
			return
		}
		wakeup.Sleep(ctx, stepInterval)
	}
}

// untilTurnEnds limits ctx for a pod that restarts, so that no call keeps it beyond turnTimeout.
func (t *termination) untilTurnEnds(ctx context.Context) (context.Context, context.CancelFunc) {
	if t.fate != fateRestart {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, t.since.Add(turnTimeout))
}

// observe updates the fate from the API. Once the fate is known, a failed read does not change it: a leave loses no
// data, and the StatefulSet has probably not changed.
func (t *termination) observe(ctx context.Context) {
	ctx, cancel := t.untilTurnEnds(ctx)
	defer cancel()
	next, err := t.readFate(ctx)
	switch {
	case ctx.Err() != nil:
	case err == nil:
		t.adopt(next)
	case t.fate == fateUnknown && t.api.URL == "":
		t.fate = fateRestart
	case t.fate == fateUnknown && (errors.Is(err, errNoAccess) || time.Since(t.since) >= apiTimeout):
		t.logger.Warn("cannot tell whether this pod will return, so it stops with its data; "+
			"if the StatefulSet has shrunk, scale it up again", "error", err)
		t.fate = fateRestart
	case t.fate == fateLeave && time.Now().After(t.lastCall):
		t.adopt(fateOutOfTime)
	case t.fate == fateLeave:
		t.logger.Warn("cannot read the Kubernetes API, so the leave continues", "error", err)
	}
}

// readFate needs a second read only for a surplus pod, so that an ordinary restart waits for one.
func (t *termination) readFate(ctx context.Context) (fate, error) {
	wanted, err := t.api.wantedPods(ctx, t.name.set)
	var d deletion
	if err == nil && wanted.isSurplus(t.name.ordinal) {
		d, err = t.api.deletionOf(ctx, t.host.ID(), t.uid)
	}
	if err != nil {
		return fateUnknown, err
	}
	t.wanted, t.lastCall = wanted, time.Now().Add(d.timeToLeave())
	return decideFate(t.name.ordinal, wanted, d), nil
}

// adopt changes the fate, and logs that.
func (t *termination) adopt(next fate) {
	if next == t.fate {
		return
	}
	if t.fate != fateUnknown {
		t.since = time.Now()
	}
	switch t.fate = next; next {
	case fateRestart:
		t.logger.Info("the pod will return, so it stops with its data")
	case fateLeave:
		t.logger.Info("the StatefulSet has shrunk, so the node leaves", "wanted_pods", t.wanted.count)
	case fateStopAll:
		t.logger.Info("the StatefulSet wants no pod, so all stop with their data")
	case fateOutOfTime:
		t.logger.Error("the grace period ends before the node has left, so it stops with its data; " +
			"scale the StatefulSet up again, and raise terminationGracePeriodSeconds if the copies need more time")
	}
}

// step works toward the fate, and reports whether the node should stop now.
func (t *termination) step(ctx context.Context) (isDone bool) {
	switch t.fate {
	case fateUnknown:
		return false
	case fateRestart:
		return t.takeTurn(ctx)
	case fateLeave:
		return t.advanceLeave(ctx)
	case fateStopAll:
		return t.stopWithOthers(ctx)
	case fateOutOfTime:
		_ = t.cancelLeave(ctx) // Without a quorum, the next process does that.
	}
	return true
}

// takeTurn reports whether the cluster can spare the node, or the node has waited long enough. If two of three pods are
// deleted together, one of them thus serves until the other is back.
func (t *termination) takeTurn(ctx context.Context) (mayStop bool) {
	ctx, cancel := t.untilTurnEnds(ctx)
	defer cancel()
	if t.cancelLeave(ctx) != nil {
		return ctx.Err() != nil
	}
	canEverSpare := len(t.host.Topology().Nodes) >= topology.MinResilientNodes
	return t.node.PrepareRestart(ctx, longestDowntime) == nil || !canEverSpare || ctx.Err() != nil
}

// advanceLeave gives the node the intent that it needs now. The node then drains and stops by itself, which ends ctx.
//
// The result is true only for a node that has nothing to hand over, and does not get into a cluster: it has found none,
// the cluster does not list it, or it had left. Any other node waits for a quorum, which may need its vote.
func (t *termination) advanceLeave(ctx context.Context) (mayStop bool) {
	id, current := t.host.ID(), t.host.Topology()
	var intent topology.NodeIntent
	if self := current.Node(id); self != nil {
		intent = self.Intent
		t.wasMember = t.wasMember || self.Incarnation == t.host.Incarnation()
	}
	hasFailedToJoin := !t.wasMember && time.Since(t.since) >= turnTimeout
	if t.hadLeft && !t.wasMember {
		return hasFailedToJoin // Its cluster may no longer exist.
	}

	t.recordLeave(intent)
	next := t.name.nextIntent(current, t.wanted, intent, t.isPatient())
	if next == intent {
		t.logProgress(current)
		return false
	}
	err := t.commit(ctx, fsm.SetIntent{Node: id, Intent: next})
	if errors.Is(err, clusterkit.ErrNotReady) || errors.Is(err, clusterkit.ErrNotFound) {
		return hasFailedToJoin
	}
	if err != nil && ctx.Err() == nil {
		t.logger.Warn("cannot begin to leave yet, retrying", "error", err)
	}
	return false
}

// logProgress says once in a while what keeps the pod from ending.
func (t *termination) logProgress(current *topology.Topology) {
	if time.Since(t.since) < progressInterval || time.Since(t.lastProgress) < progressInterval {
		return
	}
	t.lastProgress = time.Now()
	_, replicas := current.ReplicaCounts(t.host.ID())
	t.logger.Info("the node is still leaving; if that makes no progress, look for a node that is down or cordoned, "+
		"a pause, a full disk, or a min-in-sync-replicas that the remaining pods cannot meet",
		"replicas", replicas, "time_left", time.Until(t.lastCall).Round(time.Second).String())
}

// stopWithOthers reports whether all pods have their signals. A node that stopped before then would copy to the others,
// so it waits as a cordoned node. It then announces its stop before it ends the cordon, and so never takes a copy.
func (t *termination) stopWithOthers(ctx context.Context) (mayStop bool) {
	id, current := t.host.ID(), t.host.Topology()
	self := current.Node(id)
	if self == nil {
		return true
	}
	if t.isPatient() && t.name.awaitsOthers(current, t.wanted) {
		t.recordLeave(self.Intent)
		if intent := cmp.Or(t.leave.EarlierIntent, topology.IntentCordon); intent != self.Intent {
			_ = t.commit(ctx, fsm.SetIntent{Node: id, Intent: intent}) // Without a quorum, nothing is copied either.
		}
		return false
	}
	if t.commit(ctx, fsm.ExpectRestart{Node: id, UUID: self.UUID, TTL: signalSpread, Force: true}) == nil {
		_ = t.cancelLeave(ctx)
	}
	return true
}

// isPatient reports whether other pods may still be about to get their signals. The wait for them must end, because a
// StatefulSet with OrderedReady signals one at a time.
func (t *termination) isPatient() bool { return time.Since(t.since) < signalSpread }
