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

// ledgerSystems all run package ledger of examples/sqlite, so they have the same SQL and the same SQLite settings.
// They support only the workload deposit. ClusterKit's is in this module because SQLite takes long to compile.
var ledgerSystems = []cluster.System{
	system.OfMachine("ledger", ledger.Open, sumEntries,
		func(c system.MachineClient[ledger.Change, ledger.Result]) cluster.Client {
			return ledgerClient{ledgerReader: c, propose: func(ctx context.Context, d Deposit) (ledger.Result, error) {
				return c.Propose(ctx, d.Tenant, d.Change)
			}}
		}),
	raftSystem("raft-ledger", false),
	raftSystem("raft-ledger-batched", true),
}

var errOnlyDeposits = errors.New("a ledger stores no values: use the workload deposit")

// Deposit is a command with its key.
type Deposit struct {
	Tenant string
	Change ledger.Change
}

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

// ledgerReader is a cluster.Client without writes.
type ledgerReader interface {
	Get(ctx context.Context, tenant string) (string, error)
	Close() error
}

// ledgerClient implements cluster.Client and cluster.Depositor.
type ledgerClient struct {
	ledgerReader
	propose func(context.Context, Deposit) (ledger.Result, error)
}

func (c ledgerClient) Deposit(ctx context.Context, account, id string) (int64, error) {
	result, err := c.propose(ctx, Deposit{Tenant: account, Change: ledger.Change{ID: id, Amount: 1}})
	if err == nil && result.Outcome != ledger.Accepted {
		err = fmt.Errorf("the ledger has rejected a deposit of %s: %s", account, result.Outcome)
	}
	return result.Balance, err
}

func (ledgerClient) Set(context.Context, string, string) error { return errOnlyDeposits }
func (ledgerClient) Delete(context.Context, string) error      { return errOnlyDeposits }
