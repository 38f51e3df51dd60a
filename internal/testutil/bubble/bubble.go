package bubble

import (
	"testing"
	"testing/synctest"
)

// Test calls f in a new bubble, as synctest.Test does. Under the race detector, it sets GOMAXPROCS to
// 1 while any bubble is running.
//
// Parallel tests may call Test, but they must not overlap with tests that use real time. Leave those
// tests sequential: go test finishes them before it runs the parallel ones.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	restore := limitProcs()
	defer restore()
	synctest.Test(t, f)
}
