// Package fuzz provides helpers for fuzz targets.
//
// Every parser that reads from the network or from disk has a fuzz target in its package.
// In addition to panics, the targets check that:
//
//   - a decoded value survives an encode and decode round trip;
//   - the parser accepts nothing that its own validation rejects;
//   - an error describes what was wrong;
//   - a small input never causes a large allocation.
//
// `scripts/fuzz.sh` runs all targets. Their corpora in testdata/fuzz run with the ordinary tests.
// A corpus holds only input for this module's own parsers. Never commit input that crashes or
// hangs other software. Report it privately to that software's maintainers.
package fuzz

import (
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

const (
	// baseAllowance is the number of bytes that a parser may allocate for any input. It covers
	// buffers, errors and the type information that encoding/json caches on first use.
	baseAllowance = 128 << 10
	// maxMeasurements is how many exact measurements must exceed the budget before the test fails.
	// Allocations by other goroutines can inflate a single measurement.
	maxMeasurements = 3
)

// CheckAllocations fails the test if parse allocates more than inputLen*perByte bytes plus a fixed allowance of
// 128 KiB. It may call parse several times.
//
// Under the race detector it only calls parse, because sync.Pool then discards items at random.
func CheckAllocations(t testing.TB, inputLen, perByte int, parse func()) {
	t.Helper()
	if bubble.RaceEnabled {
		parse()
		return
	}
	budget := uint64(baseAllowance + inputLen*perByte) //#nosec G115 -- both are lengths
	// The runtime metric does not stop the world, so it is cheap enough to read for every input. But
	// the runtime updates it in batches, so confirm a result above the budget with exact measurements.
	before := approxTotalAlloc()
	parse()
	used := approxTotalAlloc() - before
	for i := 0; used > budget; i++ {
		if i == maxMeasurements {
			t.Errorf("parsing %d bytes allocated %d bytes, want at most %d", inputLen, used, budget)
			return
		}
		used = min(used, measureAlloc(parse))
	}
}

// Dir returns a temporary directory that is removed after the test. It prefers a RAM-backed file
// system, because fsync would otherwise dominate a target's run time.
func Dir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "clusterkit-fuzz-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Clean(dir)
}

// approxTotalAlloc returns the approximate number of heap bytes that the process has allocated.
func approxTotalAlloc() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// measureAlloc returns the exact number of bytes allocated while f runs. It stops the world.
func measureAlloc(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
