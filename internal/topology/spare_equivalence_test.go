package topology

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const oldBranches = 17

// oldNeeds is the former rule. It differs only in counting how often each of its branches is reached.
func (t *Topology) oldNeeds(p *Partition, nodeID string, absence Absence, reached *[oldBranches]int) Need {
	r := p.Replica(nodeID)
	if r == nil || (absence != AbsenceUnassign && r.State != ReplicaInSync && !r.waitsOnlyForMachine()) {
		reached[0]++
		return NeedNone
	}
	unassigns := absence == AbsenceUnassign
	// A machine that has stopped here loses nothing by a stop, which may bring its fix. Only the tables count then.
	ignoresMachines := r.MachineStopped && !unassigns
	var remaining, logOnly int
	var othersHaveBadData, othersHaveStopped bool
	for _, other := range p.Replicas {
		n := t.Node(other.Node)
		storesWrites := n.Stays() && n.CanServe() && n.Impairment != ImpairmentDiskStuck
		switch {
		case n.ID == nodeID:
			reached[1]++
		case other.HasBadData():
			reached[2]++
			othersHaveBadData = true
		case other.MachineStopped && !ignoresMachines:
			reached[3]++
			othersHaveStopped = true
			if absence == AbsenceStop && storesWrites && (other.State == ReplicaInSync || other.waitsOnlyForMachine()) {
				reached[4]++
				logOnly++
			}
		case !storesWrites:
			reached[5]++
		case other.State == ReplicaInSync, absence == AbsencePlannedStop && other.State == ReplicaLagging &&
			!other.FallingBehind && n.Impairment != ImpairmentDiskFull:
			reached[6]++
			remaining++
		case other.waitsOnlyForMachine():
			reached[7]++
			logOnly++
		default:
			reached[16]++
		}
	}
	switch {
	case remaining == 0 && othersHaveBadData:
		reached[8]++
		return NeedRepair
	case remaining == 0 && othersHaveStopped:
		reached[9]++
		return NeedMachine
	case remaining == 0, unassigns && p.Primary == "":
		reached[10]++
		// The replicas of an offline partition may have lost writes. Only its election shows which one is the newest.
		return NeedLastCopy
	case p.isUnfinishedCopy(r):
		reached[11]++
		return NeedNone // The partition has never counted on this data.
	case unassigns && !p.survivesDeletionOf(r):
		reached[12]++
		return NeedRepair
	case remaining+logOnly < t.MinInSyncReplicas(p) && t.HasStores():
		reached[13]++
		return NeedWrites
	case unassigns && remaining < t.Config.ReplicationFactor && remaining < t.replicasToKeep(p, r):
		reached[14]++
		return NeedReplacement
	}
	reached[15]++
	return NeedNone
}

// member is a node and its replica.
type member struct {
	node    Node
	replica Replica
}

// allMembers returns each combination of the values that the rule can tell apart in a replica, on a node in each
// condition.
func allMembers() (members []member) {
	nodes := []Node{
		{}, {State: NodeDown}, {RestartTTL: time.Minute}, {Intent: IntentDrain}, {Storage: StorageVolatile},
		{Impairment: ImpairmentDiskFull}, {Impairment: ImpairmentDiskStuck}, {Impairment: ImpairmentStoreDown},
	}
	for _, n := range nodes {
		if n.State != NodeDown {
			n.State = NodeActive
		}
		for state := ReplicaLearner; state <= ReplicaLagging; state++ {
			for bits := range 16 {
				r := Replica{State: state, MachineStopped: bits&1 != 0, FallingBehind: bits&2 != 0}
				if bits&4 != 0 {
					r.Integrity = IntegrityDamaged
				}
				if bits&8 != 0 {
					r.Problem = "failed"
				}
				members = append(members, member{n, r})
			}
		}
	}
	return members
}

// compareRules puts the members into a partition with random settings, and asks both rules about every node.
func compareRules(t *testing.T, random *rand.Rand, members []member, reached *[oldBranches]int) {
	ids := []string{"a", "b", "c", "d", "e", "f"}[:len(members)+1] // The last has no replica.
	anyID := func() string { return ids[random.IntN(len(ids))] }
	p := &Partition{Primary: "a", Mismatch: random.IntN(8) == 0, ReachedThreeReplicas: random.IntN(2) == 0}
	if random.IntN(8) == 0 {
		p.Primary = ""
	}
	if random.IntN(2) == 0 {
		stage := []MoveStage{StagePrepare, StagePrepare, StageSettle}[random.IntN(3)]
		p.Move = &Move{From: anyID(), To: anyID(), RoleOnly: random.IntN(4) == 0, Stage: stage}
	}
	topo := &Topology{Config: Config{ReplicationFactor: 1 + random.IntN(5)}, Partitions: []*Partition{p}}
	topo.Settings.MinInSyncReplicas = random.IntN(4)
	hasTables := random.IntN(4) > 0
	for i, m := range members {
		m.node.ID, m.node.HasTables, m.replica.Node = ids[i], hasTables, ids[i]
		topo.Nodes, p.Replicas = append(topo.Nodes, &m.node), append(p.Replicas, m.replica)
	}
	for _, id := range ids {
		for absence := AbsenceStop; absence <= AbsencePlannedStop; absence++ {
			if got, want := topo.Needs(p, id, absence), topo.oldNeeds(p, id, absence, reached); got != want {
				t.Fatalf("absence %d of %s: got %q, want %q in %s", absence, id, got, want, fmt.Sprint(*p, members))
			}
		}
	}
}

func TestNeeds_DecidesLikeTheOldRule(t *testing.T) {
	t.Parallel()
	var reached [oldBranches]int
	all, random := allMembers(), rand.New(rand.NewPCG(1, 2))
	for _, first := range all {
		for _, second := range all {
			compareRules(t, random, []member{first, second}, &reached)
		}
	}
	// Larger partitions mix healthy members with others, because few random ones can serve.
	healthy := member{Node{State: NodeActive}, Replica{State: ReplicaInSync}}
	for range 1_000_000 {
		members := make([]member, 1+random.IntN(5))
		for i := range members {
			m, other := healthy, all[random.IntN(len(all))]
			if random.IntN(2) == 0 {
				m.replica = other.replica
			}
			if random.IntN(3) == 0 {
				m.node = other.node
			}
			if random.IntN(8) == 0 {
				m.node.Intent = IntentDrain
			}
			members[i] = m
		}
		compareRules(t, random, members, &reached)
	}
	t.Logf("the old branches were reached %v times", reached)
	if slices.Contains(reached[:], 0) {
		t.Error("a branch of the old rule was never reached")
	}
}
