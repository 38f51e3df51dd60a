package fsm

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestOfflinePartitions_ReportAwaitedNodes(t *testing.T) {
	t.Parallel()
	s := &script{t: t, topo: &topology.Topology{}}
	for _, line := range []string{
		"bootstrap partitions=3", "register a b c", "place 0 a b", "place 1 a b", "place 2 c", "ack 0 b copied",
	} {
		s.run(line)
	}
	if offline := s.topo.OfflinePartitions(); len(offline) != 0 {
		t.Fatalf("all nodes active: got %v, want no offline partitions", offline)
	}
	s.run("fail-together a c")
	offline := health.Offline(s.topo)
	if len(offline) != 2 {
		t.Fatalf("got %v, want 2 groups", offline)
	}
	const advice = "start it with its data, or scale up again; " +
		"if the program keeps no data, set Options.Storage to StorageNone"
	for i, want := range []string{
		"partition-1 waits for a: " + advice + "; only if it cannot return, and to accept data loss, promote b",
		"partition-2 waits for c: " + advice + "; only if it cannot return, and to accept data loss, remove it",
	} {
		if got := offline[i].String(); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want prefix %s", got, want)
		}
	}
	// After c loses its disk, the partition stops waiting for c, and an operator can promote a node.
	s.run("register c uuid=new")
	if offline, _ := s.topo.OfflineStatus(s.topo.Partitions[2]); len(offline.AwaitedNodes) != 0 ||
		!strings.Contains(health.Offline(s.topo)[1].Message, "every in-sync replica is lost") {
		t.Errorf("got %v, want a report that every in-sync replica is lost", offline)
	}
	s.run("promote 2 c")
	s.run("promote 1 b")
	if offline := s.topo.OfflinePartitions(); len(offline) != 0 {
		t.Errorf("after promotion: got %v, want no offline partitions", offline)
	}
}

func TestOffline_AdvisesNoLossWhileAnElectionWillEnd(t *testing.T) {
	t.Parallel()
	s := &script{t: t, topo: &topology.Topology{}}
	for _, line := range []string{
		"bootstrap partitions=2", "register a b c positions tables",
		"place 0 a b", "ack 0 b copied", "place 1 b c", "ack 1 c copied",
	} {
		s.run(line)
	}
	s.index += RecoveryGap
	s.topo = Recover(s.topo, s.index, 1, []string{"u-a"})
	check := func(when string) {
		offline := health.Offline(s.topo)
		if len(offline) != 2 || strings.Contains(offline[0].Advice, "loss") ||
			!strings.Contains(offline[1].Advice, "loss") {
			t.Errorf("%s: got %v, want advice to accept a loss only for partition-1", when, offline)
		}
	}
	check("before the survivor registers")
	s.run("register a inc=2 positions tables")
	check("before it reports")
	s.run("position a 5")
	check("while the leader waits for late replicas")
}
