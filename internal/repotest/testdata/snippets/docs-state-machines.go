// This file declares the names that the snippets of docs/state-machines.md use without introducing them.
package snippets

import (
	"database/sql"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

type Deposit struct{ Amount int }

type Receipt struct {
	Balance int
	Refused bool
}

type Ledger struct {
	Balances map[string]int
	Fees     map[string]int
	Last     uint64
}

type Database struct {
	db *sql.DB
	tx *sql.Tx
}

var (
	ledgers    *statemachine.Proposer[Deposit, Receipt]
	paymentID  string
	ck         *clusterkit.ClusterKit
	openLedger func(string) (statemachine.Machine[Deposit, Receipt], error)
)
