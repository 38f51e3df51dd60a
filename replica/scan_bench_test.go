package replica_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
)

// BenchmarkScan times forward scans of 50,000 rows on one node with a disk. "make bench ARGS=scan" has reverse scans.
func BenchmarkScan(b *testing.B) {
	const rows = 50_000
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "10.0.0.1:8080", DataDir: b.TempDir(),
		Network: simnet.New(1).Host("10.0.0.1"), Logger: slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{Insecure: true},
	})
	if err != nil {
		b.Fatal(err)
	}
	table := replica.New[string](node, "rows", replica.Options{})
	if err := node.Start(); err != nil {
		b.Fatal(err)
	}
	defer func() { _ = node.Stop() }()
	for _, keys := range []struct{ name, prefix string }{{"tag", "{tag}/"}, {"partitions", "plain/"}} {
		values := make(map[string]string)
		for i := range rows {
			values[fmt.Sprintf("%s%08d", keys.prefix, i)] = strings.Repeat("v", 100)
		}
		if err := table.SetMany(b.Context(), values); err != nil {
			b.Fatal(err)
		}
		for _, limit := range []int{50, rows} {
			b.Run(fmt.Sprint(keys.name, "/", limit), func(b *testing.B) {
				for b.Loop() {
					for _, err := range table.Scan(b.Context(), keys.prefix, replica.Limit(limit)) {
						if err != nil {
							b.Fatal(err)
						}
					}
				}
			})
		}
	}
}
