package fsm

import (
	"cmp"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// lookupNode returns the node with the given ID. If uuid is not empty, the node must also have that UUID. If there
// is no such node, lookupNode returns nil and the outcome that rejects the command.
func (d *draft) lookupNode(id, uuid string) (*topology.Node, Outcome) {
	n := d.next.Node(id)
	switch {
	case n == nil:
		return nil, notFound("node")
	case uuid != "" && n.UUID != uuid:
		return nil, conflict("the node ID now belongs to a node with another UUID")
	}
	return n, Outcome{}
}

func (c SetIntent) apply(d *draft) Outcome {
	n, rejection := d.lookupNode(c.Node, c.UUID)
	switch {
	case n == nil:
		return rejection
	case !isValidIntent(c.Intent):
		return invalid(`Intent: use "", cordon, drain or leave`)
	case n.Intent == c.Intent:
		return unchanged("the node already has this intent")
	case isDrainIntent(c.Intent) && !d.next.DatalessNodes()[n.ID] && !d.hasDrainTarget(n.ID, c.Intent):
		return conflict("there is no other node that could take over its replicas")
	case c.Intent == topology.IntentLeave && d.isLastThatMayVote(n):
		return conflict("there is no other node that could take over its vote: start a node without NonVoter first")
	}
	d.mutableNode(n).Intent = c.Intent
	if isDrainIntent(c.Intent) {
		d.unpinNode(n.ID)
	}
	return changed()
}

func isDrainIntent(intent topology.NodeIntent) bool {
	return intent == topology.IntentDrain || intent == topology.IntentLeave
}

func isValidIntent(intent topology.NodeIntent) bool {
	return intent == topology.IntentNone || intent == topology.IntentCordon || isDrainIntent(intent)
}

// hasDrainTarget reports whether another node can take over the given node's replicas.
//
// For IntentLeave, any active node qualifies, even if it is draining. When all nodes leave together, the whole cluster
// is shutting down, and no node is actually removed.
func (d *draft) hasDrainTarget(nodeID string, intent topology.NodeIntent) bool {
	return slices.ContainsFunc(d.next.Nodes, func(other *topology.Node) bool {
		if other.ID == nodeID || other.ForwardOnly {
			return false
		}
		return other.CanKeepReplicas() || (intent == topology.IntentLeave && other.State == topology.NodeActive)
	})
}

// isLastThatMayVote reports whether n is active, and every other active node is NonVoter. A node that is NonVoter
// itself qualifies only if it is alone.
func (d *draft) isLastThatMayVote(n *topology.Node) bool {
	return n.State == topology.NodeActive && !slices.ContainsFunc(d.next.Nodes, func(other *topology.Node) bool {
		return other.ID != n.ID && other.State == topology.NodeActive && (!other.NonVoter || n.NonVoter)
	})
}

func (c SetWeight) apply(d *draft) Outcome {
	n, rejection := d.lookupNode(c.Node, c.UUID)
	switch {
	case n == nil:
		return rejection
	case c.Weight < 0 || c.Weight > topology.MaxWeight:
		return invalid("Weight: use 1 to 1,000,000, or 0 to remove the override")
	case c.Weight == 0 && !n.WeightSet, c.Weight == n.Weight && n.WeightSet:
		return unchanged("the node already has this weight")
	}
	n = d.mutableNode(n)
	n.WeightSet = c.Weight != 0
	if n.WeightSet {
		n.Weight = c.Weight
	}
	return changed()
}

func (c ExpectRestart) apply(d *draft) Outcome {
	n, rejection := d.lookupNode(c.Node, c.UUID)
	switch {
	case n == nil:
		return rejection
	case c.TTL < 0:
		return invalid("TTL: use a positive duration, or 0 to cancel")
	case n.RestartTTL == c.TTL:
		return unchanged("the node already has this restart TTL")
	case n.State != topology.NodeActive && c.TTL > 0:
		return unchanged("the node is already down")
	}
	d.mutableNode(n).RestartTTL = c.TTL
	return changed()
}

func (c RemoveNode) apply(d *draft) Outcome {
	isFormerBootstrapNode := c.Node != "" && c.Node == d.next.BootstrapNode.ID && d.next.Node(c.Node) == nil
	if isFormerBootstrapNode && c.Force {
		d.next.BootstrapNode = topology.NodeAddress{}
		return changed()
	}
	if i := slices.Index(d.next.UnseenMembers, c.Node); i >= 0 {
		d.next.UnseenMembers = slices.Delete(slices.Clone(d.next.UnseenMembers), i, i+1)
		return changed()
	}
	n, rejection := d.lookupNode(c.Node, c.UUID)
	if n == nil {
		return rejection
	}
	hasReplicas := d.next.HasReplicas(c.Node)
	switch {
	case n.State == topology.NodeActive && !n.DrainRequested():
		return invalid("the node is active: drain it first")
	case hasReplicas && !c.Force:
		return invalid("the node holds replicas: drain it first, or use Force on a node that will not come back")
	case hasReplicas && n.State != topology.NodeDown:
		return invalid("the node is active and holds replicas: Force is for nodes that are down")
	case c.Expired && !MayExpire(&d.next, n):
		return conflict("the minimum of in-sync replicas depends on the node's record")
	}
	if hasReplicas {
		d.removeAllReplicas(n.ID, true)
	}
	if c.Force {
		d.forgetAbsentee(n.ID, "")
	}
	d.cloneNodes()
	d.next.Nodes = slices.DeleteFunc(d.next.Nodes, func(other *topology.Node) bool { return other.ID == c.Node })
	return changed()
}

// MayExpire reports whether the record of n can be removed without lowering the minimum of in-sync replicas. A cluster
// of three that has lost a node must not start to acknowledge writes on a single disk just because time has passed.
func MayExpire(t *topology.Topology, n *topology.Node) bool {
	without := *t
	without.Nodes = slices.DeleteFunc(slices.Clone(t.Nodes), func(other *topology.Node) bool { return other == n })
	return without.EventualMinInSync() == t.EventualMinInSync()
}

func (c PauseMoves) apply(d *draft) Outcome {
	pause := c.Pause
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case pause.Reason != topology.PauseOperator && pause.Reason != topology.PauseMassFailure:
		return invalid("Reason: use operator or mass_failure")
	case !textcheck.IsPrintable(pause.Note, maxNoteBytes):
		return invalid("Note: use at most 256 printable bytes")
	case pause.TTL < 0:
		return invalid("TTL: use a positive duration, or 0 for no limit")
	}
	if current := d.next.Pause; current != nil {
		// An operator's pause replaces a different pause. An automatic pause never replaces one.
		pause.Session = current.Session
		if pause == *current || pause.Reason == topology.PauseMassFailure {
			return unchanged("already paused")
		}
	}
	pause.Session = d.index
	d.next.Pause = &pause
	return changed()
}

func (c ResumeMoves) apply(d *draft) Outcome {
	switch {
	case d.next.Pause == nil:
		return unchanged("not paused")
	case c.Session != 0 && d.next.Pause.Session != c.Session:
		return conflict("the current pause has another session")
	}
	d.next.Pause = nil
	d.next.ResumedAt = d.index
	return changed()
}

func (c ResetReplica) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	r := p.Replica(c.Node)
	if r == nil || r.State != topology.ReplicaOut {
		return conflict("the replica is not out")
	}
	if n := d.next.Node(c.Node); n.HasOwnStore() && n.Impairment == topology.ImpairmentStoreDown {
		return conflict("the node's store is down: start it first") // takeOutDownStores would undo the reset.
	}
	p = d.mutablePartition(c.Partition)
	d.advanceReplica(p.Replica(c.Node), topology.EventCopyStarted)
	return changed()
}

func (c MarkReplica) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	if !ok {
		return notFound("partition")
	}
	r := p.Replica(c.Node)
	switch {
	case p.Primary == "" || p.Epoch != c.Epoch:
		return notPrimary("the epoch is not current")
	case r == nil || !c.isForSessionOf(r):
		return conflict("the node has no replica with this session")
	case c.Node == p.Primary:
		return invalid("the primary is in-sync by definition")
	case c.InSync && r.Allows(topology.EventCaughtUp):
		if !d.next.Active(c.Node) {
			return conflict("the replica's node is down")
		}
		if AwaitsRepair(&d.next, p, r) {
			return conflict(reasonAwaitsRepair)
		}
		d.markInSync(c.Partition, c.Node)
		return changed()
	case c.InSync && r.State == topology.ReplicaInSync:
		return unchanged("the replica is already in-sync")
	case c.KeepsMinimum && d.next.MustStayInSync(p, r):
		return conflict("the partition would have too few in-sync replicas")
	case !c.InSync && r.TakesWrites():
		// A learner must restart too. Otherwise it would become in-sync without the write that it missed.
		p = d.mutablePartition(c.Partition)
		r = p.Replica(c.Node)
		d.advanceReplica(r, topology.EventRestarted)
		r.Missed = r.Missed || (!c.Transient && !r.Damaged())
		d.cancelMoveIfInvalid(p)
		return changed()
	case !c.InSync && r.State == topology.ReplicaOut && d.hasOwnStore(*r):
		if !r.UpToDate {
			return unchanged("the replica is already out")
		}
		d.mutablePartition(c.Partition).Replica(c.Node).UpToDate = false
		return changed()
	}
	return conflict("the replica is " + r.State.String())
}

// isForSessionOf reports whether the command is current. An eviction makes an addition obsolete, because the replica
// may lack writes again. It does not make a removal obsolete, because the replica must still copy the missed write.
func (c MarkReplica) isForSessionOf(r *topology.Replica) bool {
	if c.InSync {
		return c.Session == r.LogSession()
	}
	return c.Session == r.Session
}

func (c PromoteReplica) apply(d *draft) Outcome {
	p, ok := d.lookupPartition(c.Partition)
	switch {
	case !ok:
		return notFound("partition")
	case c.Version != 0 && p.Version != c.Version:
		return conflict("the partition changed since the plan")
	case c.DiscardDamaged:
		return d.discardDamaged(p, c.Node)
	case p.Primary != "":
		return conflict("the partition has a primary: " + p.Primary)
	case p.Epoch == 0:
		return conflict("the partition was never placed")
	case c.Node != "" && !d.next.Active(c.Node):
		return invalid("node " + c.Node + " is down: start it, or choose another node")
	case c.Node != "" && !d.next.Node(c.Node).CanServe():
		return invalid("the store of node " + c.Node + " is down: start it, or choose another node")
	case d.next.MayPromoteEmpty(p, c.Node): // It needs no data.
	case c.Node != "" && p.Replica(c.Node) == nil && len(p.Replicas) > 0:
		return invalid("node " + c.Node + " holds no replica of the partition")
	case c.Node != "" && p.Replica(c.Node) == nil && d.next.Node(c.Node).ForwardOnly:
		return invalid(reasonForwardOnly(c.Node))
	case d.next.IsLostDisk(p, c.Node):
		return invalid("node " + c.Node + " has lost its data: promote another replica, or remove the others")
	case c.Node == "" && !d.next.CanElect(p):
		return conflict("too few replicas are running to elect one")
	}
	if e, _ := d.next.Election(p); c.Node != "" && len(e.Silent) > 0 {
		return conflict("node " + e.Silent[0] + " has not reported its position: try again, or stop that node")
	}
	p = d.mutablePartition(c.Partition)
	if c.Node == "" {
		d.tryBringOnline(p, onlineOptions{skipWait: true})
	} else {
		if p.Replica(c.Node) == nil && d.bestByState(p, true) == nil {
			// No running node has data, so the partition restarts empty.
			addReplica(p, topology.Replica{Node: c.Node, State: topology.ReplicaLearner})
		}
		chosen := p.Replica(c.Node)
		if chosen == nil || d.next.IsLostDisk(p, c.Node) {
			chosen = cmp.Or(d.bestByState(p, true), chosen) // Any running replica with data is better.
		}
		d.resume(p, d.newerOrSame(p, chosen))
	}
	d.cancelMoveIfInvalid(p)
	return changed()
}

func (c Configure) apply(d *draft) Outcome {
	if !d.next.Bootstrapped() {
		return conflict(reasonNotBootstrapped)
	}
	if err := c.Settings.Validate(); err != nil {
		return invalid(err.Error())
	}
	settings := c.Settings.Or(d.next.Settings)
	// The replication factor is stored in Config, not in Settings.
	factor := cmp.Or(settings.ReplicationFactor, d.next.Config.ReplicationFactor)
	settings.ReplicationFactor = 0
	if settings.MinInSyncReplicas == topology.ResetToDefault {
		settings.MinInSyncReplicas = 0
	}
	factorChanged := factor != d.next.Config.ReplicationFactor
	if settings == d.next.Settings && !factorChanged {
		return unchanged("the settings already have these values")
	}
	d.next.Settings = settings
	if factorChanged {
		d.next.Config.ReplicationFactor = factor
		// A partition's health depends on the factor. A new version notifies watchers and invalidates pending plans.
		for i := range d.next.Partitions {
			d.mutablePartition(i)
		}
	}
	return changed()
}
