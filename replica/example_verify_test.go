package replica_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

func ExampleVerify() {
	dir, err := os.MkdirTemp("", "replica-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Storage: clusterkit.StorageVolatile,
		Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	carts := replica.New[string](node, "carts", replica.Options{})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	exitOnError(carts.Set(context.Background(), "ann", "tea"))

	report, err := replica.Verify(context.Background(), node, nil)
	exitOnError(err)
	fmt.Println(report.Partitions, "partitions,", len(report.Findings), "findings")
	// Output: 16 partitions, 0 findings
}
