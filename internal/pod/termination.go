package pod

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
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
	// A pod whose leave was canceled waits longer; see turnEnd.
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
	// wantedAtLeave is the value of wanted when the fate last was fateLeave. It is zero if the pod has never had that
	// fate. If the StatefulSet grows again, the pods outside it are still terminating, as this one is.
	wantedAtLeave ordinals
	// lastCall is when a pod that has begun to leave is out of time, also if the API no longer responds.
	lastCall     time.Time
	lastProgress time.Time
	// refusedSince is when the API first refused the pod after its last response, or zero.
	refusedSince time.Time
	// busy is the latest response if that has asked for a wait, and otherwise zero.
	busy busyError
	// wasMember tells a node that has just been removed, and ends by itself, from one that has never joined.
	wasMember bool
}

// terminate returns when the node should stop, or when ctx is done because it has left or failed.
func (p *Pod) terminate(ctx context.Context) {
	t := &termination{Pod: p, since: time.Now()}
	for ctx.Err() == nil {
		t.observe(ctx)
		t.host.SetAwaitsSuccessor(t.awaitsSuccessor())
		if t.step(ctx) {
			return
		}
		wakeup.Sleep(ctx, stepInterval)
	}
}

// hasBegunLeave reports whether the pod is leaving, or was.
func (t *termination) hasBegunLeave() bool { return t.wantedAtLeave != ordinals{} }

// awaitsSuccessor reports whether the pod must leave, but has no node to leave to. Its node is then only cordoned, so
// the topology does not show that a leave is blocked.
func (t *termination) awaitsSuccessor() bool {
	return t.fate == fateLeave && !t.isPatient() && len(t.name.nodesThatStay(t.host.Topology(), t.wanted)) == 0
}

// hasTimeToWait reports whether a pod that restarts may spend its grace period on the wait for its turn.
//
// Suppose that seven pods become three, and then seven again. Four pods must now restart, one or two at a time, which
// takes minutes. Their grace periods allow that. A node that has never been a member has no turn to wait for.
func (t *termination) hasTimeToWait() bool { return t.hasBegunLeave() && t.wasMember }

// turnEnd returns when a pod that restarts stops, even if the cluster cannot spare it.
func (t *termination) turnEnd() time.Time {
	if t.hasTimeToWait() {
		return t.lastCall
	}
	return t.since.Add(turnTimeout)
}

// untilTurnEnds limits ctx for a pod that restarts, so that no call keeps it beyond turnEnd, or long from the API.
func (t *termination) untilTurnEnds(ctx context.Context) (context.Context, context.CancelFunc) {
	if t.fate != fateRestart {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, min(time.Until(t.turnEnd()), turnTimeout))
}

// observe updates the fate from the API. Once the fate is known, a failed read alone does not change it: a leave
// loses no data, and the StatefulSet has probably not changed.
func (t *termination) observe(ctx context.Context) {
	ctx, cancel := t.untilTurnEnds(ctx)
	defer cancel()
	next, err := fateUnknown, t.busy.error
	if t.mayAskAPI() {
		next, err = t.readFate(ctx)
		t.busy, _ = errors.AsType[busyError](err)
	}
	lacksToken := errors.Is(err, fs.ErrNotExist)
	if errors.Is(err, errNoAccess) && t.refusedSince.IsZero() {
		t.refusedSince = time.Now()
	}
	switch {
	case ctx.Err() != nil:
	case err == nil:
		t.refusedSince = time.Time{}
		t.adopt(next)
	case t.fate == fateUnknown && t.api.URL == "":
		t.fate = fateRestart
	case t.fate == fateUnknown && (lacksToken || time.Since(t.since) >= apiTimeout):
		t.logger.Warn("cannot tell whether this pod will return, so it stops with its data; "+
			"if the StatefulSet has shrunk, scale it up again", "error", err)
		t.fate = fateRestart
	case t.fate == fateLeave && time.Now().After(t.lastCall):
		t.adopt(fateOutOfTime)
	case t.checkUninstalled():
		t.adopt(fateUninstalled)
	case t.fate == fateLeave:
		t.logger.Warn("cannot read the Kubernetes API, so the leave continues", "error", err)
	}
}

// mayAskAPI reports whether the wait that the API has asked for is over. A pod that is about to give up on learning its
// fate asks regardless, because a scale-in would otherwise leave a member that is down.
func (t *termination) mayAskAPI() bool {
	isLastChance := t.fate == fateUnknown && time.Since(t.since) >= apiTimeout-stepInterval
	return isLastChance || !time.Now().Before(t.busy.retryAt)
}

// checkUninstalled gathers the evidence for isUninstalled. Only a pod that has begun to leave lasts long enough.
func (t *termination) checkUninstalled() bool {
	if t.refusedSince.IsZero() || !t.hasBegunLeave() {
		return false
	}
	staying := t.name.nodesThatStay(t.host.Topology(), t.wantedAtLeave)
	for _, id := range staying {
		t.host.Peers().Watch(id)
	}
	return isUninstalled(time.Since(t.refusedSince), staying, t.host.Peers().Disconnected())
}

// readFate needs a second read only for a pod that is or was surplus, so that an ordinary restart waits for one.
func (t *termination) readFate(ctx context.Context) (fate, error) {
	wanted, err := t.api.wantedPods(ctx, t.name.set)
	if errors.Is(err, errNotFound) {
		err = nil // A StatefulSet that is gone wants no pod.
	}
	var d deletion
	if err == nil && (wanted.isSurplus(t.name.ordinal) || (wanted.count > 0 && t.hasBegunLeave())) {
		d, err = t.api.deletionOf(ctx, t.host.ID(), t.uid)
	}
	if err != nil {
		return fateUnknown, err
	}
	t.wanted, t.lastCall = wanted, time.Now().Add(d.timeToLeave())
	next := decideFate(t.name.ordinal, wanted, d)
	if next == fateLeave {
		t.wantedAtLeave = wanted
	}
	return next, nil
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
	case fateUninstalled:
		t.logger.Warn("the Kubernetes API refuses this pod, and no node that stays is up, so it stops with its data; " +
			"unless you have deleted the application, repair its service account, and scale up again")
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
	case fateStopAll, fateUninstalled:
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
	hasTurn := false
	if t.cancelLeave(ctx) == nil && (!t.hasTimeToWait() || t.name.mayAskForTurn(t.host.Topology(), t.wanted)) {
		canEverSpare := len(t.host.Topology().Nodes) >= topology.MinResilientNodes
		hasTurn = t.node.PrepareRestart(ctx, longestDowntime) == nil || !canEverSpare
	}
	return hasTurn || !time.Now().Before(t.turnEnd())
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
	t.logger.Info("the node is still leaving; if that makes no progress, clusterkit status says why",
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
