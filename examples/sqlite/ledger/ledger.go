// Package ledger keeps the accounts of many tenants in SQLite, as a state machine that ClusterKit replicates.
//
// Suppose that the tenant "acme" adds an entry of 100, and then tries to add one of -130. The first command returns
// [Accepted] and the balance 100. The second returns [Overdraft] and the same balance. That rejection is a [Result]
// and not an error, because every replica decides it in the same way. An error means that one replica's storage failed.
//
// The state machine is in machine.go, and the ledger's rules are in rules.go and the directory schema.
package ledger

import (
	"context"
	"time"
)

// Change is the ledger's command: it adds or deletes one entry. The command's key is the tenant.
type Change struct {
	// ID identifies the entry among those of its tenant.
	ID string
	// Amount is what the entry adds to the balance, in cents. It is negative for a withdrawal. A delete ignores it.
	Amount int64
	// Delete removes the entry, and takes its amount out of the balance.
	Delete bool
	// Parent is the ID of the entry that a new one belongs to, or empty. Set it only once the ledger has
	// VersionWithParents, because an older build cannot decode the command.
	Parent string
}

// Outcome says whether the ledger has accepted a Change, or why it has not.
type Outcome string

// The outcomes. Only an accepted Change has an effect.
const (
	// Accepted means that the entry was added or deleted.
	Accepted Outcome = "accepted"
	// Overdraft means that the balance would become negative.
	Overdraft Outcome = "overdraft"
	// Overflow means that the balance would not fit in an int64.
	Overflow Outcome = "overflow"
	// DuplicateEntry means that the tenant already has an entry with the ID.
	DuplicateEntry Outcome = "duplicate-entry"
	// UnknownEntry means that the entry to delete does not exist.
	UnknownEntry Outcome = "unknown-entry"
	// MissingParent means that the parent does not exist, or that the entry to delete is the parent of another.
	MissingParent Outcome = "missing-parent"
	// NeedsUpgrade means that the Change has a Parent, but the ledger is below VersionWithParents.
	NeedsUpgrade Outcome = "needs-upgrade"
	// Invalid means that the Change violates any other constraint of the schema.
	Invalid Outcome = "invalid"
)

// Result is the ledger's response to a Change.
type Result struct {
	Outcome Outcome `json:"outcome"`
	// Balance is the tenant's balance after the command, in cents.
	Balance int64 `json:"balance"`
}

// Entry is one deposit or withdrawal.
type Entry struct {
	ID string `json:"id"`
	// Amount is in cents.
	Amount int64 `json:"amount"`
	// Time is when the primary received the entry, to the millisecond. It is the same on every replica.
	Time time.Time `json:"time"`
	// Parent is the ID of the entry that this one belongs to, or empty.
	Parent string `json:"parent,omitempty"`
}

// Account is the state of one tenant.
type Account struct {
	// Balance is the sum of the entries, in cents.
	Balance int64 `json:"balance"`
	// Entries are sorted by ID.
	Entries []Entry `json:"entries"`
}

// Account returns a tenant's balance and all its entries. An unknown tenant has an empty account.
// It may run while commands are applied: one query reads all tables, so it sees them at the same moment.
func (l *Ledger) Account(ctx context.Context, tenant string) (Account, error) {
	query := `SELECT balance, id, amount, time, '' FROM balances JOIN entries USING (tenant)
		WHERE tenant = ? ORDER BY id`
	if l.version >= VersionWithParents {
		query = `SELECT balance, id, amount, time, coalesce(parent, '') FROM balances JOIN entries USING (tenant)
			LEFT JOIN parents USING (tenant, id) WHERE tenant = ? ORDER BY id`
	}
	rows, err := l.QueryContext(ctx, query, tenant)
	if err != nil {
		return Account{}, err
	}
	defer rows.Close()
	account := Account{Entries: []Entry{}}
	for rows.Next() {
		var entry Entry
		var milliseconds int64
		if err := rows.Scan(&account.Balance, &entry.ID, &entry.Amount, &milliseconds, &entry.Parent); err != nil {
			return Account{}, err
		}
		entry.Time = time.UnixMilli(milliseconds).UTC()
		account.Entries = append(account.Entries, entry)
	}
	return account, rows.Err()
}
