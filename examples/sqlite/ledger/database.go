package ledger

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
)

// FileName is the name of the database in a ledger's directory.
const FileName = "ledger.db"

// In WAL mode, reads and snapshots do not block commands. With synchronous=NORMAL, a commit does not wait for the disk.
// A power failure can then undo the commands since the last Sync, and ClusterKit applies them again from its log.
const options = "?_journal_mode=WAL&_synchronous=NORMAL&_busy_timeout=10000" +
	"&_pragma=foreign_keys(ON)&_pragma=temp_store(MEMORY)"

// The versions of the ledger. Each has a file in the directory schema, which must never change once it is deployed.
const (
	// VersionWithParents is the first one that accepts Change.Parent.
	VersionWithParents = 2
	// LatestVersion is the argument for statemachine.WithVersion.
	LatestVersion = 2
)

//go:embed schema
var schema embed.FS

// Open opens the ledger in dir. The directory is empty, or holds an earlier ledger or a snapshot.
// A new ledger has version 1. Open never migrates further, because the previous build could then not return.
func Open(dir string) (*Ledger, error) {
	db, err := sql.Open("sqlite", "file:"+url.PathEscape(filepath.Join(dir, FileName))+options)
	if err != nil {
		return nil, err
	}
	conn, err := db.Conn(context.Background())
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	l := &Ledger{DB: db, writer: writer{conn: conn, prepared: map[string]*sql.Stmt{}}}
	if err = l.writer.get(&l.version, `PRAGMA user_version`); err == nil && l.version == 0 {
		err = l.Migrate(1)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Migrate changes the schema to the next version. After an upgrade, all replicas call it between the same two commands.
func (l *Ledger) Migrate(version int) error {
	script, err := schema.ReadFile(fmt.Sprintf("schema/%d.sql", version))
	if err != nil {
		return err
	}
	l.version = version
	return l.writer.migrate(version, string(script))
}

// Version returns the version of the schema.
func (l *Ledger) Version() int { return l.version }

// Close closes the database, which rolls back an unfinished transaction.
func (l *Ledger) Close() error { return errors.Join(l.writer.close(), l.DB.Close()) }
