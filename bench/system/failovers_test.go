package system

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

// TestFailovers_MatchAnOutsideClient compares GET /failovers with the time from a fault until a client in another
// process has written to every partition of the failed node. internal/node checks the exact bounds in virtual time.
func TestFailovers_MatchAnOutsideClient(t *testing.T) {
	if testing.Short() {
		t.Skip("compares wall-clock times; make test-long runs it")
	}
	const (
		trials = 3
		// tolerance covers the exit of the process, and the client's own reconnection and write.
		tolerance = 60 * time.Millisecond
		// leaseInterval is the time between two lease messages. The last contact precedes a hang by less than that.
		leaseInterval = 200 * time.Millisecond
	)
	for name, test := range map[string]struct {
		fault    fault.Fault
		ofLeader bool
		cause    string
		excess   time.Duration // by how much the report may exceed what the client saw
	}{
		"kill":          {fault.Kill, false, "crash", tolerance},
		"hang":          {fault.Pause, false, "silence", leaseInterval + tolerance},
		"killed leader": {fault.Kill, true, "crash", tolerance},
		"silent leader": {fault.Pause, true, "silence", leaseInterval + tolerance},
	} {
		t.Run(name, func(t *testing.T) {
			var differences []time.Duration
			for range trials {
				reported, seen := compareFailover(t, test.fault, test.ofLeader, test.cause)
				t.Logf("the nodes report %v, and the client saw %v", reported, seen)
				differences = append(differences, reported-seen)
			}
			slices.Sort(differences)
			if median := differences[trials/2]; median < -tolerance || median > test.excess {
				t.Errorf("the report differs by %v from what the client saw, want %v to %v",
					median, -tolerance, test.excess)
			}
		})
	}
}

// compareFailover fails a node of a new cluster. It returns the duration on which the survivors agree, and the
// duration that a client has seen.
func compareFailover(t *testing.T, f fault.Fault, ofLeader bool, cause string) (reported, seen time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	d, err := Table.Start(ctx, cluster.Spec{Dir: t.TempDir(), Nodes: 3, Partitions: 6})
	must(t, err)
	defer d.Close()
	c := cluster.Of(d)
	must(t, c.WaitVoters(ctx, 3))
	must(t, d.WaitSettled(ctx))
	victim, err := c.Leader(ctx)
	must(t, err)
	if !ofLeader {
		victim = c.Running(victim)[0]
	}
	survivors := c.Running(victim)
	keys := make(map[string]string) // by partition
	for i := range 100 {
		p, err := c.Locate(ctx, strconv.Itoa(i))
		must(t, err)
		if p.PrimaryNode == victim.ID {
			keys[p.ID] = strconv.Itoa(i)
		}
	}
	client, err := d.NewClient(ctx)
	must(t, err)
	defer func() { _ = client.Close() }()
	writeAll := func() {
		var writers sync.WaitGroup
		for _, key := range keys {
			writers.Go(func() {
				write := func() error { return client.Set(ctx, key, "value") }
				if err := cluster.Poll(ctx, "a write", write); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
	}
	writeAll()

	failedAt := time.Now()
	heal, err := f.Inject(ctx, d, victim)
	must(t, err)
	writeAll()
	seen = time.Since(failedAt)

	for i, n := range survivors {
		report, err := n.WaitFailover(ctx, victim, failedAt)
		must(t, err)
		if report.Cause != cause || len(report.Partitions) != len(keys) {
			t.Errorf("%s reports %+v, want %d partitions and the cause %s", n.ID, report, len(keys), cause)
		}
		served := time.Duration(report.Served * float64(time.Second))
		if i > 0 && served != reported {
			t.Errorf("the survivors report %v and %v", reported, served)
		}
		reported = served
	}

	// Two nodes report the failover, and a victim that was paused reports the loss of its lease.
	must(t, errors.Join(heal(ctx), victim.WaitReady(ctx)))
	if count, err := c.CountFailovers(ctx); err != nil || count != 1 {
		t.Errorf("CountFailovers() = %d, %v, want 1", count, err)
	}
	return reported, seen
}
