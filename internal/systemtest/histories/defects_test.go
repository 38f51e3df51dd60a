package histories

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestInvariants_DetectDefects shows that the checks can fail. Each case breaks an assumption of the cluster or of
// the store, or falsifies a record. Its name is the violation that must follow.
func TestInvariants_DetectDefects(t *testing.T) {
	for want, inject := range map[string]func(*world){
		"are both primary": func(w *world) {
			// On this clock, a lease lasts a hundred times as long as the leader assumes.
			w.option = func(_ int, o *clusterkit.Options) { o.Clock = driftingClock{o.Clock, 10} }
			w.start(3)
			w.awaitSettled(time.Minute)
			w.await(time.Minute, "served", w.allServed)
			w.isolate(3)
			w.await(time.Minute, "failed over", func(*topology.Topology) bool {
				return w.allServed(w.topology(0)) &&
					failedOver(3)(w.topology(0))
			})
			w.checkOwners()
		},
		"has two primaries": func(w *world) {
			w.mu.Lock()
			w.owners[partitionEpoch{0, w.topology(0).Partitions[0].Epoch}] = owner{node: "impostor"}
			w.mu.Unlock()
			w.must(w.cluster.Node(0).Admin().Cordon(w.t.Context(), nodeID(2))) // Any new topology will do.
		},
		"is reported as crashed": func(w *world) {
			w.cluster.Kill(2) // The world still takes the process for a running one.
			w.await(time.Second, "failed over", failedOver(2))
		},
		"was acknowledged": func(w *world) {
			w.writeRandomKey(w.t.Context(), rand.New(rand.NewPCG(1, 1)))
			w.kill(0, 1, 2)
			clear(w.disks)
			w.start(0, 1, 2)
			w.verify()
		},
		"applied by the hook": func(w *world) {
			w.writeRandomKey(w.t.Context(), rand.New(rand.NewPCG(1, 1)))
			w.verify()
			s := w.cluster.App(0)
			s.mu.Lock()
			clear(s.applied)
			s.mu.Unlock()
			w.recordViolation(w.checkHookAssignments())
		},
	} {
		t.Run(want, func(t *testing.T) {
			run(t, settings{}, func(w *world) {
				w.form(3)
				inject(w)
				synctest.Wait() // The checkers have seen the latest topologies.
				w.kill(w.cluster.Running()...)
				w.background.Wait()
				if err := w.takeViolations(); err == nil || !strings.Contains(err.Error(), want) {
					w.t.Errorf("got the violations %v, want %q", err, want)
				}
			})
		})
	}
}
