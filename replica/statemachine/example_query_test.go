package statemachine_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

func ExampleQuery() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openLedger)
	balances := statemachine.NewQuery(ledgers, "balance",
		func(_ context.Context, l *Ledger, account string, atLeast int) (int, error) {
			if l.Balances[account] < atLeast {
				return 0, statemachine.ErrNoAnswer
			}
			return l.Balances[account], nil
		})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))

	fmt.Println(balances.Ask(ctx, "alice", 50))
	var waiter sync.WaitGroup
	waiter.Go(func() { fmt.Println(balances.Wait(ctx, "alice", 50)) })
	_, err = ledgers.Propose(ctx, "alice", Deposit{Amount: 100})
	exitOnError(err)
	waiter.Wait()
	// Output:
	// 0 statemachine: the query has no answer yet
	// 100 <nil>
}
