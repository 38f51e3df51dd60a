package valkeyriestore_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/kvtools/valkeyrie/store"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/valkeyriestore"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

func Example() {
	dir, err := os.MkdirTemp("", "valkeyriestore")
	exitOnError(err)
	defer os.RemoveAll(dir)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	values := replica.New[[]byte](node, "values", replica.Options{})
	locks := lock.New(node, "lock-queues")
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	kv := valkeyriestore.New(values, locks)
	defer kv.Close()

	ctx := context.Background()
	locker, err := kv.NewLock(ctx, "service/leader", &store.LockOptions{Value: []byte("node-1")})
	exitOnError(err)
	_, err = locker.Lock(ctx)
	exitOnError(err)
	exitOnError(kv.Put(ctx, "service/port", []byte("443"), nil))
	pairs, err := kv.List(ctx, "service", nil)
	exitOnError(err)
	for _, pair := range pairs {
		fmt.Println(pair.Key, string(pair.Value))
	}
	exitOnError(locker.Unlock(ctx))
	// Output:
	// service/leader node-1
	// service/port 443
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
