package register

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var seeds = flag.Int("seeds", 20, "number of histories per kind of fault")

// runHistory runs five clients under the named faults. It returns their history and the number of
// Configs.
func runHistory(seed uint64, disabledRule, faults string) (h *check.History, changes int) {
	h = check.NewHistory()
	ctx, cancel := context.WithCancel(context.Background())
	sim := newSimulation(ctx, seed, disabledRule)
	faulty, heal := context.WithCancel(ctx)
	var injectors, clients sync.WaitGroup
	for _, f := range []struct {
		name string
		run  func(context.Context)
	}{{"net", sim.injectNetworkFaults}, {"change", sim.reconfigure}, {"crash", sim.crashNodes}} {
		if strings.Contains(faults, f.name) {
			injectors.Go(func() { f.run(faulty) })
		}
	}
	for i := range 5 {
		c := NewCoordinator(&simConfigs{sim: sim, known: sim.log[0]}, simTransport{sim, fmt.Sprintf("c%d", i)})
		c.writer = uint64(i + 1)
		c.disabled = disabledRules{
			readAny: disabledRule == "read quorum", noWriteBack: disabledRule == "write-back",
			newVersionOnRetry: disabledRule == "one version", noQuery: disabledRule == "query",
		}
		rng := rand.New(rand.NewPCG(seed, uint64(i)+10))
		clients.Go(func() { runClient(ctx, c, h, rng, i) })
	}
	clients.Wait()
	heal()
	injectors.Wait()
	cancel()
	for _, n := range sim.nodes {
		if n.replica() != nil {
			n.crash(false)
		}
	}
	sim.tasks.Wait()
	return h, len(sim.log)
}

// runClient performs random operations on two keys and records them in h.
func runClient(ctx context.Context, c *Coordinator, h *check.History, rng *rand.Rand, client int) {
	for n := range 40 {
		key := fmt.Sprintf("k%d", rng.IntN(2))
		op, cancel := context.WithTimeout(ctx, 3*time.Second)
		switch p := rng.IntN(20); {
		case p < 9:
			_, _ = h.Read(client, key, func() (string, error) {
				v, found, err := c.Read(op, 0, key)
				if found != (len(v) > 0) {
					return fmt.Sprintf("%q with found=%v", v, found), err // no write has this value
				}
				return string(v), err
			})
		case p < 18:
			value := fmt.Sprintf("c%d-%d", client, n)
			_ = h.Write(client, key, value, func() error { return c.Write(op, 0, key, []byte(value), false) })
		default:
			_ = h.Write(client, key, "", func() error { return c.Write(op, 0, key, nil, true) })
		}
		cancel()
		sleep(ctx, time.Duration(rng.IntN(60))*time.Millisecond)
	}
}

// injectNetworkFaults varies the message loss and blocks random one-way links. It often isolates
// one node from all clients, so that the node misses completed writes.
func (sim *simulation) injectNetworkFaults(ctx context.Context) {
	for ctx.Err() == nil {
		sim.mu.Lock()
		sim.loss = []float64{0, 0.02, 0.2}[sim.rng.IntN(3)]
		clear(sim.blocked)
		for range sim.rng.IntN(4) {
			from, to := fmt.Sprintf("n%d", sim.rng.IntN(6)), fmt.Sprintf("c%d", sim.rng.IntN(5))
			if sim.rng.IntN(2) == 0 {
				from, to = to, from
			}
			sim.blocked[[2]string{from, to}] = true
		}
		if sim.rng.IntN(2) == 0 {
			isolated := fmt.Sprintf("n%d", sim.rng.IntN(6))
			for c := range 5 {
				sim.blocked[[2]string{fmt.Sprintf("c%d", c), isolated}] = true
			}
		}
		sim.mu.Unlock()
		sleep(ctx, 100*time.Millisecond+sim.randDuration(400*time.Millisecond))
	}
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.loss = 0
	clear(sim.blocked)
}

// crashNodes crashes one node at a time, and wipes its disk half of the time. After a wipe it
// waits for full replication before the next crash.
func (sim *simulation) crashNodes(ctx context.Context) {
	for ctx.Err() == nil {
		sleep(ctx, 100*time.Millisecond+sim.randDuration(300*time.Millisecond))
		n := sim.nodes[sim.randInt(len(sim.nodes))]
		wiped := sim.randInt(2) == 0
		n.crash(wiped)
		sleep(ctx, sim.randDuration(200*time.Millisecond))
		n.start()
		for wiped && ctx.Err() == nil && !sim.fullyReplicated() {
			if sim.disabledRule != "recovery" {
				sim.replaceLost(ctx)
			}
			sleep(ctx, 20*time.Millisecond)
			if sim.disabledRule == "recovery" {
				break
			}
		}
	}
}

// fullyReplicated reports whether no change is in progress, and every member is running and
// synced.
func (sim *simulation) fullyReplicated() bool {
	c := sim.newest()
	if c.Joint() {
		return false
	}
	for _, n := range sim.nodes {
		r := n.replica()
		for _, m := range c.Old {
			if m.Node == n.name && (m != n.member() || r == nil || !r.Synced(0)) {
				return false
			}
		}
	}
	return true
}

// replaceLost reconfigures the partition to the same nodes with their current disks.
func (sim *simulation) replaceLost(ctx context.Context) {
	c := sim.newest()
	set := c.Old
	if c.Joint() {
		set = c.New
	}
	var want []Member
	for _, m := range set {
		for _, n := range sim.nodes {
			if n.name == m.Node {
				want = append(want, n.member())
			}
		}
	}
	sim.change(ctx, want)
}

func isLinearizable(t *testing.T, h *check.History) bool {
	t.Helper()
	err := h.Check(20 * time.Second)
	if errors.Is(err, check.ErrUndecided) {
		t.Fatal(err)
	}
	return err == nil
}

func TestLinearizability_HoldsUnderFaults(t *testing.T) {
	t.Parallel()
	var ops, changes int
	for _, faults := range []string{"none", "net", "change", "crash", "net+change+crash"} {
		for seed := range uint64(*seeds) {
			var h *check.History
			n := 0
			bubble.Test(t, func(*testing.T) { h, n = runHistory(seed, "", faults) })
			if !isLinearizable(t, h) {
				t.Fatalf("faults %s, seed %d: not linearizable:\n%s", faults, seed, h)
			}
			done, unknown := h.Counts()
			if faults == "none" && unknown > 0 {
				t.Fatalf("seed %d: %d operations failed without a fault", seed, unknown)
			}
			ops += done
			changes += n
		}
	}
	t.Logf("%d operations, %d configs", ops, changes)
	if want := *seeds * 5 * 150; ops < want {
		t.Errorf("%d operations completed, want at least %d", ops, want)
	}
}

// Disabling any one protocol rule must produce a history that is not linearizable.
func TestLinearizability_NeedsEveryRule(t *testing.T) {
	t.Parallel()
	const maxSeeds = 1000
	for _, c := range []struct{ disabledRule, faults string }{
		{"query", "net"}, {"read quorum", "net"}, {"write-back", "net"}, {"fence", "change"}, {"joint", "change"},
		{"sources", "net+change"}, {"recovery", "net+crash"}, {"one version", "net+change"}, {"tombstones", "net"},
	} {
		t.Run(c.disabledRule, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(maxSeeds) {
				var h *check.History
				bubble.Test(t, func(*testing.T) { h, _ = runHistory(seed, c.disabledRule, c.faults) })
				if !isLinearizable(t, h) {
					t.Logf("caught by seed %d", seed)
					return
				}
			}
			t.Errorf("all %d histories are linearizable without the rule %q", maxSeeds, c.disabledRule)
		})
	}
}
