package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// checkedCluster applies commands and verifies the invariants after each one.
type checkedCluster struct {
	t    *testing.T
	topo *topology.Topology
}

// newCheckedCluster returns a cluster in which the nodes n0, n1 and so on have an in-sync replica of every partition.
// n0 is the primary.
func newCheckedCluster(t *testing.T, config topology.Config, nodes int) *checkedCluster {
	c := &checkedCluster{t: t, topo: &topology.Topology{}}
	config.ClusterName = "c"
	c.apply(Bootstrap{ClusterID: "c", Config: config})
	var ids []string
	for i := range nodes {
		ids = append(ids, fmt.Sprint("n", i))
		c.apply(RegisterNode{Node: topology.Node{ID: ids[i], UUID: ids[i], Incarnation: 1}})
	}
	for i := range config.PartitionCount {
		c.apply(Place{Partition: i, Replicas: ids})
		for _, r := range c.topo.Partitions[i].Replicas[1:] {
			c.apply(Ack{Partition: i, Node: r.Node, Incarnation: 1, Session: r.Session, Step: AckCopied})
		}
	}
	return c
}

func (c *checkedCluster) apply(cmd Command) Outcome {
	c.t.Helper()
	next, outcomes := Apply(c.topo, c.topo.Version+1, Entry{Commands: []Command{cmd}})
	if err := Check(next); err != nil {
		c.t.Fatal(err)
	}
	if err := topologytest.CheckStep(c.topo, next); err != nil {
		c.t.Fatal(err)
	}
	c.topo = next
	return outcomes[0]
}

// split runs a whole split in a cluster with one node.
func (c *checkedCluster) split() Outcome {
	c.t.Helper()
	outcome := c.apply(Split{Count: 2 * len(c.topo.Partitions), CapableNodes: map[string]uint64{"n0": 1}})
	if outcome.Changed() {
		for _, p := range c.topo.Partitions {
			c.apply(Ack{Partition: p.Index, Node: "n0", Incarnation: 1, Session: p.Move.Session, Step: AckRevoked})
		}
	}
	return outcome
}

func TestSplit_StopsAtBucketsOnlyWithTables(t *testing.T) {
	for hasTables, want := range map[bool]int{true: 4, false: 8} {
		c := newCheckedCluster(t, topology.Config{PartitionCount: 2, ReplicationFactor: 1, Buckets: 4}, 1)
		c.apply(RegisterNode{Node: topology.Node{ID: "n0", UUID: "n0", Incarnation: 1, HasTables: hasTables}})
		c.split()
		outcome := c.split()
		if len(c.topo.Partitions) != want || c.topo.Buckets != want || c.topo.InitialPartitions != 2 {
			t.Errorf("tables %t: got %d partitions, %d buckets and %d initial partitions, want %d, %[5]d and 2",
				hasTables, len(c.topo.Partitions), c.topo.Buckets, c.topo.InitialPartitions, want)
		}
		if hasTables && !strings.Contains(outcome.Reason, "its 4 buckets") {
			t.Errorf("got %+v, want a refusal that names the buckets", outcome)
		}
	}
}

func TestCheck_RejectsInvalidTableFields(t *testing.T) {
	for name, corrupt := range map[string]func(*topology.Topology){
		"no buckets":         func(t *topology.Topology) { t.Buckets = 0 },
		"too few buckets":    func(t *topology.Topology) { t.Buckets = 2 },
		"initial partitions": func(t *topology.Topology) { t.InitialPartitions = 3 },
		"stored reset":       func(t *topology.Topology) { t.Settings.MinInSyncReplicas = topology.ResetToDefault },
		"impairment":         func(t *topology.Topology) { t.Nodes[0].Impairment = "tired" },
	} {
		c := newCheckedCluster(t, topology.Config{PartitionCount: 4, ReplicationFactor: 1, Buckets: 8}, 1)
		corrupt(c.topo)
		if Check(c.topo) == nil {
			t.Errorf("%s: Check accepts the topology", name)
		}
	}
}

func TestConfigure_SetsMinInSyncReplicas(t *testing.T) {
	for _, tc := range []struct {
		factor, nodes int
		settings      []int
		want          int
	}{
		{3, 3, nil, 2}, {3, 2, nil, 1}, {2, 3, nil, 1}, {5, 5, nil, 2},
		{3, 3, []int{1}, 1}, {3, 3, []int{5}, 3}, {3, 1, []int{2}, 2},
		{3, 3, []int{3, 0}, 3}, {3, 3, []int{3, topology.ResetToDefault}, 2}, {3, 3, []int{3, -2, 17}, 3},
	} {
		c := newCheckedCluster(t, topology.Config{PartitionCount: 1, ReplicationFactor: tc.factor}, tc.nodes)
		for _, setting := range tc.settings {
			c.apply(Configure{topology.Settings{MinInSyncReplicas: setting}})
		}
		if got := c.topo.EventualMinInSync(); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}

func TestReportImpairment_BelongsToOneIncarnation(t *testing.T) {
	const full, none = topology.ImpairmentDiskFull, topology.ImpairmentNone
	c := newCheckedCluster(t, topology.Config{PartitionCount: 1, ReplicationFactor: 2}, 2)
	register := func(incarnation uint64, claimed topology.Impairment) Command {
		return RegisterNode{Node: topology.Node{ID: "n1", UUID: "n1", Incarnation: incarnation, Impairment: claimed}}
	}
	for i, step := range []struct {
		cmd     Command
		outcome OutcomeKind
		want    topology.Impairment
	}{
		{ReportImpairment{"n1", 1, full}, OutcomeChanged, full},
		{ReportImpairment{"n1", 1, full}, OutcomeUnchanged, full},
		{ReportImpairment{"n1", 1, "tired"}, OutcomeInvalid, full},
		{ReportImpairment{"n9", 1, none}, OutcomeConflict, full},
		{FailNode{Node: "n1", UUID: "n1", Incarnation: 1}, OutcomeChanged, full},
		{register(1, none), OutcomeChanged, full},
		{register(2, full), OutcomeChanged, none},
		{ReportImpairment{"n1", 1, full}, OutcomeConflict, none},
		{ReportImpairment{"n1", 2, full}, OutcomeChanged, full},
		{ReportImpairment{"n1", 2, none}, OutcomeChanged, none},
		{RegisterNode{Node: topology.Node{ID: "n1", UUID: "n1", Incarnation: 2, Name: "new"}}, OutcomeChanged, none},
	} {
		before := c.topo
		outcome := c.apply(step.cmd)
		if err := checkRecoveriesAreRecorded(before, c.topo); err != nil {
			t.Errorf("step %d: %v", i, err)
		}
		if got := c.topo.Node("n1").Impairment; outcome.Kind != step.outcome || got != step.want {
			t.Errorf("step %d: got %+v and %q, want %s and %q", i, outcome, got, step.outcome, step.want)
		}
	}
}

func TestFailover_ChoosesImpairedNodeLast(t *testing.T) {
	c := newCheckedCluster(t, topology.Config{PartitionCount: 4, ReplicationFactor: 3}, 3)
	c.apply(ReportImpairment{"n1", 1, topology.ImpairmentDiskSlow})
	c.apply(suspendIf(true, c.topo, "n2", topology.SuspendedFlapping))
	for _, step := range []struct{ failed, successor string }{{"n0", "n2"}, {"n2", "n1"}} {
		c.apply(FailNode{Node: step.failed, UUID: step.failed, Incarnation: 1})
		if counts := PrimaryCounts(c.topo); counts[step.successor] != 4 {
			t.Errorf("after %s failed: got primaries %v, want all on %s", step.failed, counts, step.successor)
		}
	}
}

// suspendIf returns the command that suspends the current incarnation of a node, or else clears its record.
func suspendIf(suspend bool, t *topology.Topology, nodeID string, reason topology.SuspensionReason) SetSuspension {
	c := SetSuspension{Node: nodeID}
	if n := t.Node(nodeID); n != nil {
		c.Incarnation = n.Incarnation
	}
	if suspend {
		c.Suspension = topology.Suspension{Phase: topology.PhaseFailing, Reason: reason}
	}
	return c
}
