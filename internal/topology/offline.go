package topology

import "slices"

// OfflineGroup describes partitions that are offline for the same reason, and the nodes that can bring them back.
type OfflineGroup struct {
	// AwaitedNodes lists the nodes that the partitions wait for: those that cannot serve and have a replica that
	// the election needs, or else those that have not reported their positions yet. It is empty if every in-sync
	// replica is lost, and the partitions wait for an operator.
	AwaitedNodes []string
	// Since is the time at which the last of those nodes went down, in Unix milliseconds by the leader's wall clock.
	// It is 0 if unknown.
	Since int64
	// Candidates lists the nodes that can serve and have a replica. An operator can promote one, at the risk of
	// losing acknowledged writes.
	Candidates []string
	// Partitions lists the IDs of the partitions, in index order.
	Partitions []string
	// NoStoreDeclared reports that the partitions wait for a disk, although no node declares a store. The program
	// may have no data, and lack StorageNone.
	NoStoreDeclared bool
	// Electing reports that enough replicas are running, so the leader will elect a primary without an operator.
	Electing bool
	// AwaitsSurvivor reports that a replica is on a node that a recovery has kept, and that has yet to register.
	AwaitsSurvivor bool
}

// OfflineStatus reports whether p is offline and, if so, which nodes it waits for.
func (t *Topology) OfflineStatus(p *Partition) (status OfflineGroup, offline bool) {
	if p.Epoch == 0 || p.Primary != "" {
		return OfflineGroup{}, false
	}
	status = OfflineGroup{AwaitedNodes: []string{}, Candidates: []string{}, Partitions: []string{p.ID}}
	var down, inSyncDown []string
	for _, r := range p.Replicas {
		if t.Node(r.Node).CanServe() {
			if !t.IsLostDisk(p, r.Node) {
				status.Candidates = append(status.Candidates, r.Node)
			}
			continue
		}
		down = append(down, r.Node)
		if r.State == ReplicaInSync {
			inSyncDown = append(inSyncDown, r.Node)
		}
	}
	e, comparesPositions := t.Election(p)
	switch {
	case len(status.Candidates) == 0 && len(down) < len(p.Replicas) && p.InSync() == 0: // Only emptied stores run.
		status.AwaitedNodes = append(status.AwaitedNodes, down...)
	case !e.HasInSync && e.StandIn == "" && !p.Lost:
		status.AwaitedNodes = append(status.AwaitedNodes, inSyncDown...)
	case !comparesPositions:
		status.AwaitedNodes = append(status.AwaitedNodes, down...)
	case e.Running < e.Needed || len(e.Silent) == 0:
		status.AwaitedNodes = append(status.AwaitedNodes, e.Down...)
	default:
		status.AwaitedNodes = e.Silent
	}
	isKept := func(id string) bool { return !t.Node(id).Abandoned && !t.Active(id) }
	status.Electing = t.CanElect(p)
	status.AwaitsSurvivor = p.Recovered && slices.ContainsFunc(down, isKept)
	hasDisk := func(id string) bool { return t.Node(id).Storage == StorageDurable }
	status.NoStoreDeclared = slices.ContainsFunc(status.AwaitedNodes, hasDisk) &&
		!slices.ContainsFunc(t.Nodes, (*Node).DeclaresStore)
	for _, id := range status.AwaitedNodes {
		if n := t.Node(id); n.State != NodeActive {
			status.Since = max(status.Since, n.Since)
		}
	}
	return status, true
}

// IsLostDisk reports whether a durable node has lost all its data of p, so that promoting it could only erase that of
// other replicas. A node with tables still has those, and they may be the newest.
func (t *Topology) IsLostDisk(p *Partition, nodeID string) bool {
	r, n := p.Replica(nodeID), t.Node(nodeID)
	return r != nil && p.HasFullerReplica(r) && n.Storage == StorageDurable && !n.HasTables
}

// promotingEmptyVersion is the first cluster version in which a node can be promoted without any data.
const promotingEmptyVersion = 14

// MayPromoteEmpty reports whether an operator may promote the node for the offline partition p, even if it has no data
// of p. That ends the wait of a new node whose source is down. It excludes a member whose store has been emptied,
// and a partition whose data a running node has in a store that is down.
func (t *Topology) MayPromoteEmpty(p *Partition, nodeID string) bool {
	n := t.Node(nodeID)
	isUnreachable := func(r Replica) bool { return t.Active(r.Node) && !t.Node(r.Node).CanServe() }
	return t.ClusterVersion >= promotingEmptyVersion && n != nil && n.StoreGeneration == 0 &&
		(n.Newcomer || p.Replica(nodeID) != nil) && !slices.ContainsFunc(p.Replicas, isUnreachable)
}

// OfflinePartitions returns the offline partitions, grouped by the nodes that can bring them back. The result
// is empty if no partition is offline.
func (t *Topology) OfflinePartitions() []OfflineGroup {
	var groups []OfflineGroup
	for _, p := range t.Partitions {
		status, offline := t.OfflineStatus(p)
		if !offline {
			continue
		}
		i := slices.IndexFunc(groups, func(group OfflineGroup) bool {
			return slices.Equal(group.AwaitedNodes, status.AwaitedNodes) &&
				slices.Equal(group.Candidates, status.Candidates) &&
				group.Electing == status.Electing && group.AwaitsSurvivor == status.AwaitsSurvivor
		})
		if i < 0 {
			groups = append(groups, status)
			continue
		}
		groups[i].Partitions = append(groups[i].Partitions, p.ID)
	}
	return groups
}
