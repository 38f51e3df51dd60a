package statemachine_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

func ExampleWithoutChecksum() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	ctx := context.Background()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	statemachine.New(node, "ledger", openLedger)
	// The program can compute the forecast again from the ledger, so it accepts that a faulty build could erase it.
	statemachine.New(node, "forecast", openLedger, statemachine.WithoutChecksum())
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	exitOnError(node.WaitReady(ctx))

	report, err := replica.Verify(ctx, node, nil)
	exitOnError(err)
	fmt.Println("not compared:", report.UncomparedMachines)
	// Output: not compared: [forecast]
}
