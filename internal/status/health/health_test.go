package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// cluster has the nodes a, b and c, and one partition with its primary on a and its follower on b. a observes it.
type cluster struct {
	*topology.Topology
	seen              Observations
	a, b, c           *topology.Node
	partition         *topology.Partition
	primary, follower *topology.Replica
}

func newHealthyCluster() *cluster {
	node := func(id string) *topology.Node { return &topology.Node{ID: id, State: topology.NodeActive, Weight: 1} }
	c := &cluster{a: node("a"), b: node("b"), c: node("c"), seen: Observations{Node: "a"}}
	c.partition = &topology.Partition{ID: "partition-0", Epoch: 1, Primary: "a", Replicas: []topology.Replica{
		{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaInSync},
	}}
	c.primary, c.follower = &c.partition.Replicas[0], &c.partition.Replicas[1]
	c.Topology = &topology.Topology{
		Config: topology.Config{PartitionCount: 1, ReplicationFactor: 2},
		Nodes:  []*topology.Node{c.a, c.b, c.c}, Partitions: []*topology.Partition{c.partition},
	}
	return c
}

func (c *cluster) crashFollower() {
	c.b.State, c.b.Reason, c.follower.State = topology.NodeDown, topology.DownCrash, topology.ReplicaLearner
}

func (c *cluster) stallLeave() {
	c.b.Intent, c.seen.LeavesStalledFor = topology.IntentLeave, 30*time.Second
}

func (c *cluster) stallMove(d time.Duration) {
	c.b.Intent, c.partition.Move, c.seen.LeavesStalledFor = topology.IntentLeave, &topology.Move{From: "b"}, d
}

func (c *cluster) forwardOnly() { c.a.ForwardOnly, c.b.ForwardOnly, c.c.ForwardOnly = true, true, true }

func (c *cluster) differOnFollower() {
	c.b.Problems = []topology.ServiceProblem{{Kind: public.ProblemMachineDiffers, Node: "b", Machine: "ledger"}}
}

func failHook(n *topology.Node, role topology.Role) {
	n.Problems = []topology.ServiceProblem{
		{Kind: public.ProblemHookFailing, Node: n.ID, Workload: topology.HookFor(role)},
	}
}

func fillDisk(nodes ...*topology.Node) {
	for _, n := range nodes {
		n.Impairment = topology.ImpairmentDiskFull
		n.Suspension = topology.SuspensionFor(n.Impairment)
	}
}

var job = topology.Workload{Kind: topology.WorkloadJob, Name: "import"}

var healthCases = []struct {
	want   string // the status, and then each problem as kind or kind@node
	text   string // a part of the first problem
	change func(*cluster)
}{
	{"healthy", "", func(*cluster) {}},
	{"degraded node_down@b under_replicated", "b is down (crash): start it", (*cluster).crashFollower},
	{"degraded node_down@b under_replicated", "b is down (stopped): start it or scale up again", func(c *cluster) {
		c.crashFollower()
		c.b.Reason = topology.DownStopped // as after a scale-in that did not finish
	}},
	{"critical no_quorum@a", "start b", func(c *cluster) {
		c.crashFollower()
		c.seen.NoQuorum, c.seen.NoQuorumCause = true, "start b"
	}},
	{"critical no_quorum@a", "cannot confirm", func(c *cluster) { c.Topology = c.Unconfirmed() }},
	{"critical offline node_down@a node_down@b", "waits for a, down since 12:30:05 UTC: start", func(c *cluster) {
		c.crashFollower()
		c.a.State, c.a.Since, c.partition.Primary = topology.NodeDown, 1_766_493_005_123, ""
	}},
	{"critical too_few_in_sync node_down@b paused", "or run clusterkit resume", func(c *cluster) {
		c.crashFollower()
		c.a.HasTables, c.Settings.MinInSyncReplicas = true, 2
		c.Pause = &topology.Pause{Reason: topology.PauseOperator}
	}},
	{"critical no_intact_replica damaged@a damaged@b", "delete no data", func(c *cluster) {
		c.primary.Integrity, c.follower.Integrity = topology.IntegrityDamaged, topology.IntegrityDamaged
	}},
	{"critical suspended@a suspended@b", "start its store", func(c *cluster) {
		for _, n := range []*topology.Node{c.a, c.b} {
			n.Impairment = topology.ImpairmentStoreDown
			n.Suspension = topology.SuspensionFor(n.Impairment)
		}
	}},
	{"critical suspended@a", "free disk space, because", func(c *cluster) { fillDisk(c.a) }},
	{"critical suspended@a suspended@b suspended@c", "(disk full): it refuses writes that add data: free",
		func(c *cluster) { fillDisk(c.a, c.b, c.c) }}, // There are no other nodes to prefer.
	{"critical suspended@a", "(memory full): it refuses writes that add data, so primary roles prefer other nodes: " +
		"raise its memory limit", func(c *cluster) {
		c.a.Storage = topology.StorageVolatile
		fillDisk(c.a)
	}},
	{"critical suspended@b", "free disk space, because writes need its replicas", func(c *cluster) {
		c.b.HasTables, c.Settings.MinInSyncReplicas = true, 2
		fillDisk(c.b)
	}},
	{"degraded suspended@b", "", func(c *cluster) { c.b.HasTables = true; fillDisk(c.b) }}, // The primary suffices.
	{"critical hook_failing@a", "", func(c *cluster) { failHook(c.a, topology.RolePrimary) }},
	{"degraded hook_failing@a", "", func(c *cluster) { failHook(c.a, topology.RoleRevoked) }}, // It serves again.
	{"degraded hook_failing@b", "", func(c *cluster) { failHook(c.b, topology.RolePrimary) }}, // The role has moved.
	{"degraded hook_failing@b", "", func(c *cluster) { failHook(c.b, topology.RoleReplica) }},
	{"critical machine_differs@b", "", (*cluster).differOnFollower},
	{"degraded machine_differs@b", "", func(c *cluster) {
		c.differOnFollower()
		c.follower.MachineStopped = true
	}},
	{"critical only_forwards under_replicated", "ForwardOnly", func(c *cluster) {
		c.forwardOnly()
		*c.partition = topology.Partition{}
	}},

	{"degraded under_replicated", "the cluster has only 3", func(c *cluster) { c.Config.ReplicationFactor = 4 }},
	{"degraded under_replicated lagging@b", "", func(c *cluster) { c.follower.State = topology.ReplicaLagging }},
	{"degraded copy_failed@b", "(last error: a bug)", func(c *cluster) {
		c.Config.ReplicationFactor, c.follower.State, c.follower.Problem = 1, topology.ReplicaOut, "a bug"
	}},
	{"degraded falling_behind@b", "reduce the writes", func(c *cluster) { c.follower.FallingBehind = true }},
	{"degraded rebuilding@b", "partition-0", func(c *cluster) { c.follower.Integrity = topology.IntegrityRebuilding }},
	{"critical mismatch", "clusterkit verify", func(c *cluster) { c.partition.Mismatch = true }},
	{"degraded suspended@b", "disk full", func(c *cluster) {
		c.b.Impairment = topology.ImpairmentDiskFull
		c.b.Suspension = topology.SuspensionFor(c.b.Impairment)
	}},
	{"healthy suspended@b", "(lagging)", func(c *cluster) {
		c.b.Suspension = topology.Suspension{Phase: topology.PhaseWaiting, Reason: topology.SuspendedLagging}
	}},
	{"degraded no_room low_space@b", "add space or a node", func(c *cluster) {
		c.PartitionBytes, c.b.CapacityBytes, c.c.CapacityBytes, c.b.Intent = []int64{95}, 100, 100, topology.IntentDrain
	}},
	{"degraded leave_blocked@b", "b cannot leave, because the nodes that", (*cluster).stallLeave},
	{"healthy", "", func(c *cluster) { c.stallLeave(); c.seen.LeavesStalledFor-- }},
	{"healthy", "", func(c *cluster) { c.stallLeave(); c.b.Intent, c.c.Intent = "", topology.IntentLeave }},
	{"degraded leave_blocked@b", "min-in-sync-replicas is 2", func(c *cluster) {
		c.stallLeave()
		c.c.Intent, c.Settings.MinInSyncReplicas = topology.IntentLeave, 2
	}},
	{"degraded leave_blocked@b", "no copy has ended", func(c *cluster) { c.stallMove(15 * time.Minute) }},
	{"healthy", "", func(c *cluster) { c.stallMove(15*time.Minute - 1) }},
	{"degraded leave_blocked@b", "is cordoned", func(c *cluster) { c.stallLeave(); c.c.Intent = "cordon" }},
	{"degraded leave_blocked@b", "full", func(c *cluster) {
		c.stallLeave()
		c.c.Impairment = topology.ImpairmentDiskFull
	}},
	{"degraded no_room leave_blocked@b", "", func(c *cluster) {
		c.stallLeave()
		c.PartitionBytes, c.c.CapacityBytes = []int64{95}, 100
	}},
	{"degraded leave_blocked@b paused", "moves are paused", func(c *cluster) {
		c.stallLeave()
		c.Pause = &topology.Pause{Reason: topology.PauseOperator}
	}},
	{"degraded leave_blocked@a", "no node that stays is up", func(c *cluster) { c.seen.AwaitsSuccessor = true }},
	{"degraded unfinished_restore", "--discard", func(c *cluster) { c.Restore = &topology.Restore{} }},
	{"degraded recovering", "", func(c *cluster) { c.seen.Recovering = true }},
	{"critical disconnected@a disconnected@a", "a cannot connect to b", func(c *cluster) {
		c.a.Problems = []topology.ServiceProblem{{Kind: public.ProblemDisconnected, Node: "a", Peer: "b"}}
		c.seen.Disconnected = []string{"b", "c"}
	}},
	{"degraded undeclared@a", `no node serves job "import"`, func(c *cluster) {
		c.b.Workloads = []topology.Workload{job}
	}},

	{"healthy crash_loop@c", "until 2027-01-15T08:00:00Z", func(c *cluster) { c.c.ExcludedUntil = 1_800_000_000_000 }},
	{"healthy node_retired@c", "", func(c *cluster) {
		c.c.State, c.c.Reason = topology.NodeDown, topology.DownStopped
	}},
	{"degraded node_down@c", "", func(c *cluster) { // It may still hold a lock.
		c.c.State, c.c.Reason = topology.NodeDown, topology.DownStopped
		c.Stragglers = []topology.Straggler{{Node: "c"}}
	}},
	{"degraded node_down@c", "c went silent", func(c *cluster) { // It has returned, twice.
		c.Stragglers = []topology.Straggler{{Node: "c", Registration: 1}, {Node: "c", Registration: 2}}
	}},
	{"degraded node_down@removed", "removed went silent", func(c *cluster) {
		c.Stragglers = []topology.Straggler{{Node: "removed"}}
	}},
	{"healthy paused", "many nodes", func(c *cluster) { c.Pause = &topology.Pause{Reason: topology.PauseMassFailure} }},
	{"healthy only_forwards", "", (*cluster).forwardOnly},
	{"healthy few_voters", "only 2 of 3", func(c *cluster) { c.c.NonVoter = true }},
	{"healthy lease_growing", "it grows: look", func(c *cluster) {
		c.b.Problems = []topology.ServiceProblem{{Kind: topology.ProblemLeaseGrowing, Error: "it grows: look"}}
	}},
	{"healthy lease_growing@c", "the leader b finds the link of c slow, and it grows: look", func(c *cluster) {
		c.b.Problems = []topology.ServiceProblem{
			{Kind: topology.ProblemLeaseGrowing, Node: "b", Peer: "c", Error: "it grows: look"},
		}
	}},
	{"healthy loopback_server@b", "b has its server on loopback", func(c *cluster) {
		c.seen.Members = []topology.Member{
			{NodeID: "a", State: topology.MemberAlive},
			{NodeID: "b", State: topology.MemberAlive, HasLoopbackServer: true},
			{NodeID: "gone", State: topology.MemberLeft, HasLoopbackServer: true},
		}
	}},
	{"healthy loopback_server@a", "name its proxy", func(c *cluster) {
		c.seen.Members = []topology.Member{topology.MemberOf(c.a), topology.MemberOf(c.b)}
		c.seen.HasLoopbackServer = true
	}},
	{"healthy placement", "uneven: check the zones", func(c *cluster) { c.seen.Conflicts = []string{"uneven"} }},
	{"healthy uneven_load@a", "a has 2.00x its share", func(c *cluster) {
		c.seen.Load = &load.Summary{Limit: &load.Limit{Cause: load.CausePaused, Node: "a", ShareRatio: 2}}
	}},
	{"healthy slow@b", "writes on b wait", func(c *cluster) {
		c.seen.TableWarnings = warning(public.ProblemSlow, "b", "writes on b wait", "reduce the writes")
	}},
}

func TestOf_FindsEachProblem(t *testing.T) {
	for _, tc := range healthCases {
		c := newHealthyCluster()
		tc.change(c)
		health := Of(c.Topology, c.seen)
		got := string(health.Status)
		for i, p := range health.Problems {
			got += " " + strings.TrimSuffix(string(p.Kind)+"@"+p.Subject.Node, "@")
			isComplete := p.Message != "" && p.Advice != "" && slices.Contains(severities, p.Severity)
			if !isComplete || (i == 0 && !strings.Contains(p.String(), tc.text)) {
				t.Errorf("%s: got %#v, want a complete problem with %q", tc.want, p, tc.text)
			}
		}
		if got != tc.want {
			t.Errorf("got %s, want %s", got, tc.want)
		}
	}
}

func TestLeavesStall(t *testing.T) {
	addLearner := func(c *cluster, problem string) {
		learner := topology.Replica{Node: "c", State: topology.ReplicaLearner, Problem: problem}
		c.partition.Replicas = append(c.partition.Replicas, learner)
	}
	idle := func(*cluster) {}
	drains := func(c *cluster) { c.b.Intent = topology.IntentDrain }
	moves := func(c *cluster) { c.partition.Move = &topology.Move{From: "b"} }
	copies := func(c *cluster) { addLearner(c, "") }
	hasCopied := func(c *cluster) { moves(c); copies(c); c.partition.Replicas[2].State = topology.ReplicaInSync }
	hasDropped := func(c *cluster) { c.partition.Replicas = c.partition.Replicas[:1] }
	for name, tc := range map[string]struct {
		before, after func(*cluster)
		want          bool
	}{
		"nothing happens":      {idle, idle, true},
		"the leave begins":     {drains, idle, false},
		"the node only drains": {drains, drains, false},
		"the node is down":     {(*cluster).crashFollower, (*cluster).crashFollower, false},
		"a move begins":        {idle, moves, false},
		"a copy begins":        {idle, copies, false},
		"it continues":         {copies, copies, true},
		"it ends":              {copies, hasCopied, false},
		"a replica goes":       {idle, hasDropped, false},
		"another replaces it":  {idle, func(c *cluster) { c.follower.Node = "c" }, false},
		"a copy fails":         {copies, func(c *cluster) { addLearner(c, "an error") }, false},
		"its node goes down":   {copies, func(c *cluster) { copies(c); c.c.State = topology.NodeDown }, false},
	} {
		before, after := newHealthyCluster(), newHealthyCluster()
		before.b.Intent, after.b.Intent = topology.IntentLeave, topology.IntentLeave
		tc.before(before)
		tc.after(after)
		if got := LeavesStall(before.Topology, after.Topology); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

// The HTTP API hides only the field Error from a client that is no operator.
func TestDescribe_KeepsTheErrorOutOfTheTexts(t *testing.T) {
	for _, kind := range []public.ProblemKind{
		public.ProblemJobFailing, public.ProblemForwardsFailing,
		public.ProblemMachineStopped, public.ProblemMachineCopyFailing, public.ProblemMachineDiffers,
	} {
		p := Describe(topology.ServiceProblem{Kind: kind, Node: "a", Workload: job, Error: "hunter2"})
		if p.Error != "hunter2" || strings.Contains(p.Message+p.Advice, "hunter2") {
			t.Errorf("got %#v, want the application's error only in Error", p)
		}
	}
}

func TestOffline_AdvisesNoLossWhileNodesReportTheirPositions(t *testing.T) {
	t.Parallel()
	running := []string{"a", "b"}
	p := describeOffline(newHealthyCluster().Topology, topology.OfflineGroup{
		Partitions: []string{"partition-0"}, AwaitedNodes: running, Candidates: running,
	})
	if !strings.Contains(p.Message, "a and b to find the newest data") || !strings.HasPrefix(p.Advice, "wait") ||
		strings.Contains(p.Advice, "loss") {
		t.Errorf("got %v, want only the advice to wait for a and b", p)
	}
}
