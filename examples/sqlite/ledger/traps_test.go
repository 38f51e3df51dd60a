package ledger

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

func expectNumber(t *testing.T, ledger *Ledger, query string, want int64) {
	t.Helper()
	var got int64
	check(t, ledger.QueryRow(query).Scan(&got))
	if got != want {
		t.Errorf("%s: got %d, want %d", query, got, want)
	}
}

// expectOutcome applies a change of the tenant acme.
func expectOutcome(t *testing.T, ledger *Ledger, change Change, want Outcome) {
	t.Helper()
	command := statemachine.Command[Change]{Index: 1, Version: ledger.version, Key: "acme", Value: change}
	got, err := ledger.Apply(command)
	if err != nil || got.Outcome != want {
		t.Errorf("%+v: got %v, %v; want %s", change, got, err, want)
	}
}

// visitors is a machine that counts the visits of each key, and returns the ID of its row.
type visitors struct {
	*Ledger
	usesLastInsertID bool
}

func (v visitors) Apply(c statemachine.Command[bool]) (id int64, err error) {
	const upsert = `INSERT INTO visitors (name, visits) VALUES (?, 1) ON CONFLICT DO UPDATE SET visits = visits + 1`
	err = v.writer.exec(`CREATE TABLE IF NOT EXISTS visitors (id INTEGER PRIMARY KEY, name UNIQUE, visits);
		UPDATE progress SET log_index = ?`, c.Index)
	if err != nil {
		return 0, err
	}
	if !v.usesLastInsertID {
		err = v.writer.get(&id, upsert+` RETURNING id`, c.Key)
		return id, err
	}
	result, err := v.writer.conn.ExecContext(context.Background(), upsert, c.Key)
	if err != nil {
		return 0, err
	}
	return result.LastInsertId()
}

// recorder keeps the failure of machinetest.Check.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestTrap_LastInsertIDAfterAnUpsert(t *testing.T) {
	// run checks 12 commands, of which only one updates a row.
	run := func(t testing.TB, update int, usesLastInsertID bool) {
		commands := make([]statemachine.Command[bool], 12)
		for i := range commands {
			commands[i].Key = fmt.Sprint(i)
		}
		commands[update].Key = commands[0].Key
		machinetest.Check(t, func(dir string) (visitors, error) {
			ledger, err := Open(dir)
			return visitors{ledger, usesLastInsertID}, err
		}, commands, machinetest.WithPause(0))
	}
	run(t, 5, false)
	for update := 1; update <= 11; update++ {
		r := &recorder{TB: t}
		run(r, update, true)
		if !strings.Contains(r.failure, fmt.Sprintf("after each command: the result of commands[%d]", update)) {
			t.Errorf("with LastInsertId and an update in commands[%d], Check reports %q", update, r.failure)
		}
	}
}

func TestTrap_TypeErrorLeavesHalfAStatement(t *testing.T) {
	ledger := open(t, t.TempDir())
	check(t, ledger.writer.exec(`CREATE TABLE counters (id INTEGER PRIMARY KEY, n INTEGER) STRICT;
		INSERT INTO counters VALUES (1, 0), (2, 9223372036854775807)`))
	increment := func() error { return ledger.writer.exec(`UPDATE counters SET n = n + 1`) }
	expectOverflow := func(err error) {
		if outcome, isRejection := rejection(err); !isRejection || outcome != Overflow {
			t.Errorf("got %v, want an overflow", err)
		}
	}
	check(t, ledger.Batch(func() error {
		undone, err := ledger.writer.attempt(increment)
		expectOverflow(undone)
		return err
	}))
	expectNumber(t, ledger, `SELECT n FROM counters WHERE id = 1`, 0)

	// Without the savepoint, the failed statement has changed its first row.
	check(t, ledger.Batch(func() error {
		expectOverflow(increment())
		return nil
	}))
	expectNumber(t, ledger, `SELECT n FROM counters WHERE id = 1`, 1)
}

func TestTrap_DeferredForeignKeyFailsTheCommit(t *testing.T) {
	ledger := open(t, t.TempDir())
	check(t, ledger.Migrate(VersionWithParents))
	tip, deleteSale := Change{ID: "tip", Amount: 1, Parent: "sale"}, Change{ID: "sale", Delete: true}
	check(t, ledger.Batch(func() error {
		expectOutcome(t, ledger, tip, MissingParent) // The next command would satisfy the key, but only in this batch.
		expectOutcome(t, ledger, Change{ID: "sale", Amount: 100}, Accepted)
		expectOutcome(t, ledger, tip, Accepted)
		expectOutcome(t, ledger, deleteSale, MissingParent)
		return nil
	}))
	expectNumber(t, ledger, `SELECT sum(amount) FROM entries`, 101)

	// Without the check, the command succeeds and its batch fails.
	err := ledger.Batch(func() error {
		_, err := ledger.change(statemachine.Command[Change]{Key: "acme", Value: deleteSale})
		check(t, err)
		return nil
	})
	if !strings.Contains(fmt.Sprint(err), "FOREIGN KEY") {
		t.Errorf("the commit returned %v, want a violated foreign key", err)
	}
}

func TestTrap_SyncErasesUserVersion(t *testing.T) {
	dir, snapshot := t.TempDir(), t.TempDir()
	ledger := open(t, dir)
	check(t, errors.Join(ledger.Migrate(2), ledger.Sync(), ledger.Snapshot()(snapshot)))
	expectNumber(t, open(t, dir), `PRAGMA user_version`, 2)
	expectNumber(t, open(t, snapshot), `PRAGMA user_version`, 2)

	// If Sync forced its write in this way, the next Open would repeat the first migration.
	check(t, ledger.writer.exec(`PRAGMA user_version = 0`))
	if _, err := Open(dir); !strings.Contains(fmt.Sprint(err), "already exists") {
		t.Errorf("Open returned %v, want a failed migration", err)
	}
}

func TestTrap_RebuildingATableDeletesItsChildren(t *testing.T) {
	const rebuild = `CREATE TABLE rebuilt (tenant, id, amount, time, PRIMARY KEY (tenant, id));
		INSERT INTO rebuilt SELECT * FROM entries; DROP TABLE entries; ALTER TABLE rebuilt RENAME TO entries`
	ledger := open(t, t.TempDir())
	check(t, ledger.Migrate(VersionWithParents))
	expectOutcome(t, ledger, Change{ID: "sale"}, Accepted)
	expectOutcome(t, ledger, Change{ID: "tip", Parent: "sale"}, Accepted)
	check(t, ledger.writer.migrate(3, rebuild))
	if err := ledger.writer.migrate(4, `DELETE FROM entries`); !strings.Contains(fmt.Sprint(err), "foreign key") {
		t.Errorf("a migration that leaves orphans returned %v", err)
	}
	expectNumber(t, ledger, `PRAGMA user_version`, 3)
	expectNumber(t, ledger, `SELECT count(*) FROM parents`, 1)

	// In an ordinary transaction, the same script loses the row.
	check(t, ledger.Batch(func() error { return ledger.writer.exec(rebuild) }))
	expectNumber(t, ledger, `SELECT count(*) FROM parents`, 0)
}

func TestApply_RejectsAnyConstraintButNotAFullDisk(t *testing.T) {
	ledger := open(t, t.TempDir())
	check(t, ledger.writer.exec(`CREATE UNIQUE INDEX amounts ON entries (amount); PRAGMA max_page_count = 1`))
	err := ledger.Batch(func() error {
		expectOutcome(t, ledger, Change{ID: "sale", Amount: 5}, Accepted)
		expectOutcome(t, ledger, Change{ID: "gift", Amount: 5}, Invalid)
		return deposit(ledger, 2, strings.Repeat("long", 1000))
	})
	if !strings.Contains(fmt.Sprint(err), "full") {
		t.Errorf("got %v, want a full disk", err)
	}
	expectNumber(t, ledger, `SELECT log_index FROM progress`, 0)
}
