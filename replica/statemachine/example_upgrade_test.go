package statemachine_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// FeeLedger is a Ledger that charges a fee from version 2 on. Its state keeps its form, so it needs no Migrate.
type FeeLedger struct{ *Ledger }

func openFeeLedger(dir string) (FeeLedger, error) {
	ledger, err := openLedger(dir)
	return FeeLedger{ledger}, err
}

func (l FeeLedger) Apply(command statemachine.Command[Deposit]) (Receipt, error) {
	if command.Version >= 2 {
		command.Value.Amount--
	}
	return l.Ledger.Apply(command)
}

func ExampleSet_Upgrade() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	ctx := context.Background()
	options := clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	}

	// The first build creates the machine with version 1.
	node, err := clusterkit.NewClusterKit(options)
	exitOnError(err)
	statemachine.New(node, "ledger", openLedger)
	exitOnError(node.Start())
	exitOnError(node.WaitReady(ctx))
	exitOnError(node.Stop())

	// The second build follows the old rules until the upgrade.
	node, err = clusterkit.NewClusterKit(options)
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openFeeLedger, statemachine.WithVersion(2))
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	exitOnError(node.WaitReady(ctx))
	fmt.Println(ledgers.Propose(ctx, "alice", Deposit{Amount: 100}))
	exitOnError(ledgers.Upgrade(ctx))
	fmt.Println(ledgers.Propose(ctx, "alice", Deposit{Amount: 100}))
	// Output:
	// {100 false} <nil>
	// {199 false} <nil>
}
