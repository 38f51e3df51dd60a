package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// ledgerSystem runs package ledger of examples/sqlite, and supports only the workload deposit. It is in this module
// because SQLite takes long to compile.
var ledgerSystem = system.OfMachine("ledger", ledger.Open, sumEntries,
	func(c system.MachineClient[ledger.Change, ledger.Result]) cluster.Client { return ledgerClient{c} })

var errOnlyDeposits = errors.New("a ledger stores no values: use the workload deposit")

// sumEntries is the read of a cluster.Depositor. It adds up the rows, and does not trust the stored balance.
func sumEntries(ctx context.Context, l *ledger.Ledger, tenant string) (string, error) {
	account, err := l.Account(ctx, tenant)
	if err != nil || len(account.Entries) == 0 {
		return "", err
	}
	var sum int64
	for _, entry := range account.Entries {
		sum += entry.Amount
	}
	return strconv.FormatInt(sum, 10), nil
}

// ledgerClient implements cluster.Client and cluster.Depositor.
type ledgerClient struct {
	system.MachineClient[ledger.Change, ledger.Result]
}

func (c ledgerClient) Deposit(ctx context.Context, account, id string) (int64, error) {
	result, err := c.Propose(ctx, account, ledger.Change{ID: id, Amount: 1})
	if err == nil && result.Outcome != ledger.Accepted {
		err = fmt.Errorf("the ledger has rejected a deposit of %s: %s", account, result.Outcome)
	}
	return result.Balance, err
}

func (ledgerClient) Set(context.Context, string, string) error { return errOnlyDeposits }
func (ledgerClient) Delete(context.Context, string) error      { return errOnlyDeposits }
