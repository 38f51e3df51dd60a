package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

func (c RegisterNode) apply(d *draft) Outcome {
	if !d.next.Bootstrapped() {
		return conflict(reasonNotBootstrapped)
	}
	if err := cmp.Or(c.Node.Validate(), c.CheckTables(&d.next)); err != nil {
		return invalid(err.Error())
	}
	isRepeated := c.isRepeated(&d.next)
	addsField := slices.ContainsFunc(c.Tables, func(table TableDeclaration) bool { return table.addsField(&d.next) })
	outcome := c.register(d)
	if outcome.Changed() && !isRepeated {
		d.recordDeclarations(c.Tables)
		if addsField && d.next.ClusterVersion >= topology.FieldsVersion {
			d.next.FieldsAddedAt = d.index
		}
	}
	if outcome.Changed() {
		d.addSingletons(c.Node.Workloads)
	}
	return outcome
}

// register stores the record of a valid node, unless it conflicts with the cluster or with another node.
func (c RegisterNode) register(d *draft) Outcome {
	if err := CheckClusterVersion(&d.next, &c.Node); err != nil {
		return Outcome{OutcomeIncompatibleVersion, err.Error()}
	}
	if _, err := CheckStores(&d.next, &c.Node); err != nil {
		return invalid(err.Error())
	}
	n := d.newNodeRecord(c.Node)
	n.MachineVersions = declaredVersions(c.Tables)
	n.MissingFields = missingFields(&d.next, c.Tables)
	if other := d.next.NodeByUUID(n.UUID); other != nil && other.ID != n.ID {
		return invalid("uuid belongs to node " + other.ID)
	}

	old := d.next.Node(n.ID)
	if old != nil {
		n.JoinIndex = old.JoinIndex
	}
	sameDataDir := old != nil && old.UUID == n.UUID
	// A volatile process leaves no data behind, and ignores the data of an earlier process.
	lostData := sameDataDir && n.Incarnation > old.Incarnation &&
		(old.Storage == topology.StorageVolatile || n.Storage == topology.StorageVolatile)
	lostStore := sameDataDir && n.StoreGeneration > old.StoreGeneration
	n.Newcomer = (!sameDataDir || lostData || lostStore || old.Newcomer) &&
		!n.ForwardOnly && n.Storage != topology.StorageNone
	if sameDataDir {
		inheritOverrides(n, old)
		n.StoreGeneration = max(n.StoreGeneration, old.StoreGeneration)
		n.DamageFound = old.DamageFound
		n.DamageRepaired = old.DamageRepaired
		n.Rollbacks = old.Rollbacks
		n.CapacityBytes = old.CapacityBytes
	}
	var takenOver []int // the stateless partitions that were waiting for the node's previous data directory
	switch {
	case c.Leaving && !sameDataDir:
		return notFound("node")
	case old == nil: // a new node
		if len(d.next.Nodes) >= topology.MaxNodes {
			return invalid("the cluster is full")
		}
	case !sameDataDir: // a known ID with a new data directory
		if old.State != topology.NodeDown {
			return invalid("node id " + n.ID + " is in use at " + old.RaftAddr)
		}
		takenOver = d.statelessOfflinePartitions(old.ID)
		d.abandonSoleReplicas(old.ID)
		d.removeAllReplicas(old.ID, false)
	case n.Incarnation < old.Incarnation:
		return conflict("a higher incarnation is registered")
	case n.Incarnation == old.Incarnation && old.State == topology.NodeActive:
		if !lostStore {
			return d.updateNodeRecord(n, old)
		}
		n.RestartTTL = old.RestartTTL // The process may be stopping.
		d.failNodes([]FailNode{{Node: old.ID, Reason: topology.DownRestarted}})
	case old.State == topology.NodeActive:
		// The node restarted before its failure was detected. Fail over first, so that no epoch spans two incarnations.
		d.failNodes([]FailNode{{Node: old.ID, Reason: topology.DownRestarted}})
	}
	d.putNode(n)
	if n.ForwardOnly {
		d.unpinNode(n.ID)
	}
	if c.Bootstraps {
		d.next.BootstrapNode = topology.NodeAddress{ID: n.ID, RaftAddr: n.RaftAddr}
	}
	if c.Node.TablesOnDisk {
		d.enableTables()
	}
	if n.ReportsPositions && n.Storage == topology.StorageDurable && !lostData {
		d.forgetAbsentee(n.ID, n.UUID)
	} else {
		d.forgetAbsentee(n.ID, "")
	}
	d.reassignFormerReplicas(n)
	hasCrashed := sameDataDir && n.Incarnation != old.Incarnation && c.StoppedIncarnation != old.Incarnation
	d.reactivateReplicas(n, returnEvent(lostData, lostStore, hasCrashed && !n.HasTables))
	for _, partition := range takenOver {
		d.reassignStateless(partition, n.ID)
	}
	return changed()
}

// newNodeRecord returns the record to store for a registration. It resets the fields that a node cannot set itself.
func (d *draft) newNodeRecord(n topology.Node) *topology.Node {
	n.Weight = max(n.Weight, 1)
	n.Services = maps.Clone(n.Services)
	n.Tables = slices.Clone(n.Tables)
	n.Workloads = slices.Clone(n.Workloads)
	n.TablesOnDisk = false
	n.State = topology.NodeActive
	n.Reason = ""
	n.JoinIndex = d.index
	n.StateIndex = d.index
	n.Since = d.timestamp
	n.Abandoned = false
	n.Intent = topology.IntentNone
	n.WeightSet = false
	n.RestartTTL = 0
	n.Impairment = topology.ImpairmentNone
	n.Problems = nil
	n.Suspension = topology.Suspension{}
	n.ExcludedUntil = 0
	n.RecoveredIndex = 0
	n.DamageFound = 0
	n.DamageRepaired = 0
	n.Rollbacks = 0
	n.CapacityBytes = 0
	return &n
}

// inheritOverrides copies the decisions of operators and the leader that persist across restarts from old to n.
func inheritOverrides(n, old *topology.Node) {
	n.Intent = old.Intent
	if old.Suspension.Reason == topology.SuspendedFlapping && old.Reason != topology.DownStopped {
		n.Suspension = old.Suspension
	}
	// A stuck disk can cost a node its lease. The process is still impaired or suspended when it registers again.
	if n.Incarnation == old.Incarnation {
		n.Impairment = old.Impairment
		n.Suspension = old.Suspension
	}
	if old.WeightSet {
		n.WeightSet = true
		n.Weight = old.Weight
	}
}

// updateNodeRecord handles a repeated registration of an active incarnation. The node's replicas are not affected.
func (d *draft) updateNodeRecord(n, old *topology.Node) Outcome {
	// A process only adds declarations, so a record with fewer belongs to a delayed registration.
	n.Hooks |= old.Hooks
	if SameRecord(old, n) && len(n.Workloads) <= len(old.Workloads) && n.Hooks == old.Hooks &&
		maps.EqualFunc(n.MissingFields, old.MissingFields, slices.Equal) {
		return unchanged("already registered")
	}
	if len(n.Workloads) < len(old.Workloads) {
		n.Workloads = old.Workloads
	}
	n.StateIndex = old.StateIndex
	n.Since = old.Since
	n.RestartTTL = old.RestartTTL
	n.Problems = old.Problems
	n.ExcludedUntil = old.ExcludedUntil
	n.RecoveredIndex = old.RecoveredIndex
	n.ReportsPositions = old.ReportsPositions // An election in progress depends on it.
	d.putNode(n)
	return changed()
}

// returnEvent returns what a registration means for the node's replicas.
func returnEvent(lostAllData, lostStore, mayHaveLostWrites bool) topology.ReplicaEvent {
	switch {
	case lostAllData:
		return topology.EventNodeReturnedEmpty
	case lostStore:
		return topology.EventStoreEmptied
	case mayHaveLostWrites:
		return topology.EventNodeReturnedUnverified
	}
	return topology.EventNodeReturned
}

// reactivateReplicas updates the replicas of a node that has just registered, and tries to bring their offline
// partitions online. An in-sync replica stays in-sync unless the node has lost its data. Every other replica starts
// a new session.
func (d *draft) reactivateReplicas(n *topology.Node, event topology.ReplicaEvent) {
	isEmptied := event == topology.EventStoreEmptied
	needsNoOperator := n.Storage == topology.StorageVolatile
	for i, p := range d.next.Partitions {
		if p.Replica(n.ID) == nil {
			continue
		}
		p = d.mutablePartition(i)
		r := p.Replica(n.ID)
		hadLastCopy := r.State == topology.ReplicaInSync && p.InSync() == 1
		d.advanceReplica(r, event)
		if event == topology.EventNodeReturnedEmpty && n.HasOwnStore() {
			d.advanceReplica(r, topology.EventStoreEmptied)
		}
		if isEmptied && p.Primary != "" { // A copy in flight may have read from the empty store.
			d.restartCopies(p, func(r topology.Replica) bool { return r.State == topology.ReplicaLearner })
		}
		hasNewestTables := hadLastCopy && n.HasTables
		if isEmptied && hasNewestTables && needsNoOperator && !p.HasFullerReplica(r) {
			d.resume(p, r) // Every store is empty, and any other winner could lose writes to the tables as well.
			d.cancelMoveIfInvalid(p)
		}
		if p.Primary == "" {
			// After a loss of data, the planner promotes only volatile nodes.
			becameDurable := event == topology.EventNodeReturnedEmpty && n.Storage == topology.StorageDurable
			d.tryBringOnline(p, onlineOptions{lossAccepted: becameDurable && p.InSync() == 0})
			d.cancelMoveIfInvalid(p)
		}
	}
}

// isActiveIncarnation reports whether the node is active with the given incarnation.
func (d *draft) isActiveIncarnation(nodeID string, incarnation uint64) bool {
	n := d.next.Node(nodeID)
	return n != nil && n.State == topology.NodeActive && n.Incarnation == incarnation
}

func (c ReportImpairment) apply(d *draft) Outcome {
	n := d.next.Node(c.Node)
	switch {
	case !topology.IsValidImpairment(c.Impairment):
		return invalid(`Impairment: use "", "disk full", "disk slow", "disk stuck", "apply slow" or "store down"`)
	case n == nil || n.Incarnation != c.Incarnation:
		return conflict("the incarnation is not registered")
	case n.Impairment == c.Impairment:
		return unchanged("the node already has this impairment")
	}
	couldServe := n.CanServe()
	n = d.mutableNode(n)
	n.Impairment = c.Impairment
	next := n.Suspension
	if c.Impairment == topology.ImpairmentNone {
		next.Phase = topology.PhaseWaiting
	} else {
		next = next.Renewed(topology.SuspensionFor(c.Impairment))
	}
	d.setSuspension(n, next)
	if n.CanServe() != couldServe {
		d.retryElections(n)
	}
	if n.CanServe() && !couldServe {
		d.forgetFailedCopies(n.ID)
	}
	return changed()
}

// retryElections tries to bring the offline partitions of a node online, after its store has stopped or returned.
func (d *draft) retryElections(n *topology.Node) {
	for i, p := range d.next.Partitions {
		if p.Primary != "" || p.Replica(n.ID) == nil {
			continue
		}
		p = d.mutablePartition(i)
		if n.CanServe() {
			p.Replica(n.ID).ClearPositions() // OnPosition could not ask the store.
		}
		d.tryBringOnline(p, onlineOptions{})
		d.cancelMoveIfInvalid(p)
	}
}

// forgetFailedCopies treats the return of a store like that of its node: the cluster counts on its replicas again.
func (d *draft) forgetFailedCopies(nodeID string) {
	for i, p := range d.next.Partitions {
		if r := p.Replica(nodeID); r != nil && r.State == topology.ReplicaOut {
			d.advanceReplica(d.mutablePartition(i).Replica(nodeID), topology.EventNodeReturned)
		}
	}
}

// takeOutDownStores takes out the followers of partition i whose stores are down, as far as it can spare them.
func (d *draft) takeOutDownStores(i int) {
	isDue := func(r topology.Replica) bool {
		p, n := d.next.Partitions[i], d.next.Node(r.Node)
		return n.HasOwnStore() && n.Impairment == topology.ImpairmentStoreDown && r.TakesWrites() &&
			p.Primary != "" && p.Primary != r.Node && !d.next.MustStayInSync(p, &r)
	}
	for slices.ContainsFunc(d.next.Partitions[i].Replicas, isDue) {
		p := d.mutablePartition(i)
		d.restartCopies(p, isDue)
		d.cancelMoveIfInvalid(p)
	}
}

func (c FailNode) apply(d *draft) Outcome { return FailNodes{Nodes: []FailNode{c}}.apply(d) }

// check returns changed() if the command can be applied, and otherwise the outcome that rejects it.
func (c FailNode) check(d *draft) Outcome {
	n := d.next.Node(c.Node)
	switch {
	case n == nil:
		return notFound("node")
	case n.UUID != c.UUID || n.Incarnation != c.Incarnation:
		return conflict("another incarnation is registered")
	case n.State == topology.NodeDown:
		return unchanged("already down")
	case !textcheck.IsPrintable(string(c.Reason), maxReasonBytes):
		return invalid("Reason: use at most 32 printable bytes")
	}
	return changed()
}

func (c FailNodes) apply(d *draft) Outcome {
	var accepted []FailNode
	lastRejection := conflict("the list of nodes is empty")
	for _, failure := range c.Nodes {
		outcome := failure.check(d)
		if outcome.Changed() {
			accepted = append(accepted, failure)
		} else {
			lastRejection = outcome
		}
	}
	if len(accepted) == 0 {
		return lastRejection
	}
	d.failNodes(accepted)
	return changed()
}

// failNodes marks active nodes as down and fails over their partitions.
func (d *draft) failNodes(failures []FailNode) {
	failed := make(map[string]bool, len(failures))
	for _, failure := range failures {
		n := d.mutableNode(d.next.Node(failure.Node))
		d.recordStraggler(n, failure.Reason)
		n.State = topology.NodeDown
		n.Reason = failure.Reason
		n.StateIndex = d.index
		n.Since = d.timestamp
		failed[failure.Node] = true
		if !keepsPins(n, failure) {
			d.unpinNode(n.ID)
		}
	}
	for i, p := range d.next.Partitions {
		if !slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return failed[r.Node] }) {
			continue
		}
		p = d.mutablePartition(i)
		if failed[p.Primary] {
			d.clearPrimary(p)
		}
		for k, r := range p.Replicas {
			if failed[r.Node] { // An in-sync replica stays in-sync until demoteDownReplicas runs.
				d.advanceReplica(&p.Replicas[k], topology.EventInterrupted)
			}
		}
		switch {
		case p.Primary != "":
			d.demoteDownReplicas(p)
		case p.FormerPrimary != "":
			d.failOver(p, onlineOptions{})
		}
		if p.Primary == "" && !d.hasRestartingInSyncReplica(p) {
			d.tryBringOnline(p, onlineOptions{})
		}
		d.cancelMoveIfInvalid(p)
	}
}

// hasRestartingInSyncReplica reports whether p has an in-sync replica on a node that has restarted. That node is
// about to register, so no other replica needs to be elected.
func (d *draft) hasRestartingInSyncReplica(p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.State == topology.ReplicaInSync && d.next.Node(r.Node).Reason == topology.DownRestarted
	})
}

// removeAllReplicas removes every replica of a node whose data is gone. lossAccepted reports whether an operator has
// accepted that acknowledged writes may be lost.
func (d *draft) removeAllReplicas(nodeID string, lossAccepted bool) {
	for i, p := range d.next.Partitions {
		if p.Replica(nodeID) == nil {
			continue
		}
		p = d.mutablePartition(i)
		if lossAccepted {
			d.removeReplica(p, nodeID) // The node may still return with its disk.
		} else {
			deleteReplica(p, nodeID)
		}
		if p.Primary == "" {
			d.tryBringOnline(p, onlineOptions{lossAccepted: lossAccepted && p.InSync() == 0})
		}
		d.cancelMoveIfInvalid(p)
		if lossAccepted && len(p.Replicas) == 0 {
			p.Lost = true
		}
	}
}

// SameRecord reports whether registering other would leave n unchanged. It ignores Weight if an operator has
// overridden the weight of n. It also ignores Workloads and Hooks, which a registered process may extend.
func SameRecord(n, other *topology.Node) bool {
	return n.ID == other.ID && n.UUID == other.UUID && n.Incarnation == other.Incarnation &&
		n.Name == other.Name && n.IP == other.IP && n.RaftAddr == other.RaftAddr && n.GossipAddr == other.GossipAddr &&
		n.Zone == other.Zone && (n.WeightSet || n.Weight == other.Weight) && n.Storage == other.Storage &&
		n.ForwardOnly == other.ForwardOnly && n.NonVoter == other.NonVoter &&
		n.Release == other.Release && clusterVersions(n) == clusterVersions(other) &&
		maps.Equal(n.Services, other.Services) && n.HasTables == other.HasTables &&
		slices.Equal(n.Tables, other.Tables)
}
