package replica_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/replica"
)

// BenchmarkReconcile_OneTenant measures how fast a node works off a backlog. The larger one exceeds its queue.
func BenchmarkReconcile_OneTenant(b *testing.B) {
	for _, keys := range []int{20_000, 200_000} {
		b.Run(fmt.Sprint(keys, "-keys"), func(b *testing.B) {
			var elapsed time.Duration
			rounds := 0
			for b.Loop() {
				elapsed += workOffBacklog(b, keys)
				rounds++
			}
			b.ReportMetric(float64(rounds*keys)/elapsed.Seconds(), "calls/s")
		})
	}
}

// workOffBacklog stores keys of one tag on a new node, and returns how long their calls take after that.
func workOffBacklog(b *testing.B, keys int) time.Duration {
	b.Helper()
	stored, done := make(chan struct{}), make(chan struct{})
	var calls atomic.Int64
	cluster := clustertest.NewCluster(b, 1, func(node *clusterkit.ClusterKit) *replica.Table[int] {
		table := replica.New[int](node, "jobs", replica.Options{})
		table.Reconcile(func(context.Context, string, int) (time.Duration, error) {
			<-stored
			if calls.Add(1) == int64(keys) {
				close(done)
			}
			return 0, nil
		})
		return table
	})
	for first := 0; first < keys; first += 1000 {
		values := make(map[string]int)
		for i := first; i < first+1000; i++ {
			values[fmt.Sprintf("{acme}/%08d", i)] = i
		}
		if err := cluster.App(0).SetMany(b.Context(), values); err != nil {
			b.Fatal(err)
		}
	}
	began := time.Now()
	close(stored)
	<-done
	return time.Since(began)
}
