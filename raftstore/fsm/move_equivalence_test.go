package fsm

import (
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const oldBranches = 12

// oldCheck is the former rule. It differs only in counting how often each of its branches is reached.
func (c MoveStart) oldCheck(d *draft, p *topology.Partition, reached *[oldBranches]int) Outcome {
	source, target := p.Replica(c.From), p.Replica(c.To)
	switch {
	case c.RoleOnly && p.Primary != c.From:
		reached[0]++
		return conflict("the source is not the primary")
	case c.RoleOnly && (c.To == c.From || target == nil || target.State != topology.ReplicaInSync):
		reached[1]++
		return conflict("the target is not an in-sync replica")
	case c.RoleOnly && target.Damaged() && hasIntactPrimary(&d.next, p):
		reached[2]++
		return conflict("the target is damaged: wait for its repair")
	case !c.RoleOnly && c.From != "" && source == nil:
		reached[3]++
		return invalid("the source holds no replica")
	case c.To == "" && p.Primary == c.From:
		reached[4]++
		return invalid("the primary cannot be removed: move its role first")
	case c.To == "" && !d.next.CanSpare(p, c.From, topology.AbsenceUnassign):
		reached[5]++
		return conflict(p.ID + " " + string(d.next.Needs(p, c.From, topology.AbsenceUnassign)))
	case c.To == "":
		reached[6]++
		return changed()
	case !c.RoleOnly && c.Reason == topology.ReasonManual && c.From == "":
		reached[7]++
		return invalid("From is empty: name the replica to move")
	case !c.RoleOnly && target != nil:
		reached[8]++
		return invalid("the target already holds a replica")
	case !d.next.Active(c.To):
		reached[9]++
		return conflict("the target is not active")
	case !c.RoleOnly && d.next.Node(c.To).ForwardOnly:
		reached[10]++
		return conflict(reasonForwardOnly(c.To))
	}
	reached[11]++
	return changed()
}

// addNodeOfKind adds one of nodeKinds nodes. The bits of kind choose its condition, and that of its replica.
func addNodeOfKind(t *topology.Topology, id string, kind int) {
	n := &topology.Node{ID: id, State: topology.NodeActive, HasTables: true, ForwardOnly: kind&1 != 0}
	if kind&2 != 0 {
		n.State = topology.NodeDown
	}
	t.Nodes = append(t.Nodes, n)
	replicas := []topology.Replica{
		{Node: id, State: topology.ReplicaInSync},
		{Node: id, State: topology.ReplicaLearner},
		{Node: id, State: topology.ReplicaInSync, Integrity: topology.IntegrityDamaged},
		{Node: id, State: topology.ReplicaInSync, MachineStopped: true},
	}
	if i := kind >> 2; i < len(replicas) {
		t.Partitions[0].Replicas = append(t.Partitions[0].Replicas, replicas[i])
	}
}

const nodeKinds = 20

func TestMoveStart_ChecksLikeTheOldRule(t *testing.T) {
	t.Parallel()
	var commands []MoveStart
	ids := []string{"", "a", "b", "c", "unknown"}
	for _, from := range ids {
		for _, to := range ids {
			for _, roleOnly := range []bool{false, true} {
				commands = append(commands, MoveStart{From: from, To: to, RoleOnly: roleOnly},
					MoveStart{From: from, To: to, RoleOnly: roleOnly, Reason: topology.ReasonManual})
			}
		}
	}
	var reached [oldBranches]int
	for kinds := range nodeKinds * nodeKinds * nodeKinds {
		p, d := &topology.Partition{ID: "partition-0", Primary: "a"}, new(draft)
		d.next.Partitions = []*topology.Partition{p}
		addNodeOfKind(&d.next, "a", kinds%nodeKinds)
		addNodeOfKind(&d.next, "b", kinds/nodeKinds%nodeKinds)
		addNodeOfKind(&d.next, "c", kinds/nodeKinds/nodeKinds)
		for factor := 1; factor <= 3; factor++ {
			d.next.Config.ReplicationFactor = factor
			for _, c := range commands {
				if got, want := c.checkSourceAndTarget(&d.next, p), c.oldCheck(d, p, &reached); got != want {
					t.Fatalf("%+v in %+v: got %v, want %v", c, p, got, want)
				}
			}
		}
	}
	t.Logf("the old branches were reached %v times", reached)
	if slices.Contains(reached[:], 0) {
		t.Error("a branch of the old rule was never reached")
	}
}
