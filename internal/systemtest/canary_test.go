package systemtest

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/store"
)

// failingLoader is a store without rows whose Load returns the result of the function.
type failingLoader func() error

func (failingLoader) Apply(context.Context, []store.Change) error  { return nil }
func (failingLoader) Save(context.Context, int, io.Writer) error   { return nil }
func (failingLoader) Drop(context.Context, int) error              { return nil }
func (f failingLoader) Load(context.Context, int, io.Reader) error { return f() }

// If a node that cannot copy became ready, the rollout would give its build to all the others.
func TestReady_WaitsWhileTheCopiesOfACanaryFail(t *testing.T) {
	t.Parallel()
	onTransition := func(_ *testing.T, ck *clusterkit.ClusterKit, copyData func() error) {
		ck.OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
			if tr.After != clusterkit.RoleLearner {
				return nil
			}
			return copyData()
		})
	}
	programs := map[string]func(t *testing.T, ck *clusterkit.ClusterKit, copyData func() error){
		"OnTransition": onTransition,
		"OnPartitionChange": func(_ *testing.T, ck *clusterkit.ClusterKit, copyData func() error) {
			onOwnCopy(ck, func(string, *clusterkit.Node) {
				if err := copyData(); err != nil {
					panic(err)
				}
			})
		},
		"store": func(t *testing.T, ck *clusterkit.ClusterKit, copyData func() error) {
			_, err := store.New(ck, failingLoader(copyData), store.Options{})
			must(t, err)
		},
		"tables": func(t *testing.T, ck *clusterkit.ClusterKit, copyData func() error) {
			replica.New[int](ck, "numbers", replica.Options{})
			onTransition(t, ck, copyData)
		},
	}
	for name, tc := range map[string]struct {
		program           string
		canary            int // Node 4 is new.
		isDurable         bool
		endsWithARollback bool
	}{
		"in place":           {"OnTransition", 3, false, true},
		"in place, repaired": {"OnTransition", 3, false, false},
		"durable":            {"OnTransition", 3, true, true},
		"surge":              {"OnTransition", 4, true, false},
		"panic":              {"OnPartitionChange", 3, false, true},
		"store":              {"store", 3, false, true},
		"store in a surge":   {"store", 4, false, false},
		"tables in a surge":  {"tables", 4, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var isFaulty atomic.Bool
				c := clustertest.NewCluster(t, 4, func(ck *clusterkit.ClusterKit) any {
					programs[tc.program](t, ck, func() error {
						if isFaulty.Load() && ck.GetMyNodeID() == nodeID(tc.canary) {
							return errors.New("the state has another format")
						}
						return nil
					})
					return nil
				}, func(i int, o *clusterkit.Options) {
					o.Config.PartitionCount, o.Config.ReplicationFactor = 16, 2
					if !tc.isDurable {
						clustertest.Volatile(i, o)
					}
				})
				waitReady := func(d time.Duration) error {
					ctx, cancel := context.WithTimeout(t.Context(), d)
					defer cancel()
					return c.Node(tc.canary).WaitReady(ctx)
				}
				isFaulty.Store(true)
				for _, start := range []string{"first", "second"} {
					c.Restart(tc.canary)
					if err := waitReady(150 * time.Second); err == nil || !strings.Contains(err.Error(), "has failed") {
						t.Fatalf("after its %s start, the canary says %v, want a failed copy", start, err)
					}
				}
				isFaulty.Store(false)
				if tc.endsWithARollback {
					c.Restart(tc.canary)
				}
				must(t, waitReady(5*time.Minute))
			})
		})
	}
}

// A rollout must be able to bring the build that repairs a source.
func TestReady_DoesNotWaitForOnePartitionThatCannotBeCopied(t *testing.T) {
	t.Parallel()
	for name, node := range map[string]int{"restart": 2, "join": 3} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var isFaulty atomic.Bool
				c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
					ck.OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
						if isFaulty.Load() && tr.After == clusterkit.RoleLearner && tr.Partition%4 == 0 {
							return errors.New("the source cannot read its data")
						}
						return nil
					})
					return nil
				}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 16 })
				isFaulty.Store(true)
				c.Restart(node)
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				must(t, c.Node(node).WaitReady(ctx))
			})
		})
	}
}
