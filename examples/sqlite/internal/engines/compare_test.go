package engines

import (
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
)

// Accounts holds accounts by tenant.
type Accounts map[string]ledger.Account

// StateDir returns the directory in which a node runs its only state machine for a partition.
func StateDir(dataDir string, partition int) (string, error) {
	pattern := fmt.Sprintf("machines/*/%d/state-*", partition)
	dirs, err := fs.Glob(os.DirFS(dataDir), pattern)
	if err != nil {
		return "", err
	}
	if len(dirs) != 1 {
		return "", fmt.Errorf("%s has %d directories that match %s, want 1", dataDir, len(dirs), pattern)
	}
	return filepath.Join(dataDir, dirs[0]), nil
}

// ReadAccounts returns all rows of a ledger's database, including balances without entries and the reverse.
func ReadAccounts(db *sql.DB) (Accounts, error) {
	rows, err := db.Query(`
		SELECT tenant, coalesce(balance, 0), id, coalesce(amount, 0), coalesce(time, 0)
		FROM balances FULL JOIN entries USING (tenant) ORDER BY id`)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	accounts := make(Accounts)
	for rows.Next() {
		var (
			tenant                        string
			id                            sql.NullString
			balance, amount, milliseconds int64
		)
		if err := rows.Scan(&tenant, &balance, &id, &amount, &milliseconds); err != nil {
			return nil, err
		}
		entries := accounts[tenant].Entries
		if id.Valid {
			entries = append(entries, ledger.Entry{ID: id.String, Amount: amount, Time: time.UnixMilli(milliseconds)})
		}
		accounts[tenant] = ledger.Account{Balance: balance, Entries: entries}
	}
	return accounts, rows.Err()
}

// Compare checks the replicas of one partition, which it takes by the name of their node. Each must have exactly the
// acknowledged entries of the partition's tenants, with their sum as the balance. All must agree on the entries' times.
func Compare(acknowledged map[string]Amounts, replicas map[string]Accounts) error {
	nodes := slices.Sorted(maps.Keys(replicas))
	if len(nodes) == 0 {
		return errors.New("there is no replica")
	}
	for _, node := range nodes {
		for tenant := range replicas[node] {
			if _, ok := acknowledged[tenant]; !ok {
				return fmt.Errorf("%s has rows of %s, which is not a tenant of this partition", node, tenant)
			}
		}
		for tenant, want := range acknowledged {
			account, first := replicas[node][tenant], replicas[nodes[0]][tenant]
			got := make(Amounts)
			for _, entry := range account.Entries {
				got[entry.ID] = entry.Amount
			}
			switch {
			case !maps.Equal(got, want):
				return fmt.Errorf("%s has the entries %v for %s, but %v were acknowledged", node, got, tenant, want)
			case account.Balance != want.Balance():
				return fmt.Errorf("%s has the balance %d for %s, want %d",
					node, account.Balance, tenant, want.Balance())
			case !slices.EqualFunc(account.Entries, first.Entries, haveSameTime):
				return fmt.Errorf("%s and %s have different times for the entries of %s", nodes[0], node, tenant)
			}
		}
	}
	return nil
}

func haveSameTime(a, b ledger.Entry) bool { return a.Time.Equal(b.Time) }
