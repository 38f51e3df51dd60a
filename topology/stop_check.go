package topology

import "fmt"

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

// SafeToStop checks whether the node can stop now. Every partition must keep an in-sync replica on an active node,
// and the node must not be part of a move that relocates data. Other nodes that have announced a restart count as
// already stopped. A partition with damage must also keep an intact replica, if it has one.
func (t *Topology) SafeToStop(nodeID string) StopCheck {
	return t.checkStop(nodeID, func(p *Partition, lastInSync bool) string {
		switch {
		case lastInSync:
			return "has no other in-sync replica"
		case p.Move != nil && !p.Move.RoleOnly && (p.Move.From == nodeID || p.Move.To == nodeID):
			return "is being moved"
		}
		return ""
	})
}

// SafeToRestart is like SafeToStop for a node that will return soon. It ignores moves. It also accepts downtime that
// cannot be avoided, because the replication factor is 1 or the cluster has only one node in service.
func (t *Topology) SafeToRestart(nodeID string) StopCheck {
	unreplicated := min(t.Config.ReplicationFactor, t.InServiceCount()) < 2
	return t.checkStop(nodeID, func(_ *Partition, lastInSync bool) string {
		if lastInSync && !unreplicated {
			return "has no other in-sync replica"
		}
		return ""
	})
}

// checkStop calls unsafeReason for each partition with a replica on the node, and collects the non-empty results.
// lastInSync reports whether the node has the partition's only available in-sync replica.
func (t *Topology) checkStop(nodeID string, unsafeReason func(p *Partition, lastInSync bool) string) StopCheck {
	if t.Node(nodeID) == nil {
		return StopCheck{Node: nodeID, Reasons: []string{"no such node"}}
	}
	if !t.Active(nodeID) {
		return StopCheck{Node: nodeID, Safe: true}
	}
	var reasons []string
	omitted := 0
	for _, p := range t.Partitions {
		replica := p.Replica(nodeID)
		if replica == nil {
			continue
		}
		otherInSync := countFunc(p.Replicas, func(r Replica) bool {
			n := t.Node(r.Node)
			return r.Node != nodeID && r.State == ReplicaInSync && n.State == NodeActive && n.RestartTTL == 0
		})
		reason := unsafeReason(p, otherInSync == 0 && replica.State == ReplicaInSync)
		if reason == "" && t.isLastIntact(p, replica) {
			reason = "has no other intact replica: wait for its repair"
		}
		if reason == "" {
			continue
		}
		if len(reasons) == maxStopReasons {
			omitted++
			continue
		}
		reasons = append(reasons, p.ID+" "+reason)
	}
	if omitted > 0 {
		reasons = append(reasons, fmt.Sprintf("and %d more partitions", omitted))
	}
	return StopCheck{Node: nodeID, Safe: len(reasons) == 0, Reasons: reasons}
}
