package http

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	control "github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

func reportDamage(node string, damaged bool) fsm.Command {
	return fsm.ReportDamage{Node: node, Incarnation: 1, Damaged: map[int]bool{0: damaged}}
}

func wantInResponse(t *testing.T, f *fakeNode, path string, parts ...string) {
	t.Helper()
	body := get(newTestHandler(f), path).Body.String()
	for _, part := range parts {
		if !strings.Contains(body, part) {
			t.Errorf("%s: got %.2000s, want %s", path, body, part)
		}
	}
}

func TestDamage_ShowsUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(ackCopied)
	wantHealth := func(want topology.HealthStatus) {
		t.Helper()
		if got := health.Of(f.Topology(), health.Observations{}); got.Status != want {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
	f.commit(reportDamage("node-1", true))
	wantHealth(topology.Degraded)
	wantInResponse(t, f, "/health/detailed", "node-1 has damaged data in partition-0", "keep it running")
	wantInResponse(t, f, "/partitions", `{"node":"node-1","state":"in_sync","damaged":true}`)
	if f.Topology().SafeToStop("node-2").Safe || f.Topology().SafeToRestart("node-2", control.AbsencePlannedStop).Safe {
		t.Error("the node with the only intact replica may stop")
	}

	f.commit(reportDamage("node-2", true))
	wantHealth(topology.Critical)
	wantInResponse(t, f, "/status", "no in-sync replica of partition-0 is intact")
	wantInResponse(t, f, "/metrics", `problems{kind="damaged",name="",severity="degraded"} 2`,
		`problems{kind="no_intact_replica",name="",severity="critical"} 1`)

	f.commit(reportDamage("node-2", false), reportDamage("node-1", false))
	wantHealth(topology.Healthy)
	wantInResponse(t, f, "/timeline", "partition-0 had damaged data on node-1", "partition-0 had no intact replica",
		"partition-0 finished a repair on node-2")
}

func TestDamage_RepairBetweenTwoVersionsStillShows(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(reportDamage("node-1", true), reportDamage("node-1", false))
	wantInResponse(t, f, "/timeline", "had damaged data on node-1", "finished a repair on node-1")
	wantInResponse(t, f, "/metrics",
		`clusterkit_damage_found_total{node="node-1"} 1`, `clusterkit_damage_repaired_total{node="node-1"} 1`)
}

func TestFallingBehind_ShowsWithTheNextStep(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(fsm.MarkFallingBehind{
		Partition: ackCopied.Partition, Epoch: 1, Node: ackCopied.Node, Session: ackCopied.Session, FallingBehind: true,
	})
	wantInResponse(t, f, "/health/detailed", "node-1 is falling behind", "reduce the writes")
	wantInResponse(t, f, "/metrics", `clusterkit_problems{kind="falling_behind",name="",severity="degraded"} 1`)
	wantInResponse(t, f, "/timeline", "partition-1 fell behind while copying")
}

func TestRebuild_ShowsWhileCopying(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(ackCopied)
	uuid := f.Topology().Node("node-2").UUID
	f.commit(fsm.FailNode{Node: "node-2", UUID: uuid, Incarnation: 1})
	f.commit(fsm.RebuildTables{Node: "node-2", UUID: uuid, Incarnation: 2, Responders: map[string]uint64{"node-1": 1}})
	wantInResponse(t, f, "/health/detailed", "node-2 could not open its damaged table store")
	wantInResponse(t, f, "/metrics", `clusterkit_problems{kind="rebuilding",name="",severity="degraded"} 2`)
	wantInResponse(t, f, "/timeline", "began a rebuild", "had damaged data on node-2")
}
