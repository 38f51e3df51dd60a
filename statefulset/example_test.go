package statefulset_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/statefulset"
)

// In a pod, the options come from clusterkit.OptionsFromEnv, and Run lasts until SIGTERM. This node stops after one
// write. The directory examples/kubernetes/stateful has a whole program.
func ExampleRun() {
	dir, err := os.MkdirTemp("", "app")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "app-0", Bootstrap: true, DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		log.Fatal(err)
	}
	notes := replica.New[string](node, "notes", replica.Options{})

	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		if node.WaitReady(ctx) == nil {
			fmt.Println("write:", notes.Set(ctx, "greeting", "hello"))
		}
	}()
	fmt.Println("run:", statefulset.Run(ctx, node, nil))
	// Output:
	// write: <nil>
	// run: <nil>
}
