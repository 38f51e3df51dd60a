package replica

import (
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

type countedTables struct {
	node           *clusterkit.ClusterKit
	counted, other *Table[int]
}

func TestCountLocal_CountsOneTableOnEveryReplica(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) countedTables {
		return countedTables{node, New[int](node, "a", Options{TTL: time.Hour}), New[int](node, "ab", Options{})}
	}
	runLab(t, 3, false, declare, func(l *lab[countedTables]) {
		t, ctx := l.T, l.T.Context()
		first := l.Running()[1].App
		want := make(map[int]int)
		for i := range 200 {
			key := strconv.Itoa(i)
			for _, table := range []*Table[int]{first.counted, first.other} {
				if err := table.Set(ctx, key, i, WithIdempotencyKey("set")); err != nil {
					t.Fatal(err)
				}
			}
			partition, _ := first.counted.Partition(key)
			want[partition]++
		}
		time.Sleep(time.Second) // In virtual time, the followers apply the last write.
		followers := 0
		for _, node := range l.Running() {
			got, err := node.App.counted.CountLocal(ctx)
			if err != nil || !maps.Equal(got, want) {
				t.Errorf("CountLocal = %v, %v; want %v", got, err, want)
			}
			stats, err := Stats(node.App.node)
			if err != nil {
				t.Fatal(err)
			}
			for _, list := range stats.Followers {
				followers += len(list)
			}
		}
		if followers != 2*len(want) {
			t.Errorf("Stats lists %d followers of %d partitions, want 2 for each", followers, len(want))
		}
	})
}
