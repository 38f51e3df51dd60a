package lab

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

// ClientIP is the address of the clients of NewClient.
const ClientIP = "10.0.2.1"

// NewClient returns a client that has the cluster's routes. It is closed at the end of the test.
func (l *Lab[A]) NewClient(options ...client.Option) *client.Client {
	l.T.Helper()
	return l.cluster.Client(options...)
}

// Await polls a condition, and fails the test if it does not hold within the limit.
func (l *Lab[A]) Await(limit time.Duration, what string, condition func() bool) {
	l.T.Helper()
	deadline := time.Now().Add(limit)
	for !condition() {
		if time.Now().After(deadline) {
			l.T.Fatalf("timed out after %v waiting until %s", limit, what)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Logged returns the lines that any node has logged and that contain all the given texts.
func (l *Lab[A]) Logged(texts ...string) []string {
	l.log.mu.Lock()
	defer l.log.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.log.lines), func(line string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
	})
}

// logBuffer collects the lines of a slog.TextHandler.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, string(line))
	return len(line), nil
}
