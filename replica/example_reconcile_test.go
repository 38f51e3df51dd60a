package replica_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// The table is an outbox. The primary of each key sends its message, and then deletes the key.
func ExampleTable_Reconcile() {
	dir, err := os.MkdirTemp("", "outbox")
	if err != nil {
		log.Fatal(err)
	}
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		log.Fatal(err)
	}

	sent := make(chan string, 1)
	outbox := replica.New[string](node, "outbox", replica.Options{})
	outbox.Reconcile(func(ctx context.Context, id, message string) (time.Duration, error) {
		// After a failover the message may be sent again, so the receiver should ignore repeated IDs.
		select {
		case sent <- id + ": " + message:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		return 0, outbox.Delete(ctx, id)
	})
	if err := node.Start(); err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	if err := outbox.Set(ctx, "order-1042", "your order has shipped"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(<-sent)

	// A message whose function kept crashing the process would be listed here.
	parked, err := outbox.Parked(ctx)
	fmt.Println("parked:", parked)

	if err := errors.Join(err, node.Stop(), os.RemoveAll(dir)); err != nil {
		log.Fatal(err)
	}
	// Output:
	// order-1042: your order has shipped
	// parked: []
}
