package events

import (
	"cmp"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// addFunc appends an event about one partition.
type addFunc func(action, cause, from, to string, effect public.Effect)

// comparePartition reports the changes to one partition.
func (d *diff) comparePartition(oldPart, newPart *topology.Partition) {
	as := func(kind public.EventKind) addFunc {
		return func(action, cause, from, to string, effect public.Effect) {
			d.events = append(d.events, public.Event{
				Kind: kind, Effect: effect, Subject: newPart.ID, Action: action, Cause: cause,
				Partitions: []string{newPart.ID}, From: from, To: to,
			})
		}
	}
	addDataProblems(oldPart, newPart, as(public.EventPartitionChange))
	if lastPrimary(oldPart) != lastPrimary(newPart) {
		addPrimaryChange(d.before, d.after, oldPart, newPart, as(public.EventPrimaryChange))
	}
	if newPart.Losses > oldPart.Losses {
		d.events = append(d.events, DataLoss(newPart))
	}
	addReleasedPins(d.before, d.after, oldPart, newPart, as(public.EventPartitionChange))
	addMoves(d.before, d.after, oldPart, newPart, as(public.EventPartitionChange))
}

// DataLoss returns the event for the latest loss that p has recorded.
func DataLoss(p *topology.Partition) public.Event {
	return public.Event{
		Kind: public.EventDataLoss, Effect: bad, Partitions: []string{p.ID}, To: p.Primary,
		Subject: p.ID, Action: "may have lost writes", Cause: "its election lacked a replica with all writes",
	}
}

// addMoves calls add if a move has ended, or has started to copy.
func addMoves(before, after *topology.Topology, oldPart, newPart *topology.Partition, add addFunc) {
	if m := oldPart.Move; m != nil && m.RoleOnly && !m.IsSplit() && oldPart.Primary == newPart.Primary &&
		(newPart.Move == nil || newPart.Move.Session != m.Session) {
		add("aborted a change of primary", describeMoveReason(before, m), m.From, m.To, neutral)
	}
	if m := oldPart.Move; m != nil && !m.RoleOnly && (newPart.Move == nil || newPart.Move.Session != m.Session) {
		target := newPart.Replica(m.To)
		switch {
		case m.To == "":
			add("dropped a replica", describeMoveReason(before, m), m.From, "", neutral)
		case target != nil && (target.State == topology.ReplicaInSync || target.State == topology.ReplicaLagging):
			add("moved", describeMoveReason(before, m), m.From, m.To, neutral)
		default:
			add("aborted a move", "the planner will retry", m.From, m.To, neutral)
		}
	}
	if m := newPart.Move; m != nil && m.Stage == topology.StagePrepare &&
		(oldPart.Move == nil || oldPart.Move.Session != m.Session) {
		add("started copying", describeMoveReason(after, m), m.From, m.To, neutral)
	}
}

// addReleasedPins calls add for each pin that has ended, unless a move has taken its replica or its role elsewhere.
func addReleasedPins(before, after *topology.Topology, oldPart, newPart *topology.Partition, add addFunc) {
	for _, old := range oldPart.Replicas {
		r := newPart.Replica(old.Node)
		if old.Pin == topology.PinNone || r == nil || r.Pin != topology.PinNone || r.State == topology.ReplicaLeaving {
			continue
		}
		switch n := after.Node(r.Node); {
		case n.Draining():
			add("became unpinned", n.ID+" is draining", n.ID, "", neutral)
		case n.StateIndex != before.Node(n.ID).StateIndex:
			add("became unpinned", n.ID+" failed", n.ID, "", neutral)
		case newPart.PinnedPrimary() == nil:
			add("became unpinned", "operator request", n.ID, "", neutral)
		}
	}
}

// lastPrimary makes a failover that waits for positions one event, at its end.
func lastPrimary(p *topology.Partition) string { return cmp.Or(p.Primary, p.FormerPrimary) }

// addPrimaryChange calls add with the cause of a partition's change of primary.
func addPrimaryChange(before, after *topology.Topology, oldPart, newPart *topology.Partition, add addFunc) {
	from, to := lastPrimary(oldPart), lastPrimary(newPart)
	oldPrimary := after.Node(from)
	switch {
	case to == "":
		add("went offline", "no in-sync replica is on a live node", from, "", bad)
	case from == "":
		add("came online", "", "", to, good)
	case oldPrimary == nil || oldPrimary.State != topology.NodeActive:
		why := from + " was removed"
		if oldPrimary != nil {
			why = from + " is down: " + describeDownReason(oldPrimary.Reason)
		}
		add("failed over", why, from, to, bad)
	case oldPart.Primary == "": // The cause was in an earlier commit, and has ended or has an event of its own.
		add("failed over", from+" could not serve", from, to, bad)
	case oldPrimary.StoreGeneration > before.Node(from).StoreGeneration:
		add("failed over", from+" lost its data", from, to, bad)
	case newPart.HandoverReason != "":
		// This node may not have seen the move in flight. One that copies data has a later stage, so it is still there.
		move := topology.Move{From: from, To: to, RoleOnly: newPart.Move == nil, Reason: newPart.HandoverReason}
		add("changed primary", describeMoveReason(before, &move), move.From, move.To, neutral)
	case before.Node(from).Incarnation != oldPrimary.Incarnation:
		add("failed over", from+" restarted", from, to, bad)
	default:
		add("changed primary", strings.TrimSpace(oldPrimary.ID+" "+describeUnfitness(oldPrimary)), from, to, neutral)
	}
}

// addDataProblems calls add if a partition has lost its last intact replica, if a mismatch has begun or ended, for
// each new rebuild, and for each copy that now falls behind.
func addDataProblems(oldPart, newPart *topology.Partition, add addFunc) {
	if newPart.NoIntactData() && !oldPart.NoIntactData() {
		add("had no intact replica", "reads of damaged keys fail", "", "", bad)
	}
	if newPart.Mismatch && !oldPart.Mismatch {
		add("had replicas that differ", "no majority agrees", "", "", bad)
	}
	if oldPart.Mismatch && !newPart.Mismatch {
		add("had equal replicas again", "", "", "", good)
	}
	for _, r := range newPart.Replicas {
		if old := oldPart.Replica(r.Node); r.Rebuilding() && old != nil && !old.Rebuilding() {
			add("began a rebuild", "the table store could not be opened", newPart.Primary, r.Node, bad)
		}
		if old := oldPart.Replica(r.Node); r.FallingBehind && (old == nil || !old.FallingBehind) {
			add("fell behind while copying", "the writes are faster than the copy", newPart.Primary, r.Node, bad)
		}
	}
}

// describeMoveReason returns the display text for the reason of a move. A reason without one stands for itself.
func describeMoveReason(t *topology.Topology, m *topology.Move) string {
	switch m.Reason {
	case topology.ReasonHeal:
		if m.RoleOnly {
			return "the replica on " + m.From + " cannot serve all calls"
		}
		return "too few replicas"
	case topology.ReasonBalance:
		return "evening out the nodes"
	case topology.ReasonSingleton:
		return "spreading the singletons"
	case topology.ReasonLoad:
		return "a node has more than its share of the load"
	case topology.ReasonWork:
		if n := t.Node(m.From); n != nil && n.Suspension.InForce() {
			return n.ID + " " + describeSuspension(n)
		}
		return m.To + " declares a singleton that " + m.From + " does not"
	case topology.ReasonDisk:
		return m.From + " is short of disk space"
	case topology.ReasonStop:
		return m.From + " is stopping"
	case topology.ReasonManual:
		return "operator request"
	case topology.ReasonPin:
		return "an operator has pinned it on " + m.To
	case topology.ReasonDrain:
		if n := t.Node(m.From); n != nil && describeUnfitness(n) != "" {
			return n.ID + " " + describeUnfitness(n)
		}
		return m.From + " was being drained"
	}
	return string(m.Reason)
}
