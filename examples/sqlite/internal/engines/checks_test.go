package engines

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

func TestCompare_FindsEachKindOfDifference(t *testing.T) {
	// read returns the rows of a ledger with one entry, after a statement has damaged it.
	read := func(damage string) Accounts {
		l, err := ledger.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		sale := ledger.Change{ID: "sale", Amount: 100}
		command := statemachine.Command[ledger.Change]{Index: 1, Time: time.Unix(1, 0), Key: "acme", Value: sale}
		if _, err := l.Apply(command); err != nil {
			t.Fatal(err)
		}
		if _, err := l.Exec(damage); err != nil {
			t.Fatal(err)
		}
		accounts, err := ReadAccounts(l.DB)
		if err != nil {
			t.Fatal(err)
		}
		return accounts
	}
	const noDamage = `SELECT 1`
	for damage, want := range map[string]string{
		noDamage:                          "<nil>",
		`DELETE FROM entries`:             "were acknowledged",
		`UPDATE entries SET amount = 99`:  "were acknowledged",
		`UPDATE entries SET time = 5`:     "different times",
		`DELETE FROM balances`:            "the balance 0",
		`UPDATE balances SET balance = 1`: "the balance 1",

		`INSERT INTO entries VALUES ('acme', 'deleted', 0, 0)`: "were acknowledged",
		`INSERT INTO entries VALUES ('bank', 'sale', 0, 0)`:    "not a tenant of this partition",
		`INSERT INTO balances VALUES ('bank', 0)`:              "not a tenant of this partition",
	} {
		replicas := map[string]Accounts{"node-1": read(noDamage), "node-2": read(damage)}
		err := Compare(map[string]Amounts{"acme": {"sale": 100}}, replicas)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", damage, err, want)
		}
	}
}

func TestLoad_ReportsAWrongResult(t *testing.T) {
	load := startLoad(func(context.Context, string, string, ledger.Change) (ledger.Result, error) {
		return ledger.Result{Outcome: ledger.Accepted, Balance: -1}, nil
	})
	awaitErr := load.Await(1)
	if _, stopErr := load.Stop(); awaitErr == nil || stopErr == nil {
		t.Errorf("Await returned %v and Stop returned %v, want errors", awaitErr, stopErr)
	}
}
