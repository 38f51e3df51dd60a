package topology

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// parsePartition builds a topology with one partition, whose primary is the first node. Each word of nodes is an ID
// with optional attributes, such as "c:learner,down". A node without attributes has an intact replica. move has the
// form "from>to".
func parsePartition(t *testing.T, factor int, tables bool, nodes, move string) (*Topology, *Partition) {
	p := &Partition{ID: "partition-0", Epoch: 1}
	topo := &Topology{Config: Config{ReplicationFactor: factor}, Partitions: []*Partition{p}}
	for _, word := range strings.Fields(nodes) {
		id, list, _ := strings.Cut(word, ":")
		attributes := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
		n, r := &Node{ID: id, State: NodeActive}, Replica{Node: id, State: ReplicaInSync}
		for _, attribute := range attributes {
			switch attribute {
			case "learner":
				r.State = ReplicaLearner
			case "lagging":
				r.State = ReplicaLagging
			case "damaged":
				r.Integrity = IntegrityDamaged
			case "machine-stopped":
				r.MachineStopped = true
			case "behind":
				r.FallingBehind = true
			case "down":
				n.State = NodeDown
			case "stopping":
				n.RestartTTL = time.Minute
			case "stuck":
				n.Impairment = ImpairmentDiskStuck
			case "full":
				n.Impairment = ImpairmentDiskFull
			case "store-down":
				n.Impairment = ImpairmentStoreDown
			case "volatile":
				n.Storage = StorageVolatile
			case "cordon", "drain", "leave":
				n.Intent = NodeIntent(attribute)
			case "empty":
			default:
				t.Fatalf("unknown attribute %q", attribute)
			}
		}
		if tables {
			n.HasTables = true
		}
		topo.Nodes = append(topo.Nodes, n)
		if !slices.Contains(attributes, "empty") {
			p.Replicas = append(p.Replicas, r)
		}
	}
	if first := topo.Nodes[0]; first.State == NodeActive {
		p.Primary = first.ID
	}
	if from, to, ok := strings.Cut(move, ">"); ok {
		p.Move = &Move{From: from, To: to, Stage: StagePrepare}
	}
	p.ReachedThreeReplicas = topo.isSizedForThreeReplicas()
	return topo, p
}

func TestClassify(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		replica                     string
		stop, plannedStop, unassign replicaClass
		// ignoringMachines is for the stop of a replica whose own machine has stopped.
		ignoringMachines replicaClass
	}{
		{"", classServing, classServing, classServing, classServing},
		{"full", classServing, classServing, classServing, classServing},
		{"damaged", classBadData, classBadData, classBadData, classBadData},
		{"damaged,machine-stopped,down", classBadData, classBadData, classBadData, classBadData},

		{"learner", classUnavailable, classUnavailable, classUnavailable, classUnavailable},
		{"down", classUnavailable, classUnavailable, classUnavailable, classUnavailable},
		{"stopping", classUnavailable, classUnavailable, classUnavailable, classUnavailable},
		{"stuck", classUnavailable, classUnavailable, classUnavailable, classUnavailable},
		{"store-down", classUnavailable, classUnavailable, classUnavailable, classUnavailable},

		// Only a planned stop waits for a lagging replica, and only if that can catch up.
		{"lagging", classUnavailable, classServing, classUnavailable, classUnavailable},
		{"lagging,behind", classUnavailable, classUnavailable, classUnavailable, classUnavailable},
		{"lagging,full", classUnavailable, classUnavailable, classUnavailable, classUnavailable},

		// Only an ordinary stop counts on the log of a replica whose machine has stopped.
		{"machine-stopped", classLogOnly, classMachineStopped, classMachineStopped, classServing},
		{"machine-stopped,learner", classLogOnly, classMachineStopped, classMachineStopped, classJoinsForWrites},
		{"machine-stopped,lagging", classMachineStopped, classMachineStopped, classMachineStopped, classUnavailable},
		{"machine-stopped,down", classMachineStopped, classMachineStopped, classMachineStopped, classUnavailable},
	} {
		topo, p := parsePartition(t, 3, true, "a:"+test.replica, "")
		r, n := p.Replica("a"), topo.Node("a")
		got := [...]replicaClass{
			classify(r, n, AbsenceStop, false), classify(r, n, AbsencePlannedStop, false),
			classify(r, n, AbsenceUnassign, false), classify(r, n, AbsenceStop, true),
		}
		if want := [...]replicaClass{test.stop, test.plannedStop, test.unassign, test.ignoringMachines}; got != want {
			t.Errorf("%q: got the classes %v, want %v", test.replica, got, want)
		}
	}
}

func TestNeeds(t *testing.T) {
	t.Parallel()
	// Every row asks about node b.
	for _, test := range []struct {
		factor         int
		tables         bool
		nodes, move    string
		stop, unassign Need
	}{
		{3, true, "a b c", "", NeedNone, NeedReplacement},
		{3, true, "a b c d", "", NeedNone, NeedNone},
		{3, true, "a b c:learner", "", NeedWrites, NeedWrites},
		{3, false, "a b c:learner", "", NeedNone, NeedReplacement},
		{3, true, "a b c:stopping", "", NeedWrites, NeedWrites},
		{3, true, "a b c:stuck", "", NeedWrites, NeedWrites},
		{2, true, "a:stopping b", "", NeedLastCopy, NeedLastCopy},

		// A node that is down keeps its replica until another one has replaced it.
		{2, true, "a b:learner,down c:empty", "", NeedNone, NeedReplacement},
		{2, true, "a b:learner,down c:learner", "b>c", NeedNone, NeedReplacement},
		{2, true, "a b:learner,down c", "b>c", NeedNone, NeedNone},
		{2, true, "a b:learner,down,volatile", "", NeedNone, NeedNone},
		{2, true, "a b:learner,down,drain", "", NeedNone, NeedNone},
		{2, true, "a:down b:learner,drain", "", NeedNone, NeedLastCopy},
		{2, true, "a:down b c d", "", NeedNone, NeedLastCopy},

		// A move proceeds despite a replica that is behind, but its source replaces one that stops or has failed.
		{3, true, "a b:drain c:learner d", "b>d", NeedNone, NeedNone},
		{3, true, "a b:drain c:lagging d", "b>d", NeedNone, NeedNone},
		{3, true, "a b:drain c:lagging d", "", NeedNone, NeedNone},
		{3, true, "a b:drain c:learner d", "", NeedNone, NeedReplacement},
		{3, true, "a b c:lagging d", "", NeedNone, NeedReplacement},
		{3, true, "a b:drain c:lagging", "", NeedWrites, NeedWrites},
		{3, true, "a b:leave c:lagging", "", NeedNone, NeedReplacement},
		{3, true, "a b c:learner,down d", "b>d", NeedNone, NeedReplacement},
		{3, true, "a b c:stopping d", "b>d", NeedNone, NeedReplacement},
		{1, false, "a:stopping,volatile b", "b>a", NeedLastCopy, NeedLastCopy},

		// A drain may leave fewer replicas than the factor. Only a leave lowers the minimum.
		{3, true, "a b:drain c", "", NeedNone, NeedNone},
		{3, true, "a b:drain c:learner", "", NeedWrites, NeedWrites},
		{3, true, "a b:leave c:learner", "", NeedNone, NeedReplacement},
		{3, true, "a b:drain c:drain,empty", "", NeedWrites, NeedWrites},
		{3, true, "a b:leave c:leave,empty", "", NeedNone, NeedNone},

		{2, true, "a:damaged b", "", NeedRepair, NeedRepair},
		{3, true, "a:damaged b c:machine-stopped", "", NeedRepair, NeedRepair},
		{2, true, "a b:learner,damaged c", "", NeedNone, NeedRepair},
		{2, true, "a b:learner,damaged c", "b>c", NeedNone, NeedNone},

		// A replica whose machine has stopped still stores writes, so it lets another node stop. It cannot serve.
		{3, true, "a b c:machine-stopped", "", NeedNone, NeedRepair},
		{3, true, "a b c:machine-stopped,learner", "", NeedNone, NeedRepair},
		{3, true, "a b c:machine-stopped,learner,behind", "", NeedWrites, NeedRepair},
		{3, true, "a b c:machine-stopped,learner,damaged", "", NeedWrites, NeedRepair},
		{3, true, "a b c:machine-stopped,learner,down", "", NeedWrites, NeedRepair},
		{3, true, "a b c:machine-stopped,stuck", "", NeedWrites, NeedRepair},
		{3, true, "a b c:machine-stopped,stopping", "", NeedWrites, NeedRepair},
		{3, true, "a:machine-stopped b c:machine-stopped", "", NeedMachine, NeedMachine},

		// It goes like any other surplus replica, unless the partition has bad data.
		{3, true, "a b:machine-stopped,learner c d", "", NeedNone, NeedNone},
		{3, true, "a b:machine-stopped,learner,drain c", "", NeedNone, NeedNone},
		{3, true, "a b:machine-stopped,learner c", "", NeedNone, NeedReplacement},
		{3, true, "a b:machine-stopped,learner,damaged c d", "", NeedNone, NeedRepair},
		{3, true, "a b:machine-stopped,learner c d e:damaged", "", NeedNone, NeedRepair},
		{1, true, "a:machine-stopped b:machine-stopped", "", NeedNone, NeedMachine},

		// While its own machine has stopped, its stop depends only on the tables of the others.
		{3, true, "a b:machine-stopped c:machine-stopped,learner", "", NeedNone, NeedWrites},
		{3, true, "a b:machine-stopped,learner c:learner", "", NeedWrites, NeedWrites},
		{3, true, "a:machine-stopped,learner b:machine-stopped", "", NeedLastCopy, NeedMachine},

		// An unfinished copy goes, unless it may be all that remains.
		{3, true, "a b:learner", ">b", NeedNone, NeedNone},
		{3, true, "a:down b:learner", ">b", NeedNone, NeedLastCopy},
	} {
		name := fmt.Sprintf("factor %d, tables %v, nodes %q, move %q", test.factor, test.tables, test.nodes, test.move)
		topo, p := parsePartition(t, test.factor, test.tables, test.nodes, test.move)
		if got := topo.Needs(p, "b", AbsenceStop); got != test.stop {
			t.Errorf("%s: a stop: got %q, want %q", name, got, test.stop)
		}
		if got := topo.Needs(p, "b", AbsenceUnassign); got != test.unassign {
			t.Errorf("%s: an unassignment: got %q, want %q", name, got, test.unassign)
		}
	}
}

func TestNeeds_HaltsARolloutAtAStoppedMachine(t *testing.T) {
	t.Parallel()
	topo, p := parsePartition(t, 3, true, "a b c:machine-stopped,learner", "")
	for node, want := range map[string]Need{"b": NeedWrites, "c": NeedNone} {
		if got := topo.Needs(p, node, AbsencePlannedStop); got != want {
			t.Errorf("a planned stop of %s: got %q, want %q", node, got, want)
		}
		if got := topo.SafeToStop(node); got.Safe != (want == NeedNone) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

func TestSafeToRestart_AcceptsOnlyUnavoidableDowntime(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		factor, minimum int
		nodes           string
		want            bool
	}{
		{3, 0, "a b c", true},
		{3, 0, "a b c:learner", false},
		{3, 0, "a b c:learner,down d:empty e:empty", false},
		{3, 3, "a b c", true},
		{3, 3, "a:stopping b c:learner", false},
		{1, 0, "b c:empty", true},
	} {
		topo, _ := parsePartition(t, test.factor, true, test.nodes, "")
		topo.Settings.MinInSyncReplicas = test.minimum
		if got := topo.SafeToRestart("b", AbsenceStop); got.Safe != test.want {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestLacksRedundancy(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		factor int
		tables bool
		nodes  string
		want   bool
	}{
		{3, true, "a b c d:empty", false},
		{3, true, "a b c:stopping d:empty", true},
		{3, true, "a b c:learner,down d:learner", true},
		{3, true, "a b c:stopping d", false},
		{3, true, "a b:empty", true},
		{5, true, "a b c d:empty", false},
		{3, false, "a b c:stopping d:empty", false}, // Without tables, one remaining replica accepts writes.
		{3, false, "a b:stopping c:stopping d:empty", true},

		// Waiting would not help.
		{1, true, "a b:empty", false},
		{3, true, "a b c:stopping", false},
		{3, true, "a b c:stopping d:empty,cordon e:empty,stopping", false},
		{3, true, "a b c:lagging d:empty", false},
		{3, true, "a b c:learner,damaged d:empty", false},
		{3, true, "a:down b:empty", false},
	} {
		topo, p := parsePartition(t, test.factor, test.tables, test.nodes, "")
		if got := topo.LacksRedundancy(p); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
		paused, withoutHealing := *topo, *topo
		paused.Pause, withoutHealing.Settings.HealAfter = &Pause{}, -1
		if paused.LacksRedundancy(p) || withoutHealing.LacksRedundancy(p) {
			t.Errorf("%+v: a new node waits for a copy that will not start", test)
		}
	}
}

func TestHasReachedThreeReplicas(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		nodes        string
		before, want bool
	}{
		{"a b c", false, true},
		{"a b c:stopping", false, false},
		{"a b c:learner", false, false},
		{"a b:learner,down c:empty,down", false, false},
		{"a b:learner,down c:empty,down", true, true},
		{"a b c:drain", true, true},
		{"a b c:leave", true, false},
	} {
		topo, p := parsePartition(t, 3, true, test.nodes, "")
		p.ReachedThreeReplicas = test.before
		if got := topo.HasReachedThreeReplicas(p); got != test.want {
			t.Errorf("%+v: got %t", test, got)
		}
	}
}
