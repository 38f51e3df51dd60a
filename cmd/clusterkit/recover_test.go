package main

import (
	"os"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestInspectAndRecover_RejectEmptyDirectory(t *testing.T) {
	t.Parallel()
	empty := t.TempDir()
	for _, args := range [][]string{{"inspect"}, {"recover"}, {"recover", "--yes"}} {
		code, out, stderr := runCLI(t.Context(), append(args, "--data-dir", empty)...)
		if code != exitFailed || out != "" {
			t.Errorf("%v: got exit %d, %s; want exit %d and no output", args, code, out, exitFailed)
		}
		wantContains(t, "the error", stderr, "not a DataDir", empty)
	}
	if entries, err := os.ReadDir(empty); err != nil || len(entries) != 0 {
		t.Errorf("directory contains %v, %v; want it to stay empty", entries, err)
	}
}

func TestPrintOffline_GroupsByInSyncNodes(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{}
	for i := range 12 {
		p := &topology.Partition{
			ID: topology.PartitionID(i), Index: i, Epoch: 1, Replicas: []topology.Replica{
				{Node: "a", State: topology.ReplicaInSync}, {Node: "z", State: topology.ReplicaLearner},
			},
		}
		if i == 11 {
			p.Replicas = nil
		}
		topo.Partitions = append(topo.Partitions, p)
	}
	var out strings.Builder
	printOffline(&out, topo, topo.Partitions)
	wantContains(t, "the list", out.String(), "12 of 12 partitions", "in-sync only on a: partition-0",
		"partition-7 and 3 more\n", "no in-sync replica: partition-11\n")
}

func TestPrintMinInSync_ExplainsHowToLowerIt(t *testing.T) {
	t.Parallel()
	node := &topology.Node{HasTables: true}
	topo := &topology.Topology{Config: topology.Config{ReplicationFactor: 3}, Nodes: []*topology.Node{node, node, node}}
	topo.Partitions = []*topology.Partition{{ReachedThreeReplicas: true}}
	var out strings.Builder
	printMinInSync(&out, topo)
	wantContains(t, "the advice", out.String(), "fewer than 2 in-sync", "settings --min-in-sync-replicas=1")
}
