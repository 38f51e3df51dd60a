//go:build postgres

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// testTimeout is generous, because the tests may run on a busy machine.
const testTimeout = 5 * time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server is a PostgreSQL server with the database "kv". It needs no password, so it listens only on a socket in a
// private directory.
type server struct {
	cluster.Process
	t   *testing.T
	dir string
}

func startServer(t *testing.T) *server {
	dir, err := os.MkdirTemp("", "postgres") // t.TempDir is too long for a socket, and closed to other users.
	must(t, err)
	s := &server{t: t, dir: dir}
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			t.Logf("the log of the server in %s:\n%s", dir, s.Output())
		}
		must(t, os.RemoveAll(dir))
	})
	s.Log = filepath.Join(dir, "log")
	s.Args = []string{"postgres", "-D", s.dataDir(), "-h", "", "-k", dir, "-p", "5432", "-c", "shared_buffers=16MB"}
	s.Setenv("LC_ALL", "C") // On macOS, the server does not start without a valid locale.
	// PostgreSQL refuses to run as root.
	if os.Geteuid() == 0 {
		must(t, os.Chown(dir, 65534, 65534)) // the ID of the unprivileged user and group on Linux
		s.Wrapper = []string{
			"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=QUIT", "env", "-C", dir,
		}
	}
	s.initialize()
	return s
}

func (s *server) dataDir() string { return filepath.Join(s.dir, "data") }

func (s *server) url(database string) string {
	return fmt.Sprintf("host='%s' port=5432 user=postgres dbname=%s", s.dir, database)
}

// initialize replaces the server's files with new ones, and starts it.
func (s *server) initialize() {
	s.stop()
	must(s.t, os.RemoveAll(s.dataDir()))
	s.run(nil, slices.Concat(s.Wrapper,
		[]string{"initdb", "--no-sync", "--no-locale", "--auth=trust", "--username=postgres", s.dataDir()})...)
	s.start()
	s.exec("postgres", "CREATE DATABASE kv")
}

// start waits until the server responds. After a kill, it refuses to start until its last old process has exited.
func (s *server) start() {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	must(s.t, cluster.Poll(ctx, "PostgreSQL to start", func() error {
		if !s.Running() {
			must(s.t, s.Start())
		}
		conn, err := pgx.Connect(ctx, s.url("postgres"))
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}))
}

// pgBouncerOption is what the README adds to DATABASE_URL behind PgBouncer.
const pgBouncerOption = "default_query_exec_mode=cache_describe"

// startPgBouncer returns the URL of a pooler in transaction mode, which gives each transaction a fresh session.
func (s *server) startPgBouncer(settings ...string) string {
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		// PgBouncer is a system package of its own, which a test cannot install, and the example does not need.
		s.t.Skip(`pgbouncer is not in PATH: run "sudo apt-get install pgbouncer"`)
	}
	config := filepath.Join(s.dir, "pgbouncer.ini")
	must(s.t, os.WriteFile(config, fmt.Appendf(nil, `[databases]
kv = host=%[1]s port=5432 user=postgres
[pgbouncer]
unix_socket_dir = %[1]s
listen_port = 6432
auth_type = any
pool_mode = transaction
server_reset_query_always = 1
%[2]s
`, s.dir, strings.Join(settings, "\n")), 0o644)) //#nosec G306 -- PgBouncer may run as another user
	pooler := &cluster.Process{Args: []string{program, config}, Wrapper: s.Wrapper, Log: s.Log}
	must(s.t, pooler.Start())
	s.t.Cleanup(func() { must(s.t, pooler.Kill()) })
	url := s.url("kv") + " port=6432"
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	must(s.t, cluster.Poll(ctx, "PgBouncer to start", func() error {
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}))
	return url
}

// stop ends the server without a checkpoint. Unlike Kill, it frees the shared memory.
func (s *server) stop() { must(s.t, s.Terminate(syscall.SIGQUIT, time.Minute)) }

// run runs a program, and returns its output.
func (s *server) run(input []byte, args ...string) []byte {
	s.t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), args[0], args[1:]...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	output, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%v: %v\n%s", args, err, &stderr)
	}
	return output
}

// exec runs each statement in its own transaction.
func (s *server) exec(database string, statements ...string) {
	s.t.Helper()
	conn, err := pgx.Connect(s.t.Context(), s.url(database))
	must(s.t, err)
	for _, statement := range statements {
		_, err := conn.Exec(s.t.Context(), statement)
		must(s.t, err)
	}
	must(s.t, conn.Close(s.t.Context()))
}

// scan reads the only value that a query returns.
func (s *server) scan(ctx context.Context, query string, into any) {
	s.t.Helper()
	conn, err := pgx.Connect(ctx, s.url("kv"))
	must(s.t, err)
	must(s.t, errors.Join(conn.QueryRow(ctx, query).Scan(into), conn.Close(ctx)))
}

// query returns what psql prints for a statement.
func (s *server) query(statement string) string {
	s.t.Helper()
	return strings.TrimSpace(string(s.run(nil, "psql", "--no-psqlrc", "-At", "-c", statement, s.url("kv"))))
}

func (s *server) dump() []byte { return s.run(nil, "pg_dump", "--clean", s.url("kv")) }

func (s *server) restore(dump []byte) {
	s.run(dump, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", s.url("kv"))
}

// rows returns the values by partition and key, without the bookmark.
func (s *server) rows(ctx context.Context) (map[int]map[string]string, error) {
	conn, err := pgx.Connect(ctx, s.url("kv"))
	if err != nil {
		return nil, err
	}
	partitions := map[int]map[string]string{}
	var partition int
	var key, value []byte
	rows, _ := conn.Query(ctx, "SELECT partition, key, value FROM kv WHERE partition >= 0")
	_, err = pgx.ForEachRow(rows, []any{&partition, &key, &value}, func() error {
		if partitions[partition] == nil {
			partitions[partition] = map[string]string{}
		}
		partitions[partition][string(key)] = string(value)
		return nil
	})
	return partitions, errors.Join(err, conn.Close(ctx))
}

// emptyings are the ways in which a database loses all its data while its node runs.
var emptyings = []struct {
	name  string
	empty func(*server)
}{
	{"TRUNCATE", func(s *server) { s.exec("kv", "TRUNCATE kv") }},
	{"DROP TABLE", func(s *server) { s.exec("kv", "DROP TABLE kv") }},
	{"DROP DATABASE", func(s *server) { s.exec("postgres", "DROP DATABASE kv WITH (FORCE)", "CREATE DATABASE kv") }},
	{"initdb", (*server).initialize},
}
