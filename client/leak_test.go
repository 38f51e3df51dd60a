package client_test

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

// TestMain fails if a goroutine of a client or of one of its connections outlives the tests.
func TestMain(m *testing.M) {
	code := m.Run()
	if stacks := leakedGoroutines(5 * time.Second); code == 0 && stacks != "" {
		fmt.Fprintf(os.Stderr, "goroutines leaked after every client was closed:\n%s\n", stacks)
		code = 1
	}
	os.Exit(code)
}

// leakedGoroutines returns the stacks of the goroutines that belong to a client or an HTTP connection,
// or "" as soon as there are none. It polls until the timeout, because net/http stops the
// goroutines of a closed connection asynchronously.
func leakedGoroutines(timeout time.Duration) string {
	for deadline := time.Now().Add(timeout); ; runtime.Gosched() {
		buf := make([]byte, 1<<20)
		var stacks []string
		for _, stack := range strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
			if strings.Contains(stack, "clusterkit/client.(") || strings.Contains(stack, "net/http.(*persistConn)") {
				stacks = append(stacks, stack)
			}
		}
		if len(stacks) == 0 || time.Now().After(deadline) {
			return strings.Join(stacks, "\n\n")
		}
	}
}
