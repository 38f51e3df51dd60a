package workload_test

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/workload"
)

// BenchmarkCallMany adds samples to a state on three nodes in one process. "bench shards" uses real processes.
func BenchmarkCallMany(b *testing.B) {
	type point struct {
		Series string
		Value  int64
	}
	c := clustertest.NewCluster(b, 3, func(node *clusterkit.ClusterKit) *workload.Func[point, struct{}] {
		state := workload.NewState(node, "sums", workload.StateOptions[sums]{
			New:  func() sums { return sums{} },
			Save: func(s sums, w io.Writer) error { return gob.NewEncoder(w).Encode(s) },
			Load: func(r io.Reader) (sums, error) {
				s := sums{}
				return s, gob.NewDecoder(r).Decode(&s)
			},
		})
		return workload.NewFunc(node, "add", func(p point) string { return p.Series },
			func(ctx context.Context, _ clusterkit.FencingToken, p point) (struct{}, error) {
				return struct{}{}, state.Update(ctx, func(s sums) error {
					s[p.Series] += p.Value
					return nil
				})
			})
	}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount, o.Failover.MinLease = 32, time.Second })
	for _, size := range []int{1, 1000, 100_000} {
		points := make([]point, size)
		for i := range points {
			points[i] = point{Series: fmt.Sprint("tenant/metric-", rand.IntN(10_000)), Value: 1}
		}
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			b.ReportAllocs()
			b.SetParallelism(6)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if err := c.App(0).CallMany(b.Context(), points)[0].Err; err != nil {
						b.Error(err)
					}
				}
			})
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*size), "ns/item")
		})
	}
}
