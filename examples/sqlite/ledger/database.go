package ledger

import (
	"cmp"
	"database/sql"
	_ "embed" // for the SQL files
	"errors"
	"net/url"
	"path/filepath"

	_ "modernc.org/sqlite" // registers the driver "sqlite"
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

// transact calls f in a transaction, and commits that unless f fails or panics.
func (l *Ledger) transact(f func(*sql.Tx) error) error {
	tx, err := l.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := f(tx); err != nil {
		return err
	}
	return tx.Commit()
}
