package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/topology"
)

// logBuffer holds the log of a running node.
type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// An operator needs the key to find the caller. Errors and problems must not have it, because they also reach other
// callers, traces and the archive of "clusterkit debug".
func TestFailedCommand_HasItsKeyOnlyInTheLog(t *testing.T) {
	t.Parallel()
	const key = "customer-4711"
	for name, fail := range map[string]func(end <-chan struct{}) error{
		"error": func(<-chan struct{}) error { return errors.New("a bug") },
		"panic": func(<-chan struct{}) error { panic("a bug") },
		"hang":  func(end <-chan struct{}) error { <-end; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				var log logBuffer
				c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
				setup := func(node *clusterkit.ClusterKit) app {
					return onDisk.declare(node, c.faults, statemachine.WithApplyTimeout(time.Second))
				}
				c.Cluster = clustertest.NewCluster(t, 1, setup, func(_ int, o *clusterkit.Options) {
					o.Config.PartitionCount, o.Config.ReplicationFactor = 1, 1
					o.Logger = slog.New(slog.NewTextHandler(&log, nil))
				})
				c.add(0, "alice", 1)
				c.onApply(func(_ string, command *command) error {
					if command.Key == key {
						return fail(t.Context().Done())
					}
					return nil
				})

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, _ = c.App(0).Propose(ctx, key, add{Amount: 1}) // Its outcome is unknown.
				problem := c.awaitProblems(topology.ProblemMachineStopped, 1)[0]
				_, refusal := c.App(0).Propose(ctx, "alice", add{Amount: 1})

				c.wantText("the log", log.String(), fmt.Sprintf("command=%d key=%s ", c.stoppedAt(key), key))
				c.wantText("the advice", problem.Advice, "see the log of node-0", "that log names its key")
				shown := fmt.Sprintf("%v %#v %#v", refusal, problem, c.status(0, 0))
				if !errors.Is(refusal, statemachine.ErrStopped) || strings.Contains(shown, key) {
					t.Errorf("got %s, want ErrStopped, and no key", shown)
				}
			})
		})
	}
}
