package pod

// This file has the decisions. They are deterministic, and use neither the network nor a clock.

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// stopReserve is the end of a grace period that a leaving pod keeps for a normal stop: 30 s for Run with the default
// ShutdownTimeout, and the rest to read the API and cancel the leave.
const stopReserve = 40 * time.Second

// refusalTimeout is how long the API must refuse a pod before that counts as a sign of an uninstall. It outlasts a tool
// that deletes a role binding and creates it again.
const refusalTimeout = time.Minute

// fate is what a pod does after SIGTERM.
type fate uint8

const (
	// fateUnknown means that the API has not responded yet. The node keeps serving.
	fateUnknown fate = iota
	// fateRestart means that the node stops with its data, once the cluster can spare it.
	fateRestart
	// fateLeave means that the node copies its replicas to other nodes, and leaves the cluster.
	fateLeave
	// fateStopAll means that the node stops with its data, and so do all other pods.
	fateStopAll
	// fateOutOfTime means that the node stops with its data now, although no pod will replace it.
	fateOutOfTime
	// fateUninstalled means that the node stops with its data, because its service account and its cluster are gone.
	fateUninstalled
)

// ordinals are the numbers of the pods that a StatefulSet wants.
type ordinals struct{ first, count int }

func (o ordinals) contains(ordinal int) bool { return o.first <= ordinal && ordinal-o.first < o.count }

// isSurplus reports whether the StatefulSet wants other pods, but not this one.
func (o ordinals) isSurplus(ordinal int) bool { return o.count > 0 && !o.contains(ordinal) }

// deletion is the grace period of a pod. The zero value belongs to a pod that Kubernetes is not deleting.
type deletion struct {
	hasBegun               bool
	gracePeriod, remaining time.Duration
}

// timeToLeave returns how much longer a leave may last. It gets at least half of the grace period, because the default
// of 30 s suffices for a small node.
func (d deletion) timeToLeave() time.Duration { return d.remaining - min(stopReserve, d.gracePeriod/2) }

// decideFate returns the fate of a pod. It uses d only if the pod is surplus.
func decideFate(ordinal int, wanted ordinals, d deletion) fate {
	switch {
	case wanted.count == 0:
		return fateStopAll
	case wanted.contains(ordinal):
		return fateRestart
	case !d.hasBegun: // A probe has failed, so the kubelet starts the container again.
		return fateRestart
	case d.timeToLeave() <= 0:
		return fateOutOfTime
	}
	return fateLeave
}

// podName is the name of a StatefulSet's pod, such as app-2. It is also the ID of the pod's node.
type podName struct {
	set     string
	ordinal int
}

// parsePodName reports false for a name that no StatefulSet would give to a pod.
func parsePodName(name string) (podName, bool) {
	dash := strings.LastIndexByte(name, '-')
	ordinal, err := strconv.Atoi(name[dash+1:])
	if dash <= 0 || err != nil || strconv.Itoa(ordinal) != name[dash+1:] {
		return podName{}, false
	}
	return podName{set: name[:dash], ordinal: ordinal}, true
}

// isUnwanted reports whether a node is a pod of the same StatefulSet, and the StatefulSet no longer wants it.
func (p podName) isUnwanted(n *topology.Node, wanted ordinals) bool {
	other, ok := parsePodName(n.ID)
	return ok && other.set == p.set && !wanted.contains(other.ordinal)
}

// nodesThatStay returns the IDs of the other active nodes that are not about to go, as far as the pod can tell.
func (p podName) nodesThatStay(t *topology.Topology, wanted ordinals) (ids []string) {
	for _, n := range t.Nodes {
		if other, _ := parsePodName(n.ID); other != p && !p.isUnwanted(n, wanted) && n.CanKeepReplicas() {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// mayAskForTurn reports whether a pod whose leave is canceled can trust the result of PrepareRestart.
//
// That call accepts downtime if too few nodes are up to avoid it. Suppose that three pods must restart, that a write
// needs two, and that app-2 is down. The cluster would let app-1 stop, because two nodes can never spare one. But the
// StatefulSet will bring app-2 back. So the pod first waits until enough other nodes are up, or all that it can expect.
// A pod that waits counts as up, so pods never wait for each other. A pod that an operator has drained will never
// count, so the wait for it ends as soon as it is up.
func (p podName) mayAskForTurn(t *topology.Topology, wanted ordinals) bool {
	others, expected := 0, wanted.count-1
	for _, n := range t.Nodes {
		switch name, _ := parsePodName(n.ID); {
		case name == p && (n.RestartTTL != 0 || n.ForwardOnly):
			return true // It has its turn already, or its StatefulSet keeps no replicas.
		case name == p || p.isUnwanted(n, wanted) || !n.Stays():
			continue
		case n.CanKeepReplicas():
			others++
		case name.set == p.set && n.Intent == topology.IntentDrain:
			expected--
		}
	}
	enough := max(topology.MinResilientNodes-1, t.EventualMinInSync())
	return others >= min(enough, expected)
}

// isUninstalled reports whether a pod should give up its leave, or its wait for a turn. staying is the result of
// nodesThatStay, and disconnected has the nodes whose heartbeats fail. A topology alone would not do, because it stops
// changing when the quorum is lost.
//
// Suppose that "kubectl delete -k" runs while app-3 leaves. That deletes the service account too, so app-3 never reads
// that its StatefulSet is gone. A refusal alone may be a mistake in a role, and missing nodes may be restarting.
func isUninstalled(refusedFor time.Duration, staying, disconnected []string) bool {
	isUp := func(id string) bool { return !slices.Contains(disconnected, id) }
	return refusedFor >= refusalTimeout && !slices.ContainsFunc(staying, isUp)
}

// awaitsOthers reports whether another pod is unwanted, but seems not to have its signal yet.
//
// Suppose that nine pods become three, and that app-8 gets its signal first. If it began to leave, it would copy to
// app-7, which would have to pass that data on. So each pod first cordons its node, and waits for the others to do so.
// It marks only its own node, because no other pod could undo that if the StatefulSet grew again.
func (p podName) awaitsOthers(t *topology.Topology, wanted ordinals) bool {
	return slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		other, _ := parsePodName(n.ID)
		return other != p && p.isUnwanted(n, wanted) && n.Stays() && n.Intent == topology.IntentNone
	})
}

// nextIntent returns the intent that a surplus pod needs now. current is the one that its node has. The pod waits for
// the other surplus pods while isPatient, and always for a node that can take its replicas.
func (p podName) nextIntent(
	t *topology.Topology, wanted ordinals, current topology.NodeIntent, isPatient bool,
) topology.NodeIntent {
	if len(p.nodesThatStay(t, wanted)) == 0 || (isPatient && p.awaitsOthers(t, wanted)) {
		return cmp.Or(current, topology.IntentCordon)
	}
	return topology.IntentLeave
}
