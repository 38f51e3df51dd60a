package fsm

import (
	"math/rand/v2"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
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
		after := Recover(before, before.Version+RecoveryGap, 1)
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
