package cache_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
)

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "cache")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", DataDir: dir, Storage: clusterkit.StorageNone, Logger: slog.New(slog.DiscardHandler),
		HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		log.Fatal(err)
	}

	var database sync.Map
	database.Store("7", "Ada")
	loadName := func(_ context.Context, id string) (string, error) {
		name, found := database.Load(id)
		if !found {
			return "", cache.ErrNotFound
		}
		return name.(string), nil
	}
	names := cache.New(ck, "names", cache.Options{MaxBytes: 256 << 20, TTL: time.Minute}, loadName)
	if err := ck.Start(); err != nil {
		log.Fatal(err)
	}
	defer ck.Stop()
	if err := ck.WaitReady(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.Get(ctx, "7"))

	// Write to the database first, and then invalidate.
	database.Store("7", "Grace")
	if err := names.Invalidate(ctx, "7"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(names.Get(ctx, "7"))

	_, err = names.Get(ctx, "8")
	fmt.Println(errors.Is(err, cache.ErrNotFound))
	// Output:
	// Ada <nil>
	// Grace <nil>
	// true
}
