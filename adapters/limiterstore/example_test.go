package limiterstore_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/ulule/limiter/v3"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/limiterstore"
	"github.com/skshohagmiah/clusterkit/replica"
)

func Example() {
	dir, err := os.MkdirTemp("", "limiterstore")
	exitOnError(err)
	defer os.RemoveAll(dir)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	store := limiterstore.New(replica.New[limiterstore.Window](node, "limits", replica.Options{}))
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()

	logins := limiter.New(store, limiter.Rate{Limit: 2, Period: time.Hour})
	for range 3 {
		state, err := logins.Get(context.Background(), "ann")
		exitOnError(err)
		fmt.Println("remaining:", state.Remaining, "refused:", state.Reached)
	}
	// Output:
	// remaining: 1 refused: false
	// remaining: 0 refused: false
	// remaining: 0 refused: true
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
