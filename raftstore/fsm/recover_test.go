package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Recovery from any state must satisfy all invariants, raise every epoch, and preserve the in-sync sets.
func TestRecover_PreservesInvariantsAndRaisesEpochs(t *testing.T) {
	t.Parallel()
	for seed := range uint64(300) {
		h := newHistory(rand.New(rand.NewPCG(seed, 3)).IntN)
		if err := h.run(20); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		before := h.topo
		after := Recover(before, before.Version+RecoveryGap, 1, nil)
		if err := Check(after); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, formatTopology(after))
		}
		if err := topologytest.CheckStep(before, after); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for i, p := range before.Partitions {
			recovered := after.Partitions[i]
			wrongEpoch := p.Epoch > 0 && recovered.Epoch != p.Epoch+RecoveryGap
			if wrongEpoch || recovered.Primary != "" || recovered.InSync() != p.InSync() {
				t.Fatalf("seed %d: %s:\n%s\nbecame\n%s", seed, p.ID, formatTopology(before), formatTopology(after))
			}
		}
	}
}

// A write needs two replicas, but the operator has said that only one is left.
func TestRecover_ElectsTheOnlySurvivor(t *testing.T) {
	t.Parallel()
	for _, survivors := range [][]string{{"u-a"}, {"u-a", "u-b"}} {
		s := &script{t: t, topo: &topology.Topology{}}
		for _, line := range []string{
			"bootstrap", "register a b c positions tables", "place 0 a b c", "ack 0 b copied", "ack 0 c copied",
		} {
			s.run(line)
		}
		s.index += RecoveryGap
		s.topo = Recover(s.topo, s.index, 1, survivors)

		s.run("register a inc=2 positions tables")
		s.run("position a 5")
		s.run("promote 0")

		if elected := s.topo.Partitions[0].Primary == "a"; elected != (len(survivors) == 1) {
			t.Errorf("with the survivors %v:\n%s", survivors, formatTopology(s.topo))
		}
	}
}

// The lost majority may have committed anything, so no survivor can prove that it has every write.
func TestRecover_RecordsAPossibleLossWhenAPartitionResumes(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"positions tables", ""} {
		s := &script{t: t, topo: &topology.Topology{}}
		for _, line := range []string{"bootstrap", "register a b " + program, "place 0 a b", "ack 0 b copied"} {
			s.run(line)
		}
		s.index += RecoveryGap
		s.topo = Recover(s.topo, s.index, 1, []string{"u-a"})
		if losses := s.topo.Partitions[0].Losses; losses != 0 {
			t.Fatalf("%d losses are recorded before a node runs that could call OnEvent", losses)
		}

		for incarnation := 2; incarnation <= 3; incarnation++ { // The second election records nothing.
			s.run(fmt.Sprintf("register a inc=%d %s", incarnation, program))
			s.run("position a 5")
			s.run("promote 0")
			if p := s.topo.Partitions[0]; p.Primary != "a" || p.Losses != 1 {
				t.Errorf("with the program %q, want a as the primary and 1 loss:\n%s", program, formatTopology(s.topo))
			}
			s.run("fail a")
		}
	}
}
