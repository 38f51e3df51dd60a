package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// faultyLedger cannot apply a deposit of 13.
type faultyLedger struct{ *Ledger }

func (l faultyLedger) Apply(command statemachine.Command[Deposit]) (Receipt, error) {
	if command.Value.Amount == 13 {
		return Receipt{}, errors.New("a bug")
	}
	return l.Ledger.Apply(command)
}

func Example_skipCommand() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", func(dir string) (faultyLedger, error) {
		ledger, err := openLedger(dir)
		return faultyLedger{ledger}, err
	})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))

	_, err = ledgers.Propose(ctx, "alice", Deposit{Amount: 13})
	fmt.Println("stopped:", errors.Is(err, statemachine.ErrStopped))

	description, err := replica.AdminOf(node).DescribeTable(ctx, "ledger")
	exitOnError(err)
	for _, r := range description.Replicas {
		if r.Primary && r.FailedCommand != 0 {
			partition := node.Snapshot().Partitions[r.Partition]
			exitOnError(replica.AdminOf(node).SkipCommand(ctx, "ledger", partition.ID, r.FailedCommand, false))
		}
	}
	fmt.Println(ledgers.Propose(ctx, "alice", Deposit{Amount: 100}))
	// Output:
	// stopped: true
	// {100 false} <nil>
}
