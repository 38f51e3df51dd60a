package sim

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/lease"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var (
	seed  = flag.Uint64("seed", 0, "run only this seed, and print its event trace and the logs of the nodes")
	first = flag.Uint64("first", 1, "the first of the seeds to run")
	seeds = flag.Int("seeds", 200, "how many seeds to run")
)

// ramDir returns a temporary directory for the nodes' data. It prefers a RAM-backed file system,
// because fsync takes real time.
func ramDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "clusterkit-sim-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func newLogger() *slog.Logger {
	if *seed == 0 {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelInfo}))
}

// TestSimulation injects random faults and then removes them. The cluster must become fully replicated
// and balanced, and must never violate an invariant.
func TestSimulation(t *testing.T) {
	first, count := *first, seedCount()
	if *seed != 0 {
		first, count = *seed, 1
	}
	for s := first; s < first+count; s++ {
		t.Run(fmt.Sprintf("seed=%d", s), func(t *testing.T) {
			t.Parallel()
			dir := ramDir(t)
			bubble.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(s, 7))
				w := New(dir, s, 4+rng.IntN(12), 1+rng.IntN(3), newLogger())
				w.clockRate = func(int) int { return 990 + rng.IntN(21) } // up to 1% of drift either way
				w.flakyHooks = rng.IntN(2) == 0
				w.minLease = leaseOf(s)
				runHistory(t, w, s, func() error { return runRandomFaults(w, rng) })
			})
		})
	}
}

// leaseOf returns the Failover.MinLease of a history. Only every eighth has the shortest lease, because twenty times
// as many renewals make it slow.
func leaseOf(historySeed uint64) time.Duration {
	if historySeed%8 == 2 {
		return lease.MinDuration
	}
	return lease.DefaultDuration
}

// reporter is the part of testing.T that runHistory uses.
type reporter interface {
	Errorf(format string, args ...any)
	Logf(format string, args ...any)
}

// runHistory runs a seeded history and closes its world. If the history fails or violates an
// invariant, runHistory reports the seed and the event trace.
func runHistory(t reporter, w *World, historySeed uint64, run func() error) {
	w.trace = new(eventTrace)
	err := run()
	err = errors.Join(err, w.Close())
	switch {
	case err != nil:
		t.Errorf("seed %d failed: %v\nevent trace (virtual seconds):\n%srerun it with: make sim SEED=%d",
			historySeed, err, w.trace, historySeed)
	case *seed != 0:
		t.Logf("seed %d passed\nevent trace (virtual seconds):\n%s", historySeed, w.trace)
	}
}

// seedCount returns how many seeds to run. It limits the count under -short and under the race
// detector. `make sim` runs them all.
func seedCount() uint64 {
	limit := *seeds
	switch {
	case testing.Short():
		limit = 8
	case bubble.RaceEnabled:
		limit = 20
	}
	return uint64(min(*seeds, limit))
}

// startCluster starts the nodes, waits for the cluster to settle and then starts the clients.
func startCluster(w *World, rng *rand.Rand, nodes int) error {
	for i := 1; i <= nodes; i++ {
		if err := w.Start(i); err != nil {
			return err
		}
	}
	if err := w.Await(time.Minute, "settled after forming", w.Settled); err != nil {
		return err
	}
	w.StartClients(rng, 3)
	return nil
}

// runRandomFaults runs one random schedule of faults, removes the faults and verifies the cluster.
func runRandomFaults(w *World, rng *rand.Rand) error {
	nodes := 3 + rng.IntN(3)
	if err := startCluster(w, rng, nodes); err != nil {
		return err
	}
	down := make(map[int]bool)
	for range 6 + rng.IntN(6) {
		i := 1 + rng.IntN(nodes)
		canStop := !down[i] && len(down) < (nodes-1)/2 // a majority keeps running
		var err error
		switch rng.IntN(11) {
		case 0, 1:
			if canStop {
				down[i] = true
				err = w.Crash(i)
			}
		case 2:
			if canStop {
				down[i] = true
				err = w.Stop(i)
			}
		case 3:
			if down[i] {
				w.WaitCrashed()
				delete(down, i)
				err = w.Start(i)
			}
		case 4:
			w.Isolate(i)
		case 5:
			w.Cut(i, 1+rng.IntN(nodes))
			w.SetPacketLoss(rng.Float64() / 4)
		case 6:
			w.Heal()
		case 7:
			if !down[i] {
				w.runRandomOperation(i, rng)
			}
		case 8:
			if canStop && i > 1 { // node 1 has no join address and would bootstrap a new cluster
				err = w.wipeIfSafe(i)
			}
		case 9:
			if canStop {
				err = w.restart(i)
			}
		case 10:
			err = w.powerFailure(nodes, down, rng)
		}
		if err != nil {
			return err
		}
		time.Sleep(time.Duration(rng.IntN(8000)) * time.Millisecond)
	}
	w.Heal()
	w.WaitCrashed()
	for i := range down {
		if err := w.Start(i); err != nil {
			return err
		}
	}
	if err := w.undoOperations(); err != nil {
		return err
	}
	if w.unknownOutcome && w.Await(time.Minute, "settled after the faults ended", w.Settled) != nil {
		// An operation with an unknown outcome may have committed after it was undone, because the
		// network delivered it late. Undo it again, as an operator would.
		if err := w.undoOperations(); err != nil {
			return err
		}
	}
	if err := w.Await(10*time.Minute, "settled after the faults ended", w.Settled); err != nil {
		return err
	}
	return w.Verify()
}

// powerFailure crashes all nodes and restarts at least a majority. It records the others in down.
func (w *World) powerFailure(nodes int, down map[int]bool, rng *rand.Rand) error {
	for _, i := range w.Running() {
		if err := w.Crash(i); err != nil {
			return err
		}
	}
	w.WaitCrashed()
	clear(down)
	for k, i := range rng.Perm(nodes) {
		if k < (nodes-1)/2 && rng.IntN(2) == 0 {
			down[i+1] = true
		} else if err := w.Start(i + 1); err != nil {
			return err
		}
	}
	return nil
}

// TestScripts runs the scripts in testdata. Each line is one step, and # starts a comment.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			f, err := os.Open(file)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = f.Close() }()
			var lines []string
			for s := bufio.NewScanner(f); s.Scan(); {
				lines = append(lines, s.Text())
			}
			dir := ramDir(t)
			bubble.Test(t, func(t *testing.T) {
				r := &script{world: New(dir, 1, 12, 3, newLogger())}
				for n, line := range lines {
					line, _, _ = strings.Cut(line, "#")
					if line = strings.TrimSpace(line); line == "" {
						continue
					}
					if err := r.runStep(line); err != nil {
						t.Errorf("%s:%d: %s: %v", file, n+1, line, err)
						break
					}
				}
				if err := r.world.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// script holds the state of a running script.
type script struct {
	world       *World
	saved       *topology.Topology // saved by the step "remember where the replicas are"
	lastCrashed int                // the node that crashed last
	backup      *disk              // a backup of one node's application data
	// replicaNodes lists the nodes that held a replica of partition-0 when they crashed.
	replicaNodes []int
}

// runStep parses and executes one line of a script.
func (s *script) runStep(line string) error {
	var i, j int
	var duration string
	matches := func(format string, args ...any) bool {
		n, err := fmt.Sscanf(line, format, args...)
		return err == nil && n == len(args)
	}
	switch {
	case matches("within %s node-%d is down on every other node", &duration, &i):
		d, err := time.ParseDuration(duration)
		if err != nil {
			return err
		}
		return s.world.Await(d, "failed over", func(t *topology.Topology) bool { return failedOver(t, NodeID(i)) })
	case matches("within %s the cluster is settled", &duration):
		d, err := time.ParseDuration(duration)
		if err != nil {
			return err
		}
		return s.world.Await(d, "settled", s.world.Settled)
	case matches("within %s every partition has a running primary", &duration):
		d, err := time.ParseDuration(duration)
		if err != nil {
			return err
		}
		return s.world.Await(d, "served", s.world.AllServed)
	case line == "crash the replicas of partition-0 one at a time":
		return s.crashReplicaNodes()
	case line == "start the first crashed replica":
		s.world.WaitCrashed()
		return s.world.Start(s.replicaNodes[0])
	case line == "start the other crashed replicas":
		for _, i := range s.replicaNodes[1:] {
			if err := s.world.Start(i); err != nil {
				return err
			}
		}
		return nil
	case matches("within %s partition-0 waits for the last crashed replica", &duration):
		d, err := time.ParseDuration(duration)
		if err != nil {
			return err
		}
		return s.world.Await(d, "waiting", func(t *topology.Topology) bool {
			offline, _ := t.OfflineStatus(t.Partitions[0])
			hasReturned := slices.Contains(offline.Candidates, NodeID(s.replicaNodes[0]))
			last := NodeID(s.replicaNodes[len(s.replicaNodes)-1])
			return hasReturned && slices.Equal(offline.AwaitedNodes, []string{last})
		})
	case line == "promote the first crashed replica":
		_, kit := s.world.runningNode(s.world.Running()[0])
		return kit.Admin().PromoteReplica(context.Background(), NodeID(s.replicaNodes[0]))
	case line == "applications keep their data in memory":
		s.world.volatile = true
		return nil
	case line == "no data loss was reported", line == "data loss was reported":
		s.world.mu.Lock()
		defer s.world.mu.Unlock()
		gotLoss := s.world.dataLosses > 0
		wantLoss := line == "data loss was reported"
		if gotLoss != wantLoss {
			return fmt.Errorf("got %d data loss reports, want data loss = %v", s.world.dataLosses, wantLoss)
		}
		return nil
	case line == "clients write":
		s.world.StartClients(rand.New(rand.NewPCG(1, 7)), 3)
		return nil
	case line == "no acknowledged write is lost":
		return s.world.Verify()
	case matches("back up the data of node-%d", &i):
		s.backup = s.world.disks[i].clone()
		return nil
	case matches("restore the backup on node-%d", &i):
		s.world.WaitCrashed()
		s.world.disks[i] = s.backup
		return nil
	case matches("wipe node-%d", &i):
		s.world.WaitCrashed()
		return s.world.Wipe(i)
	case matches("start nodes %d to %d", &i, &j):
		s.world.WaitCrashed()
		for ; i <= j; i++ {
			if err := s.world.Start(i); err != nil {
				return err
			}
		}
		return nil
	case matches("start node-%d", &i):
		s.world.WaitCrashed()
		return s.world.Start(i)
	case matches("crash node-%d", &i):
		s.lastCrashed = i
		return s.world.Crash(i)
	case line == "assign zones a, b and c round-robin":
		s.world.zone = func(i int) string { return string(rune('a' + (i-1)%3)) }
		return nil
	case matches("within %s there are five running voters, one or two per zone", &duration):
		return s.awaitVoterSpread(duration)
	case line == "crash the only voter of its zone", line == "crash the leader", line == "crash a voting follower":
		return s.crashVoter(line)
	case matches("within %s the crashed node is down on every other node", &duration):
		d, err := time.ParseDuration(duration)
		if err != nil {
			return err
		}
		return s.world.Await(d, "failed over", func(t *topology.Topology) bool {
			return failedOver(t, NodeID(s.lastCrashed))
		})
	case matches("stop node-%d", &i):
		return s.world.Stop(i)
	case matches("isolate node-%d", &i):
		s.world.Isolate(i)
		return nil
	case line == "heal the network":
		s.world.Heal()
		return nil
	case matches("wait %s", &duration):
		d, err := time.ParseDuration(duration)
		time.Sleep(d)
		return err
	case line == "remember where the replicas are":
		s.saved = s.world.Topology(s.world.Running()[0])
		return nil
	case line == "no replica has moved":
		return s.checkNoReplicaMoved()
	}
	return errors.New("unknown step")
}

// crashReplicaNodes crashes the replicas of partition-0 one at a time. It waits for each failover
// before the next crash.
func (s *script) crashReplicaNodes() error {
	for _, rep := range s.world.Topology(1).Partitions[0].Replicas {
		var i int
		if _, err := fmt.Sscanf(rep.Node, "node-%d", &i); err != nil {
			return err
		}
		s.replicaNodes = append(s.replicaNodes, i)
	}
	for k, i := range s.replicaNodes {
		if err := s.world.Crash(i); err != nil {
			return err
		}
		if k == len(s.replicaNodes)-1 {
			return nil // no quorum is left
		}
		if err := s.world.Await(time.Second, "failed over",
			func(t *topology.Topology) bool { return failedOver(t, NodeID(i)) }); err != nil {
			return err
		}
	}
	return nil
}

// checkNoReplicaMoved compares the current replica placement with the saved topology.
func (s *script) checkNoReplicaMoved() error {
	current := s.world.Topology(s.world.Running()[0])
	for k, p := range current.Partitions {
		for _, rep := range p.Replicas {
			if s.saved.Partitions[k].Replica(rep.Node) == nil {
				return fmt.Errorf("%s has a new replica on %s", p.ID, rep.Node)
			}
		}
		if len(p.Replicas) != len(s.saved.Partitions[k].Replicas) {
			return fmt.Errorf("%s has %d replicas, had %d",
				p.ID, len(p.Replicas), len(s.saved.Partitions[k].Replicas))
		}
	}
	return nil
}

// failedOver reports whether the node is marked down and every partition has another primary.
func failedOver(t *topology.Topology, id string) bool {
	for _, p := range t.Partitions {
		if p.Primary == id || p.Primary == "" {
			return false
		}
	}
	n := t.Node(id)
	return n != nil && n.State == topology.NodeDown
}
