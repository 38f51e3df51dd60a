package topology

import (
	"cmp"
	"fmt"
)

// StopCheck reports whether a node can be stopped safely.
type StopCheck struct {
	// Node is the node's ID.
	Node string
	// Safe is true if Reasons is empty.
	Safe bool
	// Reasons explains why stopping the node is unsafe. It names at most 20 partitions, and then counts the rest.
	Reasons []string
}

// maxStopReasons limits the partitions named in a report, to keep it readable.
const maxStopReasons = 20

// SafeToStop checks whether the node can stop now. Every partition must be able to spare it, and so keep enough intact
// in-sync replicas to accept writes; see [Topology.Needs]. Other nodes that have announced a restart count as already
// stopped. The node must also not be part of a move that relocates data.
func (t *Topology) SafeToStop(nodeID string) StopCheck {
	return t.checkStop(nodeID, func(p *Partition) string {
		need := cmp.Or(t.Needs(p, nodeID, AbsenceStop), t.Needs(p, nodeID, AbsencePlannedStop))
		if need == NeedNone && p.Move != nil && !p.Move.RoleOnly && (p.Move.From == nodeID || p.Move.To == nodeID) {
			return "is being moved"
		}
		return string(need)
	})
}

// SafeToRestart is like SafeToStop for a node that will return soon. It ignores moves. It also accepts downtime that
// waiting cannot avoid. For example, with a replication factor of 1 no partition can ever spare its replica.
func (t *Topology) SafeToRestart(nodeID string, absence Absence) StopCheck {
	return t.checkStop(nodeID, func(p *Partition) string {
		need := t.Needs(p, nodeID, absence)
		if need == NeedNone {
			return ""
		}
		mostRemaining := min(t.Config.ReplicationFactor, t.DataNodeCountFor(p)) - 1
		isUnavoidable := (need == NeedLastCopy && mostRemaining < 1) ||
			(need == NeedWrites && mostRemaining < t.MinInSyncReplicas(p))
		if isUnavoidable {
			return ""
		}
		return string(need)
	})
}

// checkStop collects the non-empty results of unsafeReason for the partitions with a replica on the node.
func (t *Topology) checkStop(nodeID string, unsafeReason func(p *Partition) string) StopCheck {
	if t.Node(nodeID) == nil {
		return StopCheck{Node: nodeID, Reasons: []string{"no such node"}}
	}
	if !t.Active(nodeID) {
		return StopCheck{Node: nodeID, Safe: true}
	}
	var reasons []string
	for _, p := range t.Partitions {
		if reason := unsafeReason(p); reason != "" && p.Replica(nodeID) != nil {
			reasons = append(reasons, p.ID+" "+reason)
		}
	}
	if omitted := len(reasons) - maxStopReasons; omitted > 0 {
		reasons = append(reasons[:maxStopReasons], fmt.Sprintf("and %d more partitions", omitted))
	}
	return StopCheck{Node: nodeID, Safe: len(reasons) == 0, Reasons: reasons}
}
