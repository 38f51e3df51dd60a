package ledger

import (
	"cmp"
	"database/sql"
	_ "embed" // for the SQL files
	"errors"
	"net/url"
	"path/filepath"

	_ "modernc.org/sqlite" // registers the driver "sqlite"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// FileName is the name of the database in a ledger's directory.
const FileName = "ledger.db"

// In WAL mode, reads and snapshots do not block commands. With synchronous=NORMAL, a commit does not wait for the disk.
// A power failure can then undo the commands since the last Sync, and ClusterKit applies them again from its log.
const options = "?_journal_mode=WAL&_synchronous=NORMAL&_busy_timeout=10000" +
	"&_txlock=immediate&_pragma=temp_store(MEMORY)"

//go:embed schema.sql
var schemaSQL string

//go:embed apply.sql
var applySQL string

// Ledger holds the tenants of one partition. The embedded database provides Close. Use it only to read, because a
// write that is not a command would reach only one replica.
//
// Call the methods of the state machine one at a time, as ClusterKit does. Queries and saves may run concurrently.
type Ledger struct {
	*sql.DB
	apply *sql.Stmt // During a batch, it belongs to the batch's transaction.
}

// Open opens the ledger in dir. The directory is empty, or holds an earlier ledger or a snapshot.
func Open(dir string) (*Ledger, error) {
	db, err := sql.Open("sqlite", "file:"+url.PathEscape(filepath.Join(dir, FileName))+options)
	if err != nil {
		return nil, err
	}
	_, schemaErr := db.Exec(schemaSQL)
	apply, prepareErr := db.Prepare(applySQL)
	if err := cmp.Or(schemaErr, prepareErr); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &Ledger{DB: db, apply: apply}, nil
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
	tx, err := l.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	outsideBatch := l.apply
	defer func() { l.apply = outsideBatch }()
	l.apply = tx.Stmt(outsideBatch)
	if err := apply(); err != nil {
		return err
	}
	return tx.Commit()
}

// Sync makes all applied commands durable. A commit with synchronous=FULL syncs the whole WAL, provided that it writes
// a page, and setting user_version always does. A checkpoint is not enough: it can sync nothing while a snapshot reads.
func (l *Ledger) Sync() error {
	_, err := l.Exec(`PRAGMA synchronous = FULL; PRAGMA user_version = 0; PRAGMA synchronous = NORMAL`)
	return err
}
