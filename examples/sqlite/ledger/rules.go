package ledger

import (
	"cmp"
	"database/sql"
	"errors"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// change executes a command, and returns the new balance. The constraints of the schema refuse an invalid one.
// It reads what a statement has written with RETURNING, because LastInsertId can depend on the connection's past.
func (l *Ledger) change(c statemachine.Command[Change]) (balance int64, err error) {
	tenant, id, amount := c.Key, c.Value.ID, c.Value.Amount
	if c.Value.Delete {
		err = l.writer.get(&amount, `DELETE FROM entries WHERE tenant = ? AND id = ? RETURNING -amount`, tenant, id)
	} else {
		err = l.addEntry(c)
	}
	if err != nil {
		return 0, err
	}
	err = l.writer.get(&balance, `REPLACE INTO balances VALUES (?1, ?2 + (`+balanceSQL+`)) RETURNING balance`,
		tenant, amount)
	return balance, err
}

const balanceSQL = `SELECT coalesce((SELECT balance FROM balances WHERE tenant = ?1), 0)`

var errNeedsUpgrade = errors.New("the schema has no parents yet")

func (l *Ledger) addEntry(c statemachine.Command[Change]) error {
	err := l.writer.exec(`INSERT INTO entries (tenant, id, amount, time) VALUES (?, ?, ?, ?)`,
		c.Key, c.Value.ID, c.Value.Amount, c.Time.UnixMilli())
	switch {
	case err != nil || c.Value.Parent == "":
		return err
	case c.Version < VersionWithParents:
		return errNeedsUpgrade
	}
	return l.writer.exec(`INSERT INTO parents (tenant, id, parent) VALUES (?, ?, ?)`, c.Key, c.Value.ID, c.Value.Parent)
}

var constraintOutcomes = map[int]Outcome{
	sqlite3.SQLITE_CONSTRAINT_PRIMARYKEY: DuplicateEntry,
	sqlite3.SQLITE_CONSTRAINT_CHECK:      Overdraft,
	sqlite3.SQLITE_CONSTRAINT_DATATYPE:   Overflow, // SQLite turns an integer that overflows into a float.
}

// rejection returns the outcome for an error that the command itself has caused, and that every replica therefore gets.
// Any other error, such as a full disk, must stop this replica: the others may have accepted the command.
func rejection(err error) (_ Outcome, isRejection bool) {
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return UnknownEntry, true
	case errors.Is(err, errForeignKey):
		return MissingParent, true
	case errors.Is(err, errNeedsUpgrade):
		return NeedsUpgrade, true
	}
	code, isViolation := violation(err)
	return cmp.Or(constraintOutcomes[code], Invalid), isViolation
}
