package ledger

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"modernc.org/sqlite"
	sqlite3 "modernc.org/sqlite/lib"
)

// writer is the one connection that changes a database. It knows nothing about ledgers, so you can copy this file.
// Its statements have no deadline, because an interrupted one would end the transaction.
type writer struct {
	conn     *sql.Conn
	prepared map[string]*sql.Stmt
}

func (w *writer) prepare(query string) (*sql.Stmt, error) {
	if statement, ok := w.prepared[query]; ok {
		return statement, nil
	}
	statement, err := w.conn.PrepareContext(context.Background(), query)
	if err == nil {
		w.prepared[query] = statement
	}
	return statement, err
}

func (w *writer) exec(query string, args ...any) error {
	statement, err := w.prepare(query)
	if err == nil {
		_, err = statement.Exec(args...)
	}
	return err
}

// get scans the only value that a statement returns.
func (w *writer) get(value any, query string, args ...any) error {
	statement, err := w.prepare(query)
	if err != nil {
		return err
	}
	return statement.QueryRow(args...).Scan(value)
}

// transact calls f in a transaction, and commits that unless f fails. After a panic, close the database.
func (w *writer) transact(f func() error) error {
	if err := w.exec(`BEGIN IMMEDIATE`); err != nil {
		return err
	}
	if err := f(); err != nil {
		return errors.Join(err, w.exec(`ROLLBACK`))
	}
	return w.exec(`COMMIT`)
}

// migrate runs a script, and sets user_version. It checks foreign keys only at the end: a script that rebuilds a table
// drops the old one, and ON DELETE CASCADE would then empty the tables that refer to it.
func (w *writer) migrate(version int, script string) error {
	if err := w.exec(`PRAGMA foreign_keys = OFF`); err != nil { // Inside a transaction, it would have no effect.
		return err
	}
	err := w.transact(func() error {
		if err := w.exec(fmt.Sprintf("PRAGMA user_version = %d; %s", version, script)); err != nil {
			return err
		}
		var orphans int
		if err := w.get(&orphans, `SELECT count(*) FROM pragma_foreign_key_check`); err != nil || orphans == 0 {
			return err
		}
		return fmt.Errorf("%d rows violate a foreign key: let the migration repair or delete them", orphans)
	})
	return errors.Join(err, w.exec(`PRAGMA foreign_keys = ON`))
}

// attempt calls f in a savepoint. If f fails or violates a deferred foreign key, attempt undoes its changes, and
// returns the reason as undone. After err, the transaction must not commit.
//
// Even one statement needs the savepoint, because a type error in a STRICT table can leave it half applied.
func (w *writer) attempt(f func() error) (undone, err error) {
	if err := w.exec(`SAVEPOINT attempt`); err != nil {
		return nil, err
	}
	if undone = f(); undone == nil {
		undone = w.conn.Raw(checkForeignKeys)
	}
	if undone != nil {
		if err := w.exec(`ROLLBACK TO attempt`); err != nil {
			return nil, errors.Join(undone, err)
		}
	}
	return undone, w.exec(`RELEASE attempt`)
}

var errForeignKey = errors.New("a deferred foreign key is violated")

// checkForeignKeys finds what would otherwise fail the commit of the whole batch. It reads a counter, whereas
// PRAGMA foreign_key_check would scan the tables.
func checkForeignKeys(conn any) error {
	violations, _, err := conn.(sqlite.DBStatus).Status(sqlite.DBStatusDeferredFKs, false)
	if violations > 0 {
		return errForeignKey
	}
	return err
}

// violation returns SQLite's extended result code, and whether it says that a value does not fit the schema.
func violation(err error) (code int, isViolation bool) {
	if failure, ok := errors.AsType[*sqlite.Error](err); ok {
		code = failure.Code()
	}
	return code, code&0xff == sqlite3.SQLITE_CONSTRAINT || code == sqlite3.SQLITE_MISMATCH
}

func (w *writer) close() (err error) {
	for _, statement := range w.prepared {
		err = errors.Join(err, statement.Close())
	}
	return errors.Join(err, w.conn.Close())
}
