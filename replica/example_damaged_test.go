package replica_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// A key that fails with ErrDamaged may exist, so a program must not treat it as absent.
func ExampleErrDamaged() {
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

	switch cart, err := carts.Get(context.Background(), "ann"); {
	case errors.Is(err, replica.ErrDamaged):
		fmt.Println("the cart is unavailable until it is repaired or set again")
	case errors.Is(err, replica.ErrNotFound):
		fmt.Println("there is no cart")
	default:
		exitOnError(err)
		fmt.Println(cart)
	}
	// Output: there is no cart
}
