package rebalance

import (
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// A mass failure is the loss of more than 1/massFailureDivisor of the nodes within massFailureWindow.
	// The usual cause is a temporary switch or power outage, so healing pauses instead of overloading the
	// surviving nodes.
	massFailureWindow  = 30 * time.Second
	massFailureDivisor = 3
	// A mass failure also requires these minimum numbers of lost nodes and of nodes in total. Losing one
	// node of three is an ordinary failure.
	massFailureMinLost  = 2
	massFailureMinNodes = 4
	// massFailurePause is how long healing pauses. Partitions that refuse writes, or have a single live replica, are
	// exempt.
	massFailurePause = 10 * time.Minute
)

// planHousekeeping returns the commands that update suspensions, settings, intents, pauses, failed
// copies and node records. None of them starts a move.
func planHousekeeping(in *Input, out *Output) []fsm.Command {
	cmds := planSuspensions(in, out)
	if in.Adopt != (topology.Settings{}) {
		cmds = append(cmds, fsm.Configure{Settings: in.Adopt})
	}
	cmds = append(cmds, cancelLeavesIfAllLeaving(in)...)
	cmds = append(cmds, expireRestartAnnouncements(in, out)...)
	cmds = append(cmds, planPauses(in, out)...)
	cmds = append(cmds, planCopyFailures(in, out)...)
	cmds = append(cmds, planCopyStarts(in, out)...)
	return append(cmds, planNodeRemovals(in, out)...)
}

// cancelLeavesIfAllLeaving cancels every leave intent if all nodes are leaving or draining. In that case
// the whole cluster is shutting down. If the intents stayed, the next node to join would receive every
// partition. It ignores the nodes that only forward, because they cannot take a partition.
func cancelLeavesIfAllLeaving(in *Input) []fsm.Command {
	var cmds []fsm.Command
	for _, n := range in.Topology.Nodes {
		if n.ForwardOnly {
			continue
		}
		switch n.Intent {
		case topology.IntentLeave:
			cmds = append(cmds, fsm.SetIntent{Node: n.ID, UUID: n.UUID})
		case topology.IntentDrain: // A drain stays in effect.
		default:
			return nil
		}
	}
	return cmds
}

// expireRestartAnnouncements cancels announced restarts that did not happen in time.
func expireRestartAnnouncements(in *Input, out *Output) []fsm.Command {
	var cmds []fsm.Command
	for _, n := range in.Topology.Nodes {
		if n.State == topology.NodeActive && n.RestartTTL != 0 && in.hasHeldFor(restartFact(n), n.RestartTTL, out) {
			cmds = append(cmds, fsm.ExpectRestart{Node: n.ID, UUID: n.UUID})
		}
	}
	return cmds
}

// restartFact returns the fact for a node's announced restart. The announced duration is part of the
// fact, so announcing a different duration restarts the timer.
func restartFact(n *topology.Node) fact {
	//#nosec G115 -- the value is only compared for equality, and the conversion loses no bits
	return fact{Kind: factRestart, Incarnation: n.Process(), Session: uint64(n.RestartTTL)}
}

// countLostNodes returns the lost nodes. A node is lost if it crashed or timed out after the last pause
// ended; a graceful stop does not count. total is the number of active nodes plus lost nodes, and recent
// is the number of nodes lost within massFailureWindow.
func countLostNodes(in *Input) (total int, lost []*topology.Node, recent int) {
	t := in.Topology
	latestFailureMillis := int64(0)
	for _, n := range t.Nodes {
		switch {
		case n.ForwardOnly: // Its loss needs no healing, and its survival does not help with any.
		case n.State == topology.NodeActive:
			total++
		case (n.Reason == topology.DownCrash || n.Reason == topology.DownSilence) && n.StateIndex > t.ResumedAt:
			total++
			lost = append(lost, n)
			latestFailureMillis = max(latestFailureMillis, n.Since)
		}
	}
	for _, n := range lost {
		// To a new leader, all earlier failures have the same age, so it compares their committed wall-clock
		// times. For failures that it observed itself, it uses only its monotonic clock.
		age := in.age(downFact(n))
		observedAsLeader := age < in.age(fact{Kind: factLeading})
		if age <= massFailureWindow &&
			(observedAsLeader || latestFailureMillis-n.Since <= massFailureWindow.Milliseconds()) {
			recent++
		}
	}
	return total, lost, recent
}

// summarizeNodeIDs formats the first few node IDs for display.
func summarizeNodeIDs(nodes []*topology.Node) string {
	const maxListed = 3
	ids := make([]string, 0, maxListed)
	for _, n := range nodes[:min(len(nodes), maxListed)] {
		ids = append(ids, n.ID)
	}
	out := strings.Join(ids, ", ")
	if more := len(nodes) - maxListed; more > 0 {
		out += fmt.Sprintf(" and %d more", more)
	}
	return out
}

// planPauses pauses healing after a mass failure. It ends a pause that has expired, and a mass failure
// pause once enough nodes have returned.
func planPauses(in *Input, out *Output) []fsm.Command {
	total, lost, recent := countLostNodes(in)
	pause := in.Topology.Pause
	if pause == nil {
		if recent >= massFailureMinLost && total >= massFailureMinNodes && recent*massFailureDivisor > total {
			return []fsm.Command{fsm.PauseMoves{Pause: topology.Pause{
				Reason: topology.PauseMassFailure,
				Note:   "failed nodes: " + summarizeNodeIDs(lost),
				TTL:    massFailurePause,
			}}}
		}
		return nil
	}
	recovered := pause.Reason == topology.PauseMassFailure && len(lost)*massFailureDivisor <= total
	if recovered ||
		(pause.TTL > 0 && in.hasHeldFor(fact{Kind: factPause, Session: pause.Session}, pause.TTL, out)) {
		return []fsm.Command{fsm.ResumeMoves{Session: pause.Session}}
	}
	return nil
}

// planNodeRemovals removes the records of nodes that are down and hold no replicas, after recordRetention. A record
// stays while the minimum of in-sync replicas depends on it.
//
// An active node that is leaving removes its own record just before it stops. If the leader removed the
// record, the node would register again.
func planNodeRemovals(in *Input, out *Output) []fsm.Command {
	var cmds []fsm.Command
	retired := in.Topology.RetiredNodes()
	for _, n := range in.Topology.Nodes {
		if n.State != topology.NodeDown || (!retired[n.ID] && in.Topology.HasReplicas(n.ID)) {
			continue
		}
		if in.hasHeldFor(downFact(n), recordRetention(in, n, retired[n.ID]), out) && fsm.MayExpire(in.Topology, n) {
			cmds = append(cmds, fsm.RemoveNode{Node: n.ID, UUID: n.UUID, Expired: true})
		}
	}
	return cmds
}

// recordRetention returns how long after it went down a node without replicas keeps its record. The node
// can rejoin without the record, so the record stays only while it has an effect.
func recordRetention(in *Input, n *topology.Node, retired bool) time.Duration {
	t := in.Topology
	isMissedAsReplica := !n.ForwardOnly && t.DataNodeCount() < t.Config.ReplicationFactor
	switch {
	case n.Intent == topology.IntentLeave:
		return 0
	case n.Intent != topology.IntentNone || n.WeightSet:
		return markedNodeRetention // The operator's decision still applies if the node returns.
	case !retired || n.Suspension.InForce() || t.Pause != nil || isMissedAsReplica:
		// The record counts toward the quorum, a suspension or a mass failure.
		return downNodeRetention
	case in.Settings.HealAfter < 0:
		return max(topology.Settings{}.WithDefaults().HealAfter, n.RestartTTL)
	}
	return timeToReturn(in, n)
}
