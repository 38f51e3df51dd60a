package ledger

import (
	"database/sql"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// Ledger holds the tenants of one partition. The embedded database provides Close. Use it only to read, because a
// write that is not a command would reach only one replica.
//
// Call the methods of the state machine one at a time, as ClusterKit does. Queries and saves may run concurrently.
type Ledger struct {
	*sql.DB
	apply *sql.Stmt // During a batch, it belongs to the batch's transaction.
}

// Applied returns the index of the last command in the database, or 0 if it is new.
func (l *Ledger) Applied() (index uint64, err error) {
	err = l.QueryRow(`SELECT log_index FROM last_command`).Scan(&index)
	return index, err
}

// Apply executes or rejects a change, and stores the command's index in the same statement.
func (l *Ledger) Apply(c statemachine.Command[Change]) (result Result, err error) {
	row := l.apply.QueryRow(c.Index, c.Time.UnixMilli(), c.Key, c.Value.ID, c.Value.Amount, c.Value.Delete)
	err = row.Scan(&result.Outcome, &result.Balance)
	return result, err
}

// Snapshot returns a function that copies the database into an empty directory. VACUUM INTO reads in one transaction,
// so the copy's index matches its rows even while commands continue.
func (l *Ledger) Snapshot() (save func(dir string) error) {
	return func(dir string) error {
		_, err := l.Exec(`VACUUM INTO ?`, filepath.Join(dir, FileName))
		return err
	}
}

// Batch puts the calls of Apply that apply makes into one transaction, so that they share the cost of its commit.
func (l *Ledger) Batch(apply func() error) error {
	defer func(outsideBatch *sql.Stmt) { l.apply = outsideBatch }(l.apply)
	return l.transact(func(tx *sql.Tx) error {
		l.apply = tx.Stmt(l.apply)
		return apply()
	})
}

// Sync makes all applied commands durable. A commit with synchronous=FULL syncs the whole WAL, provided that it writes
// a page, and setting user_version always does. A checkpoint is not enough: it can sync nothing while a snapshot reads.
func (l *Ledger) Sync() error {
	_, err := l.Exec(`PRAGMA synchronous = FULL; PRAGMA user_version = 0; PRAGMA synchronous = NORMAL`)
	return err
}
