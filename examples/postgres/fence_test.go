//go:build postgres

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/store"
)

// call is a use of the database. Before it, partition 1 has the color red, and the bookmark is "first".
type call func(ctx context.Context, db *database) error

func applyColor(color string) call {
	return func(ctx context.Context, db *database) error {
		return db.Apply(ctx, []store.Change{set(1, "color", color)})
	}
}

func splitAll(from int) call {
	return func(ctx context.Context, db *database) error {
		return db.Split(ctx, clusterkit.Split{From: from, Into: 3, Locate: func(string) int { return 3 }})
	}
}

func loadColor(ctx context.Context, db *database) error {
	const saved = `["partition","key","value"]` + "\n\\N\t\\N\t\\N\n1\tcolor\tgreen\n"
	return db.Load(ctx, 1, strings.NewReader(saved))
}

func getColor(ctx context.Context, db *database) error {
	_, err := db.get(ctx, 1, "color")
	return err
}

var writingCalls = map[string]call{
	"Apply":        applyColor("green"),
	"Load":         loadColor,
	"Drop":         func(ctx context.Context, db *database) error { return db.Drop(ctx, 1) },
	"Split":        splitAll(1),
	"SwapBookmark": func(ctx context.Context, db *database) error { return db.SwapBookmark(ctx, "first", "second") },
}

// fenceTest is a server that its node reaches through a relay.
type fenceTest struct {
	*server
	ctx   context.Context
	relay *relay
}

// onEachPath runs a test with a relay before the server, and with one before PgBouncer.
func onEachPath(t *testing.T, test func(t *testing.T, f *fenceTest)) {
	t.Parallel()
	t.Run("directly", func(t *testing.T) {
		ctx, s, _ := openTestDatabase(t)
		test(t, &fenceTest{s, ctx, startRelay(t, s.dir+"/.s.PGSQL.5432", "")})
	})
	t.Run("behind PgBouncer", func(t *testing.T) {
		ctx, s, _ := openTestDatabase(t)
		s.startPgBouncer()
		test(t, &fenceTest{s, ctx, startRelay(t, s.dir+"/.s.PGSQL.6432", pgBouncerOption)})
	})
}

// reset restores the rows, and opens the database as a new process does.
func (f *fenceTest) reset() *database {
	f.exec("kv", "DELETE FROM kv; INSERT INTO kv VALUES (-1, '', 'first'), (1, 'color', 'red')")
	db, err := openDatabase(f.ctx, f.relay.url)
	must(f.t, err)
	return db
}

// contents returns all rows, with the bookmark.
func (f *fenceTest) contents() (rows string) {
	f.scan(f.ctx, "SELECT coalesce(string_agg(kv::text, ' ' ORDER BY partition, key), '') FROM kv", &rows)
	return rows
}

// delayCommit makes a write of green fail, whose request stays in the relay.
func (f *fenceTest) delayCommit(db *database, partition int) {
	f.relay.holdFirst(func(request []byte) bool { return bytes.Contains(request, []byte("green")) })
	if db.Apply(f.ctx, []store.Change{set(partition, "color", "green")}) == nil {
		f.t.Fatal("a write has succeeded that the server has not received")
	}
}

func TestFence_NoDelayedRequestChangesWhatWasRead(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		for name, write := range writingCalls {
			for position := 1; ; position++ {
				db, requests := f.reset(), 0
				f.relay.holdFirst(func([]byte) bool { requests++; return requests == position })
				err := write(f.ctx, db)
				if !f.relay.stopHolding() {
					must(t, err)
					db.close()
					if position == 1 {
						t.Fatalf("%s has sent no request", name)
					}
					break
				}
				must(t, getColor(f.ctx, db))
				want := f.contents()
				f.relay.deliver()
				if got := f.contents(); got != want {
					t.Errorf("request %d of %s has changed the rows from %s to %s", position, name, want, got)
				}
				db.close()
			}
		}
	})
}

func TestFence_PrecedesEveryLaterCall(t *testing.T) {
	laterCalls := map[string]call{
		"Apply": applyColor("blue"), "Load": loadColor, "Drop": writingCalls["Drop"], "Split": splitAll(2),
		"Save": func(ctx context.Context, db *database) error { return db.Save(ctx, 2, io.Discard) },
	}
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		laterCalls := maps.Clone(laterCalls)
		laterCalls["a restart"] = func(ctx context.Context, _ *database) error {
			next, err := openDatabase(ctx, f.relay.url)
			if err == nil {
				next.close()
			}
			return err
		}
		for name, later := range laterCalls {
			db := f.reset()
			f.delayCommit(db, 2)
			must(t, later(f.ctx, db))
			want := f.contents()
			f.relay.deliver()
			if got := f.contents(); got != want {
				t.Errorf("after %s, the rows have changed from %s to %s", name, want, got)
			}
			db.close()
		}

		// This is the control: without a later call, the delayed request commits.
		db := f.reset()
		defer db.close()
		f.delayCommit(db, 1)
		f.relay.deliver()
		wantRows(t, f.server, map[int]map[string]string{1: {"color": "green"}})
	})
}

// Otherwise the row could arrive after Load has deleted the old ones.
func TestFence_PrecedesTheFirstStatementOfLoad(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		db := f.reset()
		defer db.close()
		var saved bytes.Buffer
		must(t, db.Save(f.ctx, 2, &saved))
		f.delayCommit(db, 2)
		must(t, db.Load(f.ctx, 2, io.MultiReader(&saved, interlude(f.relay.deliver))))
		wantRows(t, f.server, map[int]map[string]string{1: {"color": "red"}})
	})
}

// interlude is an empty reader that calls a function.
type interlude func()

func (f interlude) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestFence_NeitherAwaitsNorFailsARunningLoad(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		db := f.reset()
		defer db.close()
		var saved bytes.Buffer
		must(t, db.Save(f.ctx, 1, &saved))
		must(t, applyColor("blue")(f.ctx, db))
		rest, sender := io.Pipe()
		loaded := make(chan error, 1)
		go func() { loaded <- db.Load(f.ctx, 1, rest) }()
		_, err := saved.WriteTo(sender)
		must(t, err)

		f.delayCommit(db, 2)
		must(t, db.Apply(f.ctx, []store.Change{set(2, "color", "blue")}))
		must(t, sender.Close())
		must(t, <-loaded)
		f.relay.deliver()
		wantRows(t, f.server, map[int]map[string]string{1: {"color": "red"}, 2: {"color": "blue"}})
	})
}

func TestFence_ADelayedRaiseFailsNoWrite(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		db := f.reset()
		defer db.close()
		f.relay.holdFirst(func(request []byte) bool { return bytes.Contains(request, []byte("INTO kv_fence")) })
		_, err := openDatabase(f.ctx, f.relay.url)
		wantError(t, err, "fence")
		f.relay.deliver()
		must(t, applyColor("blue")(f.ctx, db))
		wantRows(t, f.server, map[int]map[string]string{1: {"color": "blue"}})
	})
}

// The triggers make a write of green wait, in its statement or in its commit.
const (
	slowFunction = `CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END'`
	slowStatement = `CREATE TRIGGER slow BEFORE INSERT ON kv
		FOR EACH ROW WHEN (NEW.value = 'green') EXECUTE FUNCTION slow()`
	slowCommit = `CREATE CONSTRAINT TRIGGER slow AFTER INSERT OR UPDATE ON kv INITIALLY DEFERRED
		FOR EACH ROW WHEN (NEW.value = 'green') EXECUTE FUNCTION slow()`
)

// slowDown creates a trigger. The function that it returns lets the writes continue, and waits for their end.
func (s *server) slowDown(ctx context.Context, trigger string) (finish func()) {
	s.exec("kv", slowFunction, trigger)
	conn, err := pgx.Connect(ctx, s.url("kv"))
	must(s.t, err)
	_, err = conn.Exec(ctx, "SELECT pg_advisory_lock(1)")
	must(s.t, err)
	return func() {
		_, err = conn.Exec(ctx, "SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1)") // It queues behind them.
		must(s.t, errors.Join(err, conn.Close(ctx)))
	}
}

// awaitBlocked waits until a number of transactions wait for locks.
func (s *server) awaitBlocked(ctx context.Context, want int) {
	must(s.t, cluster.Poll(ctx, "blocked transactions", func() error {
		var got int
		if s.scan(ctx, "SELECT count(*) FROM pg_locks WHERE NOT granted", &got); got != want {
			return fmt.Errorf("got %d, want %d", got, want)
		}
		return nil
	}))
}

// abandon starts a write of green, and makes it fail while it waits in the server.
func (f *fenceTest) abandon(db *database) {
	failed := make(chan error, 1)
	go func() { failed <- applyColor("green")(f.ctx, db) }()
	f.awaitBlocked(f.ctx, 1)
	f.relay.breakClients()
	if <-failed == nil {
		f.t.Fatal("the write has succeeded")
	}
}

func TestFence_RollsBackASlowStatement(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		db := f.reset()
		defer db.close()
		finish := f.slowDown(f.ctx, slowStatement)
		f.abandon(db)
		must(t, applyColor("blue")(f.ctx, db))
		finish()
		wantRows(t, f.server, map[int]map[string]string{1: {"color": "blue"}})
	})
}

func TestFence_WaitsForASlowCommit(t *testing.T) {
	onEachPath(t, func(t *testing.T, f *fenceTest) {
		db := f.reset()
		defer db.close()
		finish := f.slowDown(f.ctx, slowCommit)
		f.abandon(db)
		var value []byte
		var err error
		var read sync.WaitGroup
		read.Go(func() { value, err = db.get(f.ctx, 1, "color") })
		f.awaitBlocked(f.ctx, 2)
		wantBookmark(t, db, "first") // It waits for neither.
		finish()
		if read.Wait(); string(value) != "green" || err != nil {
			t.Errorf("got %q and the error %v, want green", value, err)
		}
	})
}

// PgBouncer's error looks like one of the server, but the server has not rolled back.
func TestFence_DistrustsTheErrorsOfPgBouncer(t *testing.T) {
	ctx, s, _ := openTestDatabase(t)
	db, err := openDatabase(ctx, s.startPgBouncer("query_timeout = 2")+" "+pgBouncerOption)
	must(t, err)
	defer db.close()
	finish := s.slowDown(ctx, slowStatement)
	wantError(t, applyColor("green")(ctx, db), "08P01")
	s.awaitBlocked(ctx, 1)
	must(t, applyColor("blue")(ctx, db))
	finish()
	wantRows(t, s, map[int]map[string]string{1: {"color": "blue"}})
}

func TestFence_LetsADatabaseServeReadsWhileItRefusesWrites(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	_, err := db.pool.Exec(ctx, "SET default_transaction_read_only = on") // The pool has only this connection.
	must(t, err)
	wantError(t, applyColor("blue")(ctx, db), "read-only")
	must(t, getColor(ctx, db))
	wantRows(t, s, nil)
}

// Release 0.1.0 has only the table kv, and writes to it without a token.
func TestFence_AllowsAnUpgradeAndARollback(t *testing.T) {
	ctx, s, _ := openTestDatabase(t)
	s.exec("kv", "DROP TABLE IF EXISTS kv_fence", "INSERT INTO kv VALUES (1, 'before', 'old')")
	db, err := openDatabase(ctx, s.url("kv"))
	must(t, err)
	must(t, db.Apply(ctx, []store.Change{set(1, "during", "new")}))
	wantBookmark(t, db, "first")
	db.close()
	s.exec("kv", "INSERT INTO kv VALUES (1, 'after', 'old')")
	wantRows(t, s, map[int]map[string]string{1: {"before": "old", "during": "new", "after": "old"}})
}
