package hooks

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestNewTransition_EveryMoveStage checks the Transition that each node receives while a partition's
// primary moves to another node.
func TestNewTransition_EveryMoveStage(t *testing.T) {
	t.Parallel()
	topo := new(topology.Topology)
	index := uint64(0)
	commit := func(cmds ...fsm.Command) {
		t.Helper()
		index++
		next, out := fsm.Apply(topo, index, fsm.Entry{Commands: cmds})
		for i, o := range out {
			if !o.Changed() {
				t.Fatalf("%T: %s", cmds[i], o.Reason)
			}
		}
		topo = next
	}
	node := func(id string) fsm.RegisterNode {
		return fsm.RegisterNode{Node: topology.Node{ID: id, UUID: "u-" + id, Incarnation: 1}}
	}
	ack := func(id string, s fsm.AckStep, session uint64) fsm.Ack {
		return fsm.Ack{Partition: 0, Node: id, Incarnation: 1, Session: session, Step: s, Detail: "disk full"}
	}
	session := func(id string) uint64 { return topo.Partitions[0].Replica(id).Session }
	check := func(stage, self, want string) {
		t.Helper()
		p := topo.Partitions[0]
		tr := newTransition(topo, self, p, topology.RoleNone, topo.Assignment(topo.Node(self), p))
		primary := "no primary"
		if tr.Primary != nil {
			primary = tr.Primary.ID
		}
		got := fmt.Sprintf("%s of %s, sources %s, targets %s",
			tr.After, primary, formatIDs(tr.Sources), formatIDs(tr.Targets))
		if tr.Reason != "" {
			got += fmt.Sprintf(", %s of a %s", tr.Stage, tr.Reason)
		}
		if got != want {
			t.Errorf("%s, node %s:\n got %s\nwant %s", stage, self, got, want)
		}
		if tr.Epoch != p.Epoch || tr.Version != topo.Version || tr.PartitionID != p.ID {
			t.Errorf("%s: got %+v, want epoch %d, version %d and ID %s", stage, tr, p.Epoch, topo.Version, p.ID)
		}
	}

	commit(fsm.Bootstrap{
		ClusterID: "c", Hash: "xxhash64",
		Config: topology.Config{ClusterName: "c", PartitionCount: 1, ReplicationFactor: 2},
	},
		node("a"), node("b"), node("c"), fsm.Place{Partition: 0, Replicas: []string{"a", "b"}})
	check("the first copy", "a", "primary of a, sources [], targets [b]")
	check("the first copy", "b", "learner of a, sources [a], targets []")
	check("the first copy", "c", "none of a, sources [a], targets []")
	commit(ack("b", fsm.AckCopied, session("b")))
	check("steady state", "a", "primary of a, sources [b], targets [b]")
	commit(fsm.MoveStart{
		Partition: 0, Version: topo.Partitions[0].Version, From: "a", To: "c", Reason: topology.ReasonDrain,
	})
	check("prepare", "a", "primary of a, sources [b], targets [b c], prepare of a drain")
	check("prepare", "c", "learner of a, sources [a b], targets [], prepare of a drain")
	commit(ack("c", fsm.AckCopied, session("c")))
	check("revoke", "a", "revoked of a, sources [b c], targets [], revoke of a drain")
	check("revoke", "b", "replica of a, sources [a c], targets [], revoke of a drain")
	commit(ack("a", fsm.AckRevoked, topo.Partitions[0].Move.Session))
	check("settle", "a", "leaving of c, sources [c b], targets [], settle of a drain")
	check("settle", "c", "primary of c, sources [b], targets [b], settle of a drain")
	commit(fsm.MoveSettle{Partition: 0, Session: topo.Partitions[0].Move.Session})
	check("move complete", "a", "none of c, sources [c b], targets []")
	commit(fsm.MoveStart{Partition: 0, Version: topo.Partitions[0].Version, To: "a", Reason: topology.ReasonHeal})
	commit(ack("a", fsm.AckFailed, session("a")))
	check("copy abandoned", "a", "out of c, sources [c b], targets []")
	check("copy abandoned", "c", "primary of c, sources [b], targets [b]")
	commit(fsm.FailNode{Node: "b", UUID: "u-b", Incarnation: 1, Reason: topology.DownCrash})
	check("a replica is down", "c", "primary of c, sources [], targets []")
	commit(fsm.FailNode{Node: "c", UUID: "u-c", Incarnation: 1, Reason: topology.DownCrash})
	check("offline", "a", "out of no primary, sources [], targets []")
}

func formatIDs(nodes []public.Node) string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.ID)
	}
	return "[" + strings.Join(out, " ") + "]"
}

func TestTransition_CloneSharesNoMemory(t *testing.T) {
	t.Parallel()
	node := public.Node{ID: "a", Services: map[string]string{"kv": "a:1"}}
	tr := Transition{Primary: &node, Sources: []public.Node{node}, Targets: []public.Node{node}}
	clone := tr.clone()
	for _, n := range []*public.Node{clone.Primary, &clone.Sources[0], &clone.Targets[0]} {
		n.ID = "modified"
		n.Services["kv"] = "modified"
	}
	if node.ID != "a" || node.Services["kv"] != "a:1" || tr.Sources[0].ID != "a" || tr.Targets[0].ID != "a" {
		t.Errorf("modifying the clone changed the original: %+v", tr)
	}
}
