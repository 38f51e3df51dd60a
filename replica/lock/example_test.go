package lock_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

func Example() {
	dir, err := os.MkdirTemp("", "lock")
	exitOnError(err)
	defer os.RemoveAll(dir)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	locks := lock.New(node, "locks")
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()

	ctx := context.Background()
	first, err := locks.Lock(ctx, "report")
	exitOnError(err)
	_, err = locks.TryLock(ctx, "report")
	fmt.Println(err)
	if err := first.Unlock(ctx); err != nil {
		log.Print(err)
	}
	fmt.Println("first holder:", first.Context().Err())

	second, err := locks.Lock(ctx, "report")
	exitOnError(err)
	defer second.Unlock(ctx)
	fmt.Println("higher token:", second.Token() > first.Token())
	// Output:
	// lock: the lock is held
	// first holder: context canceled
	// higher token: true
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
