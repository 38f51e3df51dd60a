package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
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

func ExampleQuery_AskAll() {
	dir, err := os.MkdirTemp("", "statemachine-example")
	exitOnError(err)
	defer func() { exitOnError(os.RemoveAll(dir)) }()
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	exitOnError(err)
	ledgers := statemachine.New(node, "ledger", openLedger)
	search := statemachine.NewQuery(ledgers, "search",
		func(_ context.Context, l *Ledger, key string, atLeast int) (accounts []string, _ error) {
			if key != "" { // A client that may read only this key must not see other accounts.
				return nil, errors.New("this query reads all accounts: use AskAll")
			}
			for account, balance := range l.Balances {
				if balance >= atLeast {
					accounts = append(accounts, account)
				}
			}
			return accounts, nil
		})
	exitOnError(node.Start())
	defer func() { exitOnError(node.Stop()) }()
	ctx := context.Background()
	exitOnError(node.WaitReady(ctx))

	for account, amount := range map[string]int{"alice": 100, "bob": 20, "carol": 70} {
		_, err = ledgers.Propose(ctx, account, Deposit{Amount: amount})
		exitOnError(err)
	}
	answers, err := search.AskAll(ctx, 50) // Each partition answers with its own accounts.
	exitOnError(err)
	accounts := slices.Concat(answers...)
	slices.Sort(accounts)
	fmt.Println(accounts)
	// Output: [alice carol]
}
