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
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
)

// newExampleNode returns the only node of a new cluster, and a function that stops it and deletes its data.
func newExampleNode() (node *clusterkit.ClusterKit, cleanUp func()) {
	dir, err := os.MkdirTemp("", "replica-example")
	exitOnError(err)
	node, err = clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Storage: clusterkit.StorageVolatile,
		Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	return node, func() { exitOnError(errors.Join(node.Stop(), os.RemoveAll(dir))) }
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleNew() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	sessions := replica.New[string](node, "sessions", replica.Options{TTL: time.Hour})
	exitOnError(node.Start())

	ctx := context.Background()
	exitOnError(sessions.Set(ctx, "token", "ann"))
	fmt.Println(sessions.Get(ctx, "token"))
	_, err := sessions.Get(ctx, "other token")
	fmt.Println(errors.Is(err, replica.ErrNotFound))
	// Output:
	// ann <nil>
	// true
}

func ExampleOptions_wallClockTTL() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	tokens := replica.New[string](node, "tokens", replica.Options{TTL: time.Hour, WallClockTTL: true})
	exitOnError(node.Start())

	// Neither an outage nor a restore extends these tokens.
	ctx := context.Background()
	exitOnError(tokens.Set(ctx, "login", "ann"))
	exitOnError(tokens.Set(ctx, "reset", "ann", replica.WithTTL(time.Millisecond)))
	time.Sleep(20 * time.Millisecond)

	fmt.Println(tokens.Get(ctx, "login"))
	_, err := tokens.Get(ctx, "reset")
	fmt.Println(errors.Is(err, replica.ErrNotFound))
	// Output:
	// ann <nil>
	// true
}

func ExampleDial() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	replica.New[string](node, "sessions", replica.Options{TTL: time.Hour})
	exitOnError(node.Start())

	// The rest usually runs in another program. It needs the HTTP address of any node.
	c, err := client.New([]string{node.Snapshot().Node("node-1").IP})
	exitOnError(err)
	defer func() { exitOnError(c.Close()) }()
	sessions, err := replica.Dial[string](c, "sessions", replica.Options{})
	exitOnError(err)

	ctx := context.Background()
	exitOnError(sessions.Set(ctx, "token", "ann"))
	entry, err := sessions.GetEntry(ctx, "token")
	exitOnError(err)
	fmt.Println(entry.Value, entry.TTL.Round(time.Minute))
	// Output: ann 1h0m0s
}

func ExampleTable_Update() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	carts := replica.New[[]string](node, "carts", replica.Options{})
	exitOnError(node.Start())

	for _, item := range []string{"tea", "milk"} {
		cart, err := carts.Update(context.Background(), "ann", func(cart *[]string, _ *replica.KeyState) error {
			*cart = append(*cart, item)
			return nil
		})
		exitOnError(err)
		fmt.Println(cart)
	}
	// Output:
	// [tea]
	// [tea milk]
}

func ExampleMethod() {
	const errSoldOut = replica.Error("sold out")
	node, cleanUp := newExampleNode()
	defer cleanUp()
	stock := replica.New[int](node, "stock", replica.Options{})
	take := replica.Method(stock, "take", func(left *int, _ *replica.KeyState, count int) (int, error) {
		if *left < count {
			return 0, errSoldOut
		}
		*left -= count
		return *left, nil
	})
	exitOnError(node.Start())

	ctx := context.Background()
	exitOnError(stock.Set(ctx, "tea", 3))
	fmt.Println(take(ctx, "tea", 2, replica.WithIdempotencyKey("order-1")))
	fmt.Println(take(ctx, "tea", 2, replica.WithIdempotencyKey("order-1"))) // A repetition has no effect.
	_, err := take(ctx, "tea", 2, replica.WithIdempotencyKey("order-2"))
	fmt.Println(errors.Is(err, errSoldOut))
	// Output:
	// 1 <nil>
	// 1 <nil>
	// true
}

func ExampleTable_SetMany() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	prices := replica.New[int](node, "prices", replica.Options{})
	exitOnError(node.Start())

	ctx := context.Background()
	err := prices.SetMany(ctx, map[string]int{"tea": 4, "milk": 2})
	if failed, ok := errors.AsType[replica.KeyErrors](err); ok {
		fmt.Println(len(failed), "keys failed, and the others were stored")
	}
	fmt.Println(prices.GetMany(ctx, "tea", "milk", "coffee"))
	// Output: map[milk:2 tea:4] <nil>
}

// The error of a batch describes the whole call, and KeyErrors has the outcome of each key that failed.
func ExampleKeyErrors() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	files := replica.New[[]byte](node, "files", replica.Options{})
	exitOnError(node.Start())

	err := files.SetMany(context.Background(), map[string][]byte{
		"note": []byte("buy tea"),
		"film": make([]byte, replica.MaxValueBytes+1),
	})
	fmt.Println("some keys may be stored:", errors.Is(err, replica.ErrUnknown))
	failed, _ := errors.AsType[replica.KeyErrors](err)
	for key, err := range failed {
		fmt.Println(key, "is too large:", errors.Is(err, replica.ErrTooLarge))
	}
	// Output:
	// some keys may be stored: true
	// film is too large: true
}
