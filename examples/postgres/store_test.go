//go:build postgres

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/store"
)

// openTestDatabase returns a database with the bookmark "first". The context limits the rest of the test.
func openTestDatabase(t *testing.T) (context.Context, *server, *database) {
	t.Parallel()
	s := startServer(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	db, err := openDatabase(ctx, s.url("kv"))
	must(t, err)
	t.Cleanup(db.close)
	must(t, db.SwapBookmark(ctx, "", "first"))
	return ctx, s, db
}

func set(partition int, key, value string) store.Change {
	return store.Change{Partition: partition, Key: key, Data: []byte(setPrefix + value)}
}

// randomBytes returns bytes that PostgreSQL cannot compress.
func randomBytes(count int) string {
	random := make([]byte, count)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // It never fails.
	return string(random)
}

func wantRows(t *testing.T, s *server, want map[int]map[string]string) {
	t.Helper()
	got, err := s.rows(t.Context())
	must(t, err)
	if !maps.EqualFunc(got, want, maps.Equal) {
		t.Fatalf("got the rows %.20v, want %.20v", got, want)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

func wantBookmark(t *testing.T, db *database, want string) {
	t.Helper()
	if got, err := db.Bookmark(t.Context()); got != want || err != nil {
		t.Fatalf("got the bookmark %q and the error %v, want %q", got, err, want)
	}
}

func TestDatabase_KeepsAndCopiesAnyBytes(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	values := map[string]string{
		"": "empty key", "empty value": "", "\x00\xff": "\x00\xff", `\x41`: "\\.\n", "A": `\N`,
		randomBytes(maxKeyBytes): randomBytes(maxValueBytes),
	}
	changes := []store.Change{set(1, "deleted", "old"), set(1, "A", "old"), {Partition: 1, Key: "deleted"}}
	for key, value := range values {
		changes = append(changes, set(1, key, value))
	}
	must(t, db.Apply(ctx, append(changes, set(10, "other", "old"))))
	for key, want := range values {
		if got, err := db.get(ctx, 1, key); got == nil || string(got) != want || err != nil {
			t.Errorf("%.20q is %#.20v with the error %v, want %.20q", key, got, err, want)
		}
	}
	if got, err := db.get(ctx, 1, "deleted"); got != nil || err != nil {
		t.Errorf("a deleted key is %q with the error %v, want nil", got, err)
	}

	var saved bytes.Buffer
	must(t, db.Save(ctx, 1, &saved))
	must(t, db.Apply(ctx, []store.Change{set(1, "A", "new"), set(1, "added", "new"), set(10, "other", "new")}))
	must(t, db.Load(ctx, 1, &saved))
	wantRows(t, s, map[int]map[string]string{1: values, 10: {"other": "new"}})
	must(t, db.Drop(ctx, 1))
	wantRows(t, s, map[int]map[string]string{10: {"other": "new"}})
	wantBookmark(t, db, "first")
}

func TestDatabase_AFailedBatchChangesNothing(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	err := db.Apply(ctx, []store.Change{set(1, "color", "blue"), set(1, randomBytes(maxKeyBytes+1), "")})
	if !errors.Is(err, clusterkit.ErrInvalid) {
		t.Errorf("got %v for a long key, want ErrInvalid", err)
	}
	s.exec("kv", "ALTER TABLE kv ADD CHECK (value <> 'red')")
	err = db.Apply(ctx, []store.Change{set(1, "color", "blue"), set(2, "paint", "red")})
	if !errors.Is(err, clusterkit.ErrInvalid) {
		t.Errorf("got %v for a row that the server refuses, want ErrInvalid", err)
	}
	wantRows(t, s, nil)
}

func TestDatabase_SplitsMoreThanAPage(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	split := clusterkit.Split{From: 1, Into: 3, Locate: func(key string) int { return 3 - 2*(len(key)%2) }}
	want := map[int]map[string]string{1: {}, 2: {"no": "move"}, 3: {"": "empty"}}
	changes := []store.Change{set(2, "no", "move"), set(1, "", "empty")}
	for i := range 3 * splitPageKeys {
		key := fmt.Sprint(i)
		changes = append(changes, set(1, key, key))
		want[split.Locate(key)][key] = key
	}
	must(t, db.Apply(ctx, changes))
	for range 2 {
		must(t, db.Split(ctx, split))
		wantRows(t, s, want)
	}
}

func TestDatabase_NoticesThatItWasEmptied(t *testing.T) {
	ctx, s, db := openTestDatabase(t)
	for _, emptying := range emptyings {
		t.Log(emptying.name)
		must(t, db.Apply(ctx, []store.Change{set(1, "color", "blue")}))
		emptying.empty(s)
		must(t, cluster.Poll(ctx, "a new connection", func() error { return db.pool.Ping(ctx) }))
		wantBookmark(t, db, "")
		if value, err := db.get(ctx, 1, "color"); err == nil {
			t.Fatalf("a read has returned %q, want an error", value)
		}
		_ = db.SwapBookmark(ctx, "first", "wrong") // It fails if the table is missing.
		must(t, db.SwapBookmark(ctx, "", "second"))
		must(t, db.SwapBookmark(ctx, "", "wrong"))
		must(t, db.SwapBookmark(ctx, "first", "wrong"))
		wantBookmark(t, db, "second")
		must(t, db.SwapBookmark(ctx, "second", "first"))
		wantBookmark(t, db, "first")
	}
}

func TestDatabase_StalledCopiesDelayNothingElse(t *testing.T) {
	ctx, _, db := openTestDatabase(t)
	var copies sync.WaitGroup
	defer copies.Wait()
	for range bulkConnections {
		receiver, sender := io.Pipe()
		defer func() { _ = receiver.Close() }()
		copies.Go(func() { sender.CloseWithError(db.Save(ctx, 1, sender)) })
		_, err := receiver.Read(make([]byte, 1))
		must(t, err)
	}
	_, err := db.get(ctx, 1, "color")
	must(t, err)
	must(t, db.Apply(ctx, []store.Change{set(1, "color", "blue")}))
	wantBookmark(t, db, "first")
}

func TestDatabase_WaitsForTheBatchOfAnEarlierProcess(t *testing.T) {
	ctx, s, earlier := openTestDatabase(t)
	tx, err := earlier.pool.Begin(ctx)
	must(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = tx.Exec(ctx, "INSERT INTO kv VALUES (1, 'color', 'blue')")
	must(t, err)
	_, err = openDatabase(ctx, s.url("kv")+" lock_timeout=50ms")
	if !strings.Contains(fmt.Sprint(err), "lock timeout") {
		t.Errorf("got %v, want a lock timeout", err)
	}
}

// refuseUnsafeCommits makes the server fail each commit that would return before it is on disk.
var refuseUnsafeCommits = []string{
	"ALTER DATABASE kv SET synchronous_commit = off",
	`CREATE FUNCTION check_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		ASSERT current_setting('synchronous_commit') = 'on', 'unsafe commit'; RETURN NULL; END $$`,
	`CREATE CONSTRAINT TRIGGER check_commit AFTER INSERT OR UPDATE OR DELETE ON kv INITIALLY DEFERRED
		FOR EACH ROW EXECUTE FUNCTION check_commit()`,
}

func TestDatabase_CommitsDurably(t *testing.T) {
	for name, urlOf := range map[string]func(*server) string{
		"directly":         func(s *server) string { return s.url("kv") },
		"behind PgBouncer": func(s *server) string { return s.startPgBouncer() + " " + pgBouncerOption },
	} {
		t.Run(name, func(t *testing.T) {
			ctx, s, _ := openTestDatabase(t)
			s.exec("kv", append([]string{"TRUNCATE kv"}, refuseUnsafeCommits...)...)
			db, err := openDatabase(ctx, urlOf(s))
			must(t, err)
			defer db.close()
			must(t, db.SwapBookmark(ctx, "", "first"))
			must(t, db.SwapBookmark(ctx, "first", "second"))
			must(t, db.Apply(ctx, []store.Change{set(1, "color", "blue"), set(2, "dropped", "soon")}))
			must(t, copyPartition(ctx, db, db))
			must(t, db.Split(ctx, clusterkit.Split{From: 1, Into: 3, Locate: func(string) int { return 3 }}))
			must(t, db.Drop(ctx, 2))
			wantRows(t, s, map[int]map[string]string{3: {"color": "blue"}})
			wantBookmark(t, db, "second")
			_, err = db.pool.Exec(ctx, "DELETE FROM kv")
			wantError(t, err, "unsafe commit") // This is the control.
		})
	}
}

func TestDatabase_RequiresFsync(t *testing.T) {
	ctx, s, _ := openTestDatabase(t)
	s.stop()
	s.Args = append(s.Args, "-c", "fsync=off")
	s.start()
	if _, err := openDatabase(ctx, s.url("kv")); !strings.Contains(fmt.Sprint(err), "set fsync = on") {
		t.Errorf("got %v, want an error about fsync", err)
	}
}
