package ipfsstore_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/adapters/ipfsstore"
	"github.com/skshohagmiah/clusterkit/replica"
)

func Example() {
	dir, err := os.MkdirTemp("", "ipfsstore")
	exitOnError(err)
	defer os.RemoveAll(dir)
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	store := ipfsstore.New(replica.New[[]byte](node, "blocks", replica.Options{}))
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()

	ctx := context.Background()
	exitOnError(store.Put(ctx, datastore.NewKey("/pins/b"), []byte("direct")))
	exitOnError(store.Put(ctx, datastore.NewKey("/pins/a"), []byte("recursive")))
	for entry, err := range datastore.QueryIter(ctx, store, query.Query{Prefix: "/pins"}) {
		exitOnError(err)
		fmt.Println(entry.Key, string(entry.Value))
	}
	// Output:
	// /pins/a recursive
	// /pins/b direct
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
