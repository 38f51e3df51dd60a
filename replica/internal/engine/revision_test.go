package engine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

func TestFirstRevision_ExceedsTheEpochsThatARecoveryHasLost(t *testing.T) {
	t.Parallel()
	const missed = 10_000
	survivor := uint64(5)
	for range 100 {
		recovered := survivor + fsm.RecoveryGap + 1
		if got, lost := firstRevision(recovered), firstRevision(survivor+missed); got <= lost {
			t.Fatalf("epoch %d starts at revision %d, but the lost majority had reached %d", recovered, got, lost)
		}
		survivor = recovered
	}
}
