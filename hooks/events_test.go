package hooks_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// topologyHistory applies commands one simulated second apart, and keeps the resulting topologies by
// name.
type topologyHistory struct {
	t        *testing.T
	index    uint64
	latest   *topology.Topology
	versions map[string]*topology.Topology
}

func newTopologyHistory(t *testing.T, partitions, replicas int, nodes ...string) *topologyHistory {
	history := &topologyHistory{t: t, latest: &topology.Topology{}, versions: make(map[string]*topology.Topology)}
	history.commit("bootstrapped", fsm.Bootstrap{
		ClusterID: "c", Hash: "xxhash64",
		Config: topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: replicas},
	})
	for _, id := range nodes {
		history.commit("", registerNode(id, "u-"+id, 1))
	}
	return history
}

func registerNode(id, uuid string, incarnation uint64) fsm.RegisterNode {
	return fsm.RegisterNode{Node: topology.Node{ID: id, UUID: uuid, Incarnation: incarnation}}
}

func failNode(id, uuid string, incarnation uint64, reason topology.DownReason) fsm.FailNode {
	return fsm.FailNode{Node: id, UUID: uuid, Incarnation: incarnation, Reason: reason}
}

// commit applies commands as one entry and stores the result under name. It fails the test if a
// command changes nothing.
func (history *topologyHistory) commit(name string, cmds ...fsm.Command) {
	history.t.Helper()
	history.index++
	next, out := fsm.Apply(history.latest, history.index, fsm.Entry{At: int64(history.index) * 1000, Commands: cmds})
	for i, o := range out {
		if !o.Changed() {
			history.t.Fatalf("%s: %T: %s", name, cmds[i], o.Reason)
		}
	}
	if err := fsm.Check(next); err != nil {
		history.t.Fatal(err)
	}
	history.latest = next
	history.versions[name] = next
}

func (history *topologyHistory) ack(p int, node string, s fsm.AckStep) fsm.Ack {
	n, r := history.latest.Node(node), history.latest.Partitions[p].Replica(node)
	return fsm.Ack{
		Partition: p, Node: node, Incarnation: n.Incarnation, Session: r.Session, Step: s, Detail: "disk full",
	}
}

// TestEvents_NodeMembership checks the node events between two topologies, including cases in which
// a node returns with a new UUID or the observer skips versions. See describeEvents for the format of the
// expected events.
func TestEvents_NodeMembership(t *testing.T) {
	t.Parallel()
	history := newTopologyHistory(t, 1, 1, "a", "b")
	history.commit("a and b up", fsm.Place{Partition: 0, Replicas: []string{"a"}})
	history.commit("b down", failNode("b", "u-b", 1, topology.DownSilence))
	history.commit("b wiped", registerNode("b", "u-b2", 1))
	history.commit("b wiped, down", failNode("b", "u-b2", 1, topology.DownStopped))
	history.commit("b back", registerNode("b", "u-b2", 2))
	history.commit("b isolated", failNode("b", "u-b2", 2, topology.DownSilence))
	history.commit("b reached again", registerNode("b", "u-b2", 2))
	history.commit("b restarted", failNode("b", "u-b2", 2, topology.DownRestarted))
	history.commit("b removed", fsm.RemoveNode{Node: "b"})
	history.commit("b replaced", registerNode("b", "u-b3", 1))
	history.commit("c", registerNode("c", "u-c", 1))
	history.commit("c leaving", fsm.SetIntent{Node: "c", Intent: topology.IntentLeave})
	history.commit("c left", fsm.RemoveNode{Node: "c"})
	for _, tc := range []struct {
		before, after string
		want          []string
	}{
		{"a and b up", "b down", []string{"leave b, silence, 0 of 0", "healthy to degraded"}},
		{"b down", "b wiped", []string{"join b", "degraded to healthy"}},
		{"a and b up", "b wiped", []string{"leave b, removed, 0 of 0", "join b"}},
		{
			"a and b up", "b wiped, down",
			[]string{"leave b, removed, 0 of 0", "join b", "leave b, stopped, 0 of 0"}, // b is retired
		},
		{"b down", "b wiped, down", []string{"join b", "leave b, stopped, 0 of 0", "degraded to healthy"}},
		{"bootstrapped", "b down", []string{"join a", "join b", "leave b, silence, 0 of 0"}},
		{"b wiped, down", "b back", []string{"rejoin b after 1s, 0 partitions"}},
		{"b back", "b isolated", []string{"leave b, silence, 0 of 0", "healthy to degraded"}},
		{"b isolated", "b reached again", []string{"rejoin b after 1s, 0 partitions", "degraded to healthy"}},
		{"b back", "b reached again", []string{"rejoin b after 0s, 0 partitions"}},
		{"b wiped, down", "b isolated", []string{"healthy to degraded"}}, // b returned and failed again
		{"b reached again", "b restarted", []string{"leave b, restarted, 0 of 0", "healthy to degraded"}},
		{"b restarted", "b removed", []string{"leave b, removed, 0 of 0", "degraded to healthy"}},
		{"b reached again", "b removed", []string{"leave b, removed, 0 of 0"}},
		{"b removed", "b replaced", []string{"join b"}},
		{"b restarted", "b replaced", []string{"join b", "degraded to healthy"}},
		{"c", "c leaving", nil},
		{"c leaving", "c left", []string{"leave c, removed, 0 of 0"}},
		{"b replaced", "c left", nil}, // c joined and was removed
	} {
		got := describeEvents(hooks.Events(history.versions[tc.before], history.versions[tc.after]))
		if !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%s to %s: %q, want %q", tc.before, tc.after, got, tc.want)
		}
	}
}

// TestEvents_ListNodePartitions checks that NodeLeave and NodeRejoin list the partitions that the node
// held.
func TestEvents_ListNodePartitions(t *testing.T) {
	t.Parallel()
	history := newTopologyHistory(t, 3, 2, "a", "b", "c")
	history.commit("", fsm.Place{Partition: 0, Replicas: []string{"a", "b"}},
		fsm.Place{Partition: 1, Replicas: []string{"b", "a"}},
		fsm.Place{Partition: 2, Replicas: []string{"b", "c"}})
	history.commit("placed", history.ack(0, "b", fsm.AckCopied), history.ack(1, "a", fsm.AckCopied))
	history.commit("a down", failNode("a", "u-a", 1, topology.DownCrash))
	history.commit("", fsm.SetIntent{Node: "a", Intent: topology.IntentDrain})
	history.commit("healed", fsm.MoveStart{
		Partition: 1, Version: history.latest.Partitions[1].Version, From: "a", Reason: topology.ReasonHeal,
	})
	history.commit("a back", registerNode("a", "u-a", 2))
	firstEvent := func(before, after string) public.Event {
		return hooks.Events(history.versions[before], history.versions[after])[0]
	}
	both := []string{"partition-0", "partition-1"}
	leave := firstEvent("placed", "a down")
	if !slices.Equal(leave.Partitions, both) {
		t.Errorf("NodeLeave = %+v, want two partitions", leave)
	}
	rejoin := firstEvent("healed", "a back")
	if !slices.Equal(rejoin.Partitions, []string{"partition-0"}) || rejoin.Duration.Seconds() != 3 {
		t.Errorf("NodeRejoin after healing = %+v, want partition-0 and 3s offline", rejoin)
	}
	merged := firstEvent("placed", "a back")
	if !slices.Equal(merged.Partitions, both) || merged.Duration != 0 || merged.Node.Incarnation != 2 {
		t.Errorf("NodeRejoin after an unobserved outage = %+v, want two partitions and no offline time", merged)
	}
}

// TestEvents_Rebalances checks the rebalance events between two topologies, including rebalances whose
// start or completion was not observed.
func TestEvents_Rebalances(t *testing.T) {
	t.Parallel()
	// rebalance returns a topology whose latest rebalance is in the given state.
	rebalance := func(session uint64, trigger topology.MoveReason, moves int, done bool) *topology.Topology {
		t := &topology.Topology{
			ClusterID: "c", Rebalance: &topology.Rebalance{
				Session: session, Trigger: trigger, Moves: moves, Copies: moves, Aborted: 1, Began: 1000, Done: done,
			},
		}
		if done {
			t.Rebalance.Ended = 1500
		}
		return t
	}
	none := &topology.Topology{ClusterID: "c"}
	heal, drain := topology.ReasonHeal, topology.ReasonDrain
	for i, tc := range []struct {
		before, after *topology.Topology
		want          []string
	}{
		{none, none, nil},
		{none, rebalance(5, heal, 1, false), []string{"start heal"}},
		{rebalance(5, heal, 1, false), rebalance(5, heal, 2, false), nil},
		{
			rebalance(5, heal, 2, false), rebalance(5, heal, 2, true),
			[]string{"complete heal, 2 moves, 2 copies, 1 aborted, 500ms"},
		},
		{
			none, rebalance(5, heal, 2, true),
			[]string{"start heal", "complete heal, 2 moves, 2 copies, 1 aborted, 500ms"},
		},
		{rebalance(5, heal, 2, true), rebalance(5, heal, 2, true), nil},
		{rebalance(5, heal, 2, true), rebalance(9, drain, 1, false), []string{"start drain"}},
		{
			rebalance(5, heal, 2, false), rebalance(9, drain, 1, false),
			[]string{"complete heal, 2 moves, 2 copies, 1 aborted, 0s", "start drain"},
		},
		{
			rebalance(5, heal, 2, false), rebalance(9, drain, 3, true), []string{
				"complete heal, 2 moves, 2 copies, 1 aborted, 0s", "start drain",
				"complete drain, 3 moves, 3 copies, 1 aborted, 500ms",
			},
		},
		{
			rebalance(5, heal, 2, true), rebalance(9, drain, 3, true),
			[]string{"start drain", "complete drain, 3 moves, 3 copies, 1 aborted, 500ms"},
		},
	} {
		if got := describeEvents(hooks.Events(tc.before, tc.after)); !reflect.DeepEqual(got, tc.want) {
			t.Errorf("%d: %q, want %q", i, got, tc.want)
		}
	}
}

func TestHealthOf_SummarizesTopology(t *testing.T) {
	t.Parallel()
	history := newTopologyHistory(t, 2, 2, "a", "b", "c")
	history.commit("unplaced", fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
	history.commit("copying", fsm.Place{Partition: 1, Replicas: []string{"b", "a"}})
	history.commit("", history.ack(0, "b", fsm.AckCopied))
	history.commit("in sync", history.ack(1, "a", fsm.AckCopied))
	history.commit("paused", fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	history.commit("moving", fsm.MoveStart{
		Partition: 0, Version: history.latest.Partitions[0].Version, From: "b", To: "c", Reason: topology.ReasonManual,
	})
	history.commit("in error", history.ack(0, "c", fsm.AckFailed))
	history.commit("one down", failNode("c", "u-c", 1, topology.DownCrash))
	history.commit("two down", failNode("b", "u-b", 1, topology.DownCrash))
	history.commit("offline", failNode("a", "u-a", 1, topology.DownCrash))
	history.commit("one back", registerNode("b", "u-b", 2))
	for name, want := range map[string]string{
		"bootstrapped": "degraded map[unplaced:2], 0 down, 0 in error, paused false",
		"unplaced":     "degraded map[degraded:1 unplaced:1], 0 down, 0 in error, paused false",
		"copying":      "degraded map[degraded:2], 0 down, 0 in error, paused false",
		"in sync":      "healthy map[healthy:2], 0 down, 0 in error, paused false",
		"paused":       "healthy map[healthy:2], 0 down, 0 in error, paused true",
		"moving":       "healthy map[healthy:1 moving:1], 0 down, 0 in error, paused true",
		"in error":     "degraded map[healthy:2], 0 down, 1 in error, paused true",
		"one down":     "degraded map[healthy:2], 1 down, 1 in error, paused true",
		"two down":     "degraded map[degraded:2], 2 down, 1 in error, paused true",
		"offline":      "critical map[offline:2], 3 down, 1 in error, paused true",
		"one back":     "critical map[offline:2], 2 down, 1 in error, paused true",
	} {
		h := health.Of(history.versions[name], health.Observations{})
		if got := fmt.Sprintf("%s %v, %d down, %d in error, paused %t",
			h.Status, h.Partitions, len(h.Find(public.ProblemNodeDown)), len(h.Find(public.ProblemCopyFailed)),
			h.Has(public.ProblemPaused)); got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}

// TestEvents_HealthChangeOnlyOnNewStatus checks that HealthChange is reported only when the status
// changes, and that it contains the new status.
func TestEvents_HealthChangeOnlyOnNewStatus(t *testing.T) {
	t.Parallel()
	history := newTopologyHistory(t, 1, 1, "a", "b")
	history.commit("healthy", fsm.Place{Partition: 0, Replicas: []string{"a"}})
	history.commit("paused", fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}})
	history.commit("offline", failNode("a", "u-a", 1, topology.DownCrash))
	if e := hooks.Events(history.versions["healthy"], history.versions["paused"]); describeEvents(e) != nil {
		t.Errorf("events for a pause = %v, want no change of health", e)
	}
	events := hooks.Events(history.versions["healthy"], history.versions["offline"])
	if e := events[len(events)-1]; e.Kind != public.EventHealthChange || e.Health != public.Critical {
		t.Errorf("events = %+v, want a change from healthy to critical last", events)
	}
}

// TestEvents_ReconstructMembership checks that an application can track the active nodes and the
// health status from events alone, whichever topology versions are skipped.
func TestEvents_ReconstructMembership(t *testing.T) {
	t.Parallel()
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 5))
		history := newTopologyHistory(t, 2, 2, "a", "b")
		reported, active := history.latest, map[string]uint64{"a": 1, "b": 1}
		status := health.Of(reported, health.Observations{}).Status
		for range 60 {
			id := string(rune('a' + rng.IntN(4)))
			n := history.latest.Node(id)
			if n == nil {
				n = &topology.Node{ID: id, UUID: "u-" + id}
			}
			var cmd fsm.Command
			switch rng.IntN(6) {
			case 0, 1:
				cmd = registerNode(id, n.UUID, n.Incarnation+1)
			case 2:
				cmd = registerNode(id, fmt.Sprintf("u-%s%d", id, history.index), 1)
			case 3:
				cmd = failNode(id, n.UUID, n.Incarnation, topology.DownCrash)
			case 4:
				cmd = fsm.RemoveNode{Node: id, Force: true}
			case 5:
				cmd = fsm.Place{Partition: rng.IntN(2), Replicas: []string{id}}
			}
			history.index++
			history.latest, _ = fsm.Apply(history.latest, history.index, fsm.Entry{Commands: []fsm.Command{cmd}})
			if rng.IntN(3) != 0 {
				continue
			}
			for _, e := range hooks.Events(reported, history.latest) {
				switch e.Kind {
				case public.EventNodeJoin:
					if _, isActive := active[e.Node.ID]; isActive {
						t.Errorf("seed %d: NodeJoin for %s, which is already active", seed, e.Node.ID)
					}
					active[e.Node.ID] = e.Node.Incarnation
				case public.EventNodeRejoin:
					active[e.Node.ID] = e.Node.Incarnation
				case public.EventNodeLeave:
					if _, isActive := active[e.Node.ID]; !isActive && e.Reason != "removed" {
						t.Errorf("seed %d: NodeLeave for %s with reason %s, but it is not active",
							seed, e.Node.ID, e.Reason)
					}
					delete(active, e.Node.ID)
				case public.EventHealthChange:
					if e.Health == status || !strings.Contains(e.Action, "from "+string(status)) {
						t.Errorf("seed %d: got %q, want a change from %s", seed, e, status)
					}
					status = e.Health
				}
			}
			reported = history.latest
			want := make(map[string]uint64)
			for _, n := range reported.Nodes {
				if n.State == topology.NodeActive {
					want[n.ID] = n.Incarnation
				}
			}
			if !maps.Equal(active, want) || status != health.Of(reported, health.Observations{}).Status {
				t.Fatalf("seed %d, version %d: events add up to %v, %s; want %v, %s",
					seed, reported.Version, active, status, want, health.Of(reported, health.Observations{}).Status)
			}
		}
	}
}
