package replica_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// An Admin lists, describes, alters and drops tables.
func ExampleAdmin() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "replica-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Storage: clusterkit.StorageVolatile,
		Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	replica.New[string](node, "sessions", replica.Options{TTL: time.Hour})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	exitOnError(node.WaitReady(ctx))
	admin := replica.AdminOf(node)

	tables, err := admin.Tables(ctx)
	exitOnError(err)
	for _, table := range tables {
		fmt.Println(table.Name, "is declared by", table.DeclaredBy)
	}

	exitOnError(admin.AlterTable(ctx, "sessions", replica.TableChange{TTL: new(2 * time.Hour)}))
	sessions, err := admin.DescribeTable(ctx, "sessions")
	exitOnError(err)
	fmt.Println(sessions.Differences["node-1"])

	if err := admin.DropTable(ctx, "sessions"); errors.Is(err, clusterkit.ErrConflict) {
		fmt.Println("remove the declaration before the drop")
	}
	// Output:
	// sessions is declared by [node-1]
	// [TTL is 2h0m0s in the table, but 1h0m0s in the program]
	// remove the declaration before the drop
}
