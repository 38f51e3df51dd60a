//go:build !race

package replica_test

import (
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var (
	memoryBudgetMiB  = flag.Int64("memory.budget", 128, "MemoryBytes in MiB for the test of resident memory")
	memoryValueBytes = flag.Int64("memory.value", 8<<10, "size of the values for the test of resident memory")
	memoryIsolated   = flag.Bool("memory.isolated", false, "the process runs only the test of resident memory")
)

// processBytes returns a size from /proc/self/status.
func processBytes(t *testing.T, field string) int64 {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib int64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		t.Fatal(err)
	}
	return kib << 10
}

func TestVolatile_ResidentMemoryStaysWithinBudget(t *testing.T) {
	if !*memoryIsolated {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$", "-memory.isolated",
			fmt.Sprint("-memory.budget=", *memoryBudgetMiB), fmt.Sprint("-memory.value=", *memoryValueBytes))
		child.Env = append(os.Environ(), "GOGC=100")
		output, err := child.CombinedOutput()
		t.Logf("%s", output)
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	budget, valueBytes := *memoryBudgetMiB<<20, *memoryValueBytes
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "a", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Volatile: true, Bootstrap: true,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop()
	table := replica.New[[]byte](node, "cache", replica.Options{})
	err = replica.Configure(node, replica.NodeOptions{MemoryBytes: budget})
	if err := errors.Join(err, node.Start(), table.Set(t.Context(), "first", nil)); err != nil {
		t.Fatal(err)
	}
	idle := processBytes(t, "VmRSS")

	// write sets the keys below limit, until the node has been full for the given time. It returns their number.
	write := func(limit int64, patience time.Duration) int64 {
		var next, written atomic.Int64
		var writers sync.WaitGroup
		for range 16 {
			writers.Go(func() {
				value := make([]byte, valueBytes)
				for n := next.Add(1); n <= limit; n = next.Add(1) {
					rand.Read(value)
					key := strconv.FormatInt(n, 10)
					err := table.Set(t.Context(), key, value)
					for start := time.Now(); errors.Is(err, replica.ErrFull) && time.Since(start) < patience; {
						time.Sleep(20 * time.Millisecond)
						err = table.Set(t.Context(), key, value)
					}
					if err != nil {
						if !errors.Is(err, replica.ErrFull) {
							t.Error(err)
						}
						return
					}
					written.Add(1)
				}
			})
		}
		writers.Wait()
		return written.Load()
	}
	// A full node refuses overwrites too, so they come first.
	for range 2 {
		if keys := budget / 3 / valueBytes; write(keys, time.Minute) != keys {
			t.Fatal("a node with a third of its budget in use stays full")
		}
	}
	usable := write(budget/valueBytes, time.Duration(*memoryBudgetMiB)*10*time.Millisecond) * valueBytes
	write(usable/valueBytes, 0)

	growth := processBytes(t, "VmHWM") - idle
	t.Logf("budget %d MiB, idle %d MiB, peak growth %d MiB, usable %d MiB",
		budget>>20, idle>>20, growth>>20, usable>>20)
	if usable < budget*2/5 {
		t.Error("less than 40% of the budget holds data")
	}
	if growth > budget {
		t.Error("the resident memory has grown by more than the budget")
	}
}
