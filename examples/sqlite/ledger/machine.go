package ledger

import (
	"database/sql"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// Ledger holds the tenants of one partition. Use the embedded database only to read, because a write that is not a
// command would reach only one replica.
//
// Call the methods of the state machine one at a time, as ClusterKit does. Queries and saves may run concurrently.
type Ledger struct {
	*sql.DB
	writer  writer
	version int
}

// Applied returns the index of the last command in the database, or 0 if it is new.
func (l *Ledger) Applied() (index uint64, err error) {
	err = l.writer.get(&index, `SELECT log_index FROM progress`)
	return index, err
}

// Apply executes or rejects a change, and stores the command's index. The transaction of Batch makes the two atomic.
func (l *Ledger) Apply(c statemachine.Command[Change]) (Result, error) {
	result := Result{Outcome: Accepted}
	undone, err := l.writer.attempt(func() (err error) {
		result.Balance, err = l.change(c)
		return err
	})
	if err != nil {
		return Result{}, err
	}
	if undone != nil {
		var isRejection bool
		if result.Outcome, isRejection = rejection(undone); !isRejection {
			return Result{}, undone
		}
		if err := l.writer.get(&result.Balance, balanceSQL, c.Key); err != nil {
			return Result{}, err
		}
	}
	return result, l.writer.exec(`UPDATE progress SET log_index = ?`, c.Index)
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
func (l *Ledger) Batch(apply func() error) error { return l.writer.transact(apply) }

// Sync makes all applied commands durable. A commit with synchronous=FULL syncs the whole WAL, provided that it changes
// a page. A checkpoint is not enough: it can sync nothing while a snapshot reads.
func (l *Ledger) Sync() error {
	return l.writer.exec(`PRAGMA synchronous=FULL; UPDATE progress SET syncs = syncs + 1; PRAGMA synchronous=NORMAL`)
}
