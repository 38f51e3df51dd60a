package replica

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// These tests log what two recoveries cost. To see the figures, run: go test -v -run TestRecoveryCost ./replica

const recoveryKeys = 10_000

type recoveryLab = lab[*Table[[]byte]]

// runRecovery runs a test on a balanced cluster whose table has recoveryKeys incompressible values.
func runRecovery(t *testing.T, nodes, partitions, valueBytes int, test func(l *recoveryLab)) {
	t.Parallel()
	adjust := func(o *clusterkit.Options) { o.Config.PartitionCount = partitions }
	setup := func(node *clusterkit.ClusterKit) *Table[[]byte] { return New[[]byte](node, "data", Options{}) }
	runLabWith(t, nodes, false, adjust, setup, func(l *recoveryLab) {
		time.Sleep(15 * time.Second) // The fast copies of a new cluster raise its limits for a while.
		l.Healthy()
		const writers = 100
		var group sync.WaitGroup
		for writer := range writers {
			group.Go(func() {
				random := rand.NewChaCha8([32]byte{byte(writer)})
				for key := writer; key < recoveryKeys; key += writers {
					value := make([]byte, valueBytes)
					_, _ = random.Read(value)
					if err := l.Running()[1].App.Set(l.T.Context(), fmt.Sprint(key), value); err != nil {
						l.T.Error(err)
						return
					}
				}
			})
		}
		group.Wait()
		l.Healthy()
		test(l)
	})
}

func TestRecoveryCost_OneOfThreeReturnsAfterTenMinutes(t *testing.T) {
	const valueBytes = 1000
	runRecovery(t, 3, 16, valueBytes, func(l *recoveryLab) {
		l.Crash(3)
		time.Sleep(10 * time.Minute)
		before := l.Net.SentTo(nodeIP(3))
		l.Start(3)
		l.Await(time.Minute, "node 3 is back", func() bool { return l.Running()[1].Kit.Snapshot().Active("node-3") })
		l.Healthy()
		sent := l.Net.SentTo(nodeIP(3)) - before
		share := float64(sent) / (recoveryKeys * valueBytes)
		l.T.Logf("node 3 has received %d bytes, %.4f times the data", sent, share)
		if share > 0.05 {
			l.T.Error("want at most 0.05 times")
		}
	})
}

func TestRecoveryCost_TwoOfFiveAreKilled(t *testing.T) {
	const partitions = 64
	for name, killed := range map[string][]int{"followers": {4, 5}, "with the leader": {1, 5}} {
		t.Run(name, func(t *testing.T) {
			runRecovery(t, 5, partitions, 100, func(l *recoveryLab) {
				l.Net.SetDelay(250*time.Microsecond, 0)
				table := l.Running()[2].App
				keys := make(map[int]string) // one for each partition
				for i := 0; len(keys) < partitions; i++ {
					partition, err := table.Partition(fmt.Sprint(i))
					must(l.T, err)
					keys[partition] = fmt.Sprint(i)
				}
				killedAt := time.Now()
				for _, node := range killed {
					l.Crash(node)
				}
				ctx, cancel := context.WithTimeout(l.T.Context(), 2*time.Minute)
				defer cancel()
				var group sync.WaitGroup
				for _, key := range keys {
					group.Go(func() {
						for ctx.Err() == nil && table.Set(ctx, key, nil) != nil {
							time.Sleep(10 * time.Millisecond)
						}
					})
				}
				group.Wait()
				outage := time.Since(killedAt)
				l.T.Logf("every partition has accepted a write after %v", outage.Round(time.Millisecond))
				if outage > 3*time.Second {
					l.T.Error("want at most 3 s")
				}
			})
		})
	}
}
