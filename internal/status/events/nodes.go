package events

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// reasonRemoved is the Reason of a node whose record was deleted or replaced.
const reasonRemoved = "removed"

// addNode appends an event about n, like add.
func (d *diff) addNode(kind public.EventKind, n *topology.Node, action string, effect public.Effect) *public.Event {
	event := d.add(kind, n.ID, action, "")
	event.Effect = effect
	event.Node = n.Public()
	event.Node.Services = maps.Clone(n.Services) // A hook must not be able to change the replicated state.
	return event
}

// compareNodes reports the departures first, so that a node leaves before another one joins under its ID.
func (d *diff) compareNodes() {
	if slices.Equal(d.before.Nodes, d.after.Nodes) {
		return // Most entries change only partitions.
	}
	for _, old := range d.before.Nodes {
		n, wasActive := d.after.Node(old.ID), old.State == topology.NodeActive
		switch {
		case n == nil || (wasActive && n.UUID != old.UUID):
			event := d.addNode(public.EventNodeLeave, old, "was removed", neutral)
			event.Reason = reasonRemoved
			event.Partitions = partitionsOf(d.before, old)
		case wasActive && n.State != topology.NodeActive:
			d.addDown(d.before, old, n.Reason)
		}
	}
	for _, n := range d.after.Nodes {
		old, isActive := d.before.Node(n.ID), n.State == topology.NodeActive
		switch {
		case old == nil || old.UUID != n.UUID:
			old = &topology.Node{}
			d.addNode(public.EventNodeJoin, n, "joined", good)
			if !isActive {
				d.addDown(d.after, n, n.Reason)
			}
		case isActive && old.StateIndex != n.StateIndex:
			d.addRejoin(old, n)
		case old.State == n.State && nodeCondition(old) != nodeCondition(n):
			d.addNode(public.EventNodeChange, n, cmp.Or(nodeCondition(n), "is back to normal"), neutral)
		}
		d.compareFaults(old, n)
	}
}

// addDown reports that n is down, with the partitions that it holds in t.
func (d *diff) addDown(t *topology.Topology, n *topology.Node, reason topology.DownReason) {
	event := d.addNode(public.EventNodeLeave, n, "is down", bad)
	event.Reason = string(reason)
	event.Cause = describeDownReason(reason)
	event.Partitions = partitionsOf(t, n)
}

func (d *diff) addRejoin(old, n *topology.Node) {
	event := d.addNode(public.EventNodeRejoin, n, "is up again", good)
	event.Partitions = partitionsOf(d.before, n)
	if old.State == topology.NodeDown {
		event.Duration = elapsed(old.Since, n.Since)
	} else if old.Incarnation != n.Incarnation {
		event.Cause = describeDownReason(topology.DownRestarted)
	}
	if n.StoreGeneration > old.StoreGeneration {
		event.Cause = "its store has lost its data"
		event.Effect = bad
	}
}

// partitionsOf returns the IDs of the partitions of which n holds a replica in t.
func partitionsOf(t *topology.Topology, n *topology.Node) []string {
	var ids []string
	for _, p := range t.Partitions {
		if p.Replica(n.ID) != nil {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// compareFaults reports a node's suspension, and the damage that it has found and repaired. It uses the node's
// counters, because the caller can skip every version in which a replica was damaged.
func (d *diff) compareFaults(old, n *topology.Node) {
	switch action := describeSuspension(n); action {
	case describeSuspension(old):
	case "":
		d.addNode(public.EventSuspension, n, "is no longer suspended", good)
	default:
		d.addNode(public.EventSuspension, n, action, bad).Cause = n.Suspension.Detail
	}
	add := func(kind public.EventKind, subject, action string, effect public.Effect, count uint64) *public.Event {
		event := d.addNode(kind, n, action+" on "+n.ID, effect)
		event.Subject = subject
		event.Replicas = int(min(count, math.MaxInt32))
		return event
	}
	for _, p := range n.Problems {
		if p.Kind == topology.ProblemMachineStopped && !old.HasMachineProblem(p.Machine, p.Kind) {
			d.addNode(public.EventMachine, n, "stopped the state machine "+p.Machine+" after a fault", bad)
		}
	}
	if n.DamageFound > old.DamageFound {
		subject := damagedOnlyIn(d.after, d.before, n.ID)
		add(public.EventDamage, subject, "had damaged data", bad, n.DamageFound-old.DamageFound)
	}
	if n.Rollbacks > old.Rollbacks {
		const action = "returned without acknowledged writes"
		event := add(public.EventRollback, "a replica", action, bad, n.Rollbacks-old.Rollbacks)
		event.Cause = "check that the disk honors fsync and was not restored from a backup"
	}
	if n.DamageRepaired > old.DamageRepaired {
		subject := damagedOnlyIn(d.before, d.after, n.ID)
		add(public.EventDamage, subject, "finished a repair", good, n.DamageRepaired-old.DamageRepaired)
	}
}

// damagedOnlyIn names a partition whose replica on the node is damaged in t, but not in other.
func damagedOnlyIn(t, other *topology.Topology, nodeID string) string {
	for _, c := range topology.Diff(other, t) {
		if c.Before == nil {
			continue
		}
		r, otherReplica := c.After.Replica(nodeID), c.Before.Replica(nodeID)
		if r != nil && otherReplica != nil && r.HasBadData() && !otherReplica.HasBadData() {
			return c.After.ID
		}
	}
	return "a partition"
}

// compareWatermarks reports the nodes that have crossed their high watermark.
func (d *diff) compareWatermarks() {
	usageBefore, usageAfter := d.before.DiskUsage(), d.after.DiskUsage()
	for _, n := range d.after.Nodes {
		old := d.before.Node(n.ID)
		wasAbove := old != nil && usageBefore.Room(old, topology.WatermarkHigh) < 0
		isAbove := usageAfter.Room(n, topology.WatermarkHigh) < 0
		switch {
		case isAbove && !wasAbove:
			d.addNode(public.EventNodeChange, n, "is above its high disk watermark", bad)
		case wasAbove && !isAbove:
			d.addNode(public.EventNodeChange, n, "is below its high disk watermark", good)
		}
	}
}

// downReasons holds the display text for each DownReason.
var downReasons = map[topology.DownReason]string{
	topology.DownCrash: "its process exited", topology.DownSilence: "it stopped responding",
	topology.DownStopped: "it was stopped", topology.DownRestarted: "it restarted",
}

func describeDownReason(reason topology.DownReason) string {
	return cmp.Or(downReasons[reason], string(reason))
}

// nodeCondition describes the condition that keeps partitions away from a live node, or returns "".
// It omits a suspension, which has its own event.
func nodeCondition(n *topology.Node) string {
	switch {
	case n.Intent == topology.IntentDrain:
		return "is draining"
	case n.Intent == topology.IntentLeave:
		return "is leaving the cluster"
	case n.RestartTTL > 0:
		return "is about to restart"
	case n.Intent == topology.IntentCordon:
		return "is cordoned"
	}
	return ""
}

// describeSuspension returns "" unless a suspension is in force.
func describeSuspension(n *topology.Node) string {
	if !n.Suspension.InForce() {
		return ""
	}
	return "is suspended (" + n.SuspensionLabel() + ")"
}

// describeUnfitness says why partitions leave a live node, or returns "".
func describeUnfitness(n *topology.Node) string {
	return cmp.Or(nodeCondition(n), describeSuspension(n))
}
