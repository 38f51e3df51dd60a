package node_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestReportImpairment_TransfersRolesAndLeadership(t *testing.T) {
	for name, leader := range map[string]bool{"follower": false, "leader": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) { testReportImpairment(t, c, leader) })
		})
	}
}

func testReportImpairment(t *testing.T, c *cluster, leader bool) {
	nodes := c.form(3)
	victim, observer := pickVictim(t, nodes, leader)
	if got, want := victim.Incarnation(), observer.Topology().Node(victim.ID()).Incarnation; got != want {
		t.Errorf("Incarnation = %d, want %d", got, want)
	}
	if err := victim.ReportImpairment(t.Context(), "tired"); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("unknown impairment: got %v, want ErrInvalid", err)
	}

	started := time.Now()
	report(t, victim, topology.ImpairmentDiskStuck)
	if victim.IsLeader() {
		t.Error("the impaired node is still the Raft leader")
	}
	awaitTopology(t, observer, "the roles to move", func(topo *topology.Topology) bool {
		return fsm.PrimaryCounts(topo)[victim.ID()] == 0 && healthy(topo, 3)
	})
	if took := time.Since(started); took > 500*time.Millisecond {
		t.Errorf("the transfer took %v", took)
	}
	want := victim.ID() + " is suspended (disk stuck)"
	health := observer.Health()
	impaired := health.Find(public.ProblemSuspended)
	if health.Status != public.Degraded || len(impaired) != 1 || !strings.HasPrefix(impaired[0].Message, want) {
		t.Errorf("Health = %+v, want degraded with %v", health, want)
	}

	// With every node impaired, neither the roles nor the leadership have a better place.
	for _, n := range nodes {
		report(t, n, topology.ImpairmentDiskSlow)
	}
	time.Sleep(time.Second) // The moves that the earlier reports started finish.
	version, term := observer.Topology().Version, observer.Consensus().Term
	time.Sleep(time.Minute)
	if observer.Topology().Version != version || observer.Consensus().Term != term {
		t.Error("the topology or the term changes while all nodes are impaired")
	}

	recovered := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return !n.IsLeader() })]
	report(t, recovered, topology.ImpairmentNone)
	awaitCondition(t, "the recovered node to take over", func() bool {
		topo := recovered.Topology()
		return recovered.IsLeader() && fsm.PrimaryCounts(topo)[recovered.ID()] == len(topo.Partitions)
	})
}

// A node whose Raft log is stuck cannot apply a handover. It must fail over quickly instead, stay down without
// flapping, and return when the disk recovers.
func TestReportImpairment_StuckRaftLogFailsOver(t *testing.T) {
	for name, scenario := range map[string]stuckLogScenario{
		"idle follower":         {},
		"writing follower":      {writing: true},
		"idle first leader":     {leader: true},
		"writing first leader":  {leader: true, writing: true},
		"idle second leader":    {leader: true, afterTransfer: true},
		"writing second leader": {leader: true, afterTransfer: true, writing: true},
	} {
		t.Run(name, func(t *testing.T) { run(t, scenario.run) })
	}
}

// After a stop of all nodes, the record of the last one still announces its stop. If that node got the leadership, it
// would pass it on before it could register again.
func TestTransferToFitter_SkipsNodesThatAreAboutToStop(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		leader, _ := pickVictim(t, nodes, true)
		for _, n := range slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader }) {
			announcement := fsm.ExpectRestart{Node: n.ID(), TTL: time.Minute, Force: true}
			if err := leader.Operator.Operate(t.Context(), announcement); err != nil {
				t.Fatal(err)
			}
		}
		if err := leader.Store().TransferToFitter(t.Context(), topology.Unfit); err == nil {
			t.Error("the leadership has moved to a node that is about to stop")
		}
	})
}

// stuckLogScenario describes the node whose Raft log gets stuck.
type stuckLogScenario struct {
	leader bool
	// afterTransfer makes a former follower the leader. Once deposed, it finds its last contact with a leader too old,
	// and requests no lease from its successor. The first leader of a cluster has had no such contact.
	afterTransfer bool
	// writing puts an entry into the log before the node reports the disk.
	writing bool
}

func (s stuckLogScenario) run(t *testing.T, c *cluster) {
	nodes := c.form(3)
	if s.afterTransfer {
		first, _ := pickVictim(t, nodes, true)
		if err := first.Store().TransferToFitter(t.Context(), topology.Unfit); err != nil {
			t.Fatal(err)
		}
		awaitCondition(t, "another node to lead", func() bool {
			return slices.ContainsFunc(nodes, func(n *Node) bool { return n != first && n.IsLeader() })
		})
	}
	victim, observer := pickVictim(t, nodes, s.leader)
	time.Sleep(30 * time.Second) // In a cluster that has just started, a new leader waits for the longest lease.
	stuck, repair := context.WithCancel(t.Context())
	defer repair()
	victim.Store().StallWrites(stuck.Done())
	if s.writing {
		go func() { _ = observer.Operator.Operate(t.Context(), fsm.PutData{Key: "k", Value: []byte("v")}) }()
		time.Sleep(20 * time.Millisecond) // The entry reaches the victim's log.
	}

	started := time.Now()
	report(t, victim, topology.ImpairmentDiskStuck)
	awaitTopology(t, observer, "the roles to move", func(topo *topology.Topology) bool {
		return fsm.PrimaryCounts(topo)[victim.ID()] == 0 && healthy(topo, 2)
	})
	if took := time.Since(started); took > 800*time.Millisecond {
		t.Errorf("the failover took %v", took)
	}
	failedAt := observer.Topology().Node(victim.ID()).StateIndex
	time.Sleep(15 * time.Second)
	if observer.Topology().Node(victim.ID()).StateIndex != failedAt {
		t.Error("the node registers repeatedly while its log is stuck")
	}

	repair()
	report(t, victim, topology.ImpairmentNone)
	awaitTopology(t, observer, "the node to return", func(topo *topology.Topology) bool {
		return healthy(topo, 3) && primariesBalanced(topo)
	})
}

// pickVictim waits until all nodes vote. It returns the leader or a follower, and another node.
func pickVictim(t *testing.T, nodes []*Node, leader bool) (victim, observer *Node) {
	t.Helper()
	awaitCondition(t, "all nodes to vote", func() bool { return len(nodes[0].Consensus().Voters) == len(nodes) })
	i := slices.IndexFunc(nodes, func(n *Node) bool { return n.IsLeader() == leader })
	return nodes[i], nodes[(i+1)%len(nodes)]
}

func report(t *testing.T, n *Node, impairment topology.Impairment) {
	t.Helper()
	if err := n.ReportImpairment(t.Context(), impairment); err != nil {
		t.Fatal(err)
	}
}
