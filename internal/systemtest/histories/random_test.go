package histories

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

var (
	onlySeed  = flag.Uint64("seed", 0, "run only this seed, and print its events and the logs of the nodes")
	firstSeed = flag.Uint64("first", 1, "the first of the seeds to run")
	seedCount = flag.Uint64("seeds", 8, "how many seeds to run")
)

// forSeeds runs a subtest for each of count seeds, or for the one that the flag -seed names.
func forSeeds(t *testing.T, count uint64, test func(t *testing.T, seed uint64)) {
	first := *firstSeed
	if *onlySeed != 0 {
		first, count = *onlySeed, 1
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { test(t, seed) })
	}
}

// leaseOf returns the Failover.MinLease of a history. Only every eighth has the shortest lease, because twenty times
// as many renewals make it slow.
func leaseOf(seed uint64) time.Duration {
	if seed%8 == 2 {
		return lease.MinDuration
	}
	return lease.DefaultDuration
}

// TestHistories_RandomFaults injects random faults and then removes them. The cluster must become fully replicated
// and balanced, and must never violate an invariant.
func TestHistories_RandomFaults(t *testing.T) {
	forSeeds(t, *seedCount, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 7))
		s := settings{
			partitions: 4 + rng.IntN(12), replicas: 1 + rng.IntN(3),
			flakyHooks: rng.IntN(2) == 0, minLease: leaseOf(seed),
			option: func(_ int, o *clusterkit.Options) {
				o.Clock = driftingClock{o.Clock, 990 + rng.IntN(21)} // up to 1% of drift either way
			},
		}
		run(t, s, func(w *world) {
			nodes := 3 + rng.IntN(3)
			w.form(nodes)
			w.startClients(rng, 3)
			for range 6 + rng.IntN(6) {
				w.injectRandomFault(rng)
				time.Sleep(time.Duration(rng.IntN(8000)) * time.Millisecond)
			}
			w.endFaults()
			w.verify()
			for i := range nodes {
				w.stop(i)
			}
		})
	})
}

// injectRandomFault starts or ends one fault. A majority of the nodes runs afterwards.
func (w *world) injectRandomFault(rng *rand.Rand) {
	nodes, running := w.cluster.Len(), w.cluster.Running()
	i := rng.IntN(nodes)
	isRunning := slices.Contains(running, i)
	canStop := isRunning && len(running)-1 > nodes/2
	switch fault := rng.IntN(11); {
	case fault <= 1 && canStop:
		w.kill(i)
	case fault == 2 && canStop:
		w.stop(i)
	case fault == 3 && !isRunning:
		w.start(i)
	case fault == 4:
		w.isolate(i)
	case fault == 5:
		to, loss := rng.IntN(nodes), rng.Float64()/4
		w.tracef("cut %s to %s, and drop %.3f of the packets", nodeID(i), nodeID(to), loss)
		w.cluster.Cut(i, to)
		w.network.SetLoss(loss)
	case fault == 6:
		w.heal()
	case fault == 7 && isRunning:
		w.runRandomOperation(i, rng)
	case fault == 8 && canStop:
		w.wipeIfSafe(i)
	case fault == 9 && canStop:
		w.restart(i)
	case fault == 10:
		w.powerFailure(rng)
	}
}

// powerFailure kills all nodes, and restarts at least a majority.
func (w *world) powerFailure(rng *rand.Rand) {
	w.kill(w.cluster.Running()...)
	nodes := w.cluster.Len()
	for k, i := range rng.Perm(nodes) {
		if staysDown := k < (nodes-1)/2 && rng.IntN(2) == 0; !staysDown {
			w.start(i)
		}
	}
}

// endFaults undoes all faults and operations, and waits until the cluster has settled.
func (w *world) endFaults() {
	w.heal()
	for i := range w.cluster.Len() {
		if !slices.Contains(w.cluster.Running(), i) {
			w.start(i)
		}
	}
	w.must(w.undoOperations())
	if w.unknownOutcome && !w.reaches(time.Minute, w.settled) {
		// An operation with an unknown outcome may have committed after it was undone, because the
		// network delivered it late. Undo it again, as an operator would.
		w.must(w.undoOperations())
	}
	w.awaitSettled(10 * time.Minute)
}

// TestHistories_LossyNetwork restarts nodes while the network drops about a third of all packets. Connections
// time out and are redialed constantly. The cluster must not mistake a broken connection for a crashed process.
func TestHistories_LossyNetwork(t *testing.T) {
	forSeeds(t, max(1, *seedCount/50), func(t *testing.T, seed uint64) {
		run(t, settings{minLease: leaseOf(seed)}, func(w *world) {
			const nodes = 5
			rng := rand.New(rand.NewPCG(seed, 9))
			w.form(nodes)
			w.startClients(rng, 3)
			w.network.SetLoss(0.35)
			for range 4 {
				time.Sleep(time.Duration(1000+rng.IntN(6000)) * time.Millisecond)
				w.restart(rng.IntN(nodes))
			}
			time.Sleep(10 * time.Second)
			w.heal()
			w.awaitSettled(10 * time.Minute)
			w.verify()
		})
	})
}
