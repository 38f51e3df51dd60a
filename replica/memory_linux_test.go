//go:build !race

package replica_test

import (
	"cmp"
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
		child.Env = append(os.Environ(), "GOGC=100", "GOMAXPROCS=2") // Each CPU has caches of its own.
		output, err := child.CombinedOutput()
		t.Logf("%s", output)
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	budget, valueBytes := *memoryBudgetMiB<<20, *memoryValueBytes
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "a", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir(), Storage: clusterkit.StorageVolatile,
		Bootstrap: true,
		Logger:    slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Stop()
	table := replica.New[[]byte](node, "cache", replica.Options{Timeout: time.Minute})
	err = replica.Configure(node, replica.NodeOptions{MemoryBytes: budget})
	if err := errors.Join(err, node.Start(), table.Set(t.Context(), "first", nil)); err != nil {
		t.Fatal(err)
	}
	idle := processBytes(t, "VmRSS")

	// write sets the keys from first to last-1, until the node has been full for the given time.
	write := func(first, last int64, timeout time.Duration) error {
		errs := make([]error, 16)
		var writers sync.WaitGroup
		for i := range errs {
			writers.Go(func() {
				value := make([]byte, valueBytes)
				for n := first + int64(i); n < last && errs[i] == nil; n += int64(len(errs)) {
					rand.Read(value)
					errs[i] = setWithRetries(t, table, strconv.FormatInt(n, 10), value, timeout)
				}
			})
		}
		writers.Wait()
		return cmp.Or(errs...)
	}
	keys := budget / valueBytes
	// The second call overwrites the keys of the first.
	if err := cmp.Or(write(0, keys/3, time.Minute), write(0, keys*2/5, time.Minute)); err != nil {
		t.Fatalf("less than 40%% of the budget holds data: %v", err)
	}
	if err := write(keys*2/5, keys, time.Second); !errors.Is(err, replica.ErrFull) {
		t.Errorf("writes of the whole budget: got %v, want ErrFull", err)
	}

	growth := processBytes(t, "VmHWM") - idle
	t.Logf("budget %d MiB, idle %d MiB, peak growth %d MiB", budget>>20, idle>>20, growth>>20)
	if growth > budget {
		t.Error("the resident memory has grown by more than the budget")
	}
}

// setWithRetries repeats a write while the node is full, for at most the given time.
func setWithRetries(t *testing.T, table *replica.Table[[]byte], key string, value []byte, limit time.Duration) error {
	err := table.Set(t.Context(), key, value)
	for start := time.Now(); errors.Is(err, replica.ErrFull) && time.Since(start) < limit; {
		time.Sleep(20 * time.Millisecond)
		err = table.Set(t.Context(), key, value)
	}
	return err
}
