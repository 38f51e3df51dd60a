package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// TestLossyNetworks restarts nodes while the network drops about a third of all packets. Connections
// time out and are redialed constantly. The cluster must not mistake a broken connection for a crashed
// process.
func TestLossyNetworks(t *testing.T) {
	first, count := *first, max(1, seedCount()/50)
	if *seed != 0 {
		first, count = *seed, 1
	}
	for s := first; s < first+count; s++ {
		t.Run(fmt.Sprintf("seed=%d", s), func(t *testing.T) {
			t.Parallel()
			dir := ramDir(t)
			bubble.Test(t, func(t *testing.T) {
				w := New(dir, s, 12, 3, newLogger())
				w.minLease = leaseOf(s)
				runHistory(t, w, s, func() error { return runLossyRestarts(w, rand.New(rand.NewPCG(s, 9))) })
			})
		})
	}
}

// runLossyRestarts restarts random nodes, one at a time, under packet loss.
func runLossyRestarts(w *World, rng *rand.Rand) error {
	const nodes = 5
	if err := startCluster(w, rng, nodes); err != nil {
		return err
	}
	w.SetPacketLoss(0.35)
	for range 4 {
		time.Sleep(time.Duration(1000+rng.IntN(6000)) * time.Millisecond)
		if err := w.restart(1 + rng.IntN(nodes)); err != nil {
			return err
		}
	}
	time.Sleep(10 * time.Second)
	w.Heal()
	w.WaitCrashed()
	if err := w.Await(10*time.Minute, "settled after the loss", w.Settled); err != nil {
		return err
	}
	return w.Verify()
}
