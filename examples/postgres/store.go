package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// The bookmark is the only row of partition -1. In a table of its own, it would survive "TRUNCATE kv".
const createTable = `CREATE TABLE IF NOT EXISTS kv (
	partition integer, key bytea, value bytea NOT NULL, PRIMARY KEY (partition, key))`

const (
	maxKeyBytes     = 2048    // PostgreSQL limits an entry of an index to 2,704 bytes.
	bulkConnections = 16      // A node runs up to this many copies concurrently.
	splitPageKeys   = 1000    // A split holds this many keys in memory.
	maxAttempts     = 3       // A transaction misses its token again only if yet another call has failed.
	undefinedTable  = "42P01" // This is PostgreSQL's error code for a table that does not exist.
	violationClass  = "23"    // The error codes of violated constraints begin with this.
)

// setPrefix starts a change that sets its key to the remaining bytes. An empty change deletes its key.
const setPrefix = "="

var errEmptied = errors.New("this node's database has been emptied: repeat the request")

// database keeps the partitions of one node in one table.
type database struct {
	pool *pgxpool.Pool // for short statements
	bulk *pgxpool.Pool // for whole partitions, so that slow copies cannot take the connections of reads and writes
	// fence ends every transaction that changes rows. All other calls but Bookmark settle it before they read.
	fence *fence
}

var (
	_ store.Backend    = (*database)(nil)
	_ store.Bookmarker = (*database)(nil)
	_ store.Splitter   = (*database)(nil)
)

func openDatabase(ctx context.Context, url string) (*database, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	return openDatabaseWith(ctx, config)
}

func openDatabaseWith(ctx context.Context, config *pgxpool.Config) (_ *database, err error) {
	config.AfterConnect = requireFsync
	bulkConfig := config.Copy()
	bulkConfig.MaxConns = bulkConnections
	d := &database{}
	if d.pool, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return nil, err
	}
	if d.bulk, err = pgxpool.NewWithConfig(ctx, bulkConfig); err != nil {
		d.pool.Close()
		return nil, err
	}
	d.fence = newFence(d.pool)
	if err := d.prepare(ctx); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// prepare creates and checks the tables, and ensures that no transaction of the node's last process commits later.
func (d *database) prepare(ctx context.Context) error {
	if _, err := d.fence.settle(ctx); err != nil {
		return err
	}
	// The lock waits for a batch of release 0.1.0, which checks no token.
	if _, err := d.pool.Exec(ctx, createTable+"; LOCK kv IN SHARE MODE"); err != nil {
		return err
	}
	return d.checkSchema(ctx)
}

// requireFsync refuses a server that does not write its commits to disk.
func requireFsync(ctx context.Context, conn *pgx.Conn) error {
	var fsync bool
	if err := conn.QueryRow(ctx, "SELECT current_setting('fsync')::boolean").Scan(&fsync); err != nil {
		return err
	}
	if !fsync {
		return errors.New("the server could lose commits: set fsync = on in postgresql.conf")
	}
	return nil
}

// commitDurably makes a transaction end only when it is on disk. A setting of the session would not do, because a
// pooler such as PgBouncer may run each transaction in another session.
const commitDurably = "SELECT set_config('synchronous_commit', 'on', true)"

// transact sends the statements that queue adds in one round trip, and returns when their changes are on disk.
// PostgreSQL runs such a batch as one transaction.
func (d *database) transact(ctx context.Context, pool *pgxpool.Pool, queue func(*pgx.Batch)) (err error) {
	for range maxAttempts {
		batch := &pgx.Batch{}
		batch.Queue(commitDurably)
		queue(batch)
		if err = d.fence.commit(ctx, pool, batch); !isTokenMissing(err) {
			break
		}
	}
	return err
}

// exec is transact for one statement.
func (d *database) exec(ctx context.Context, pool *pgxpool.Pool, statement string, args ...any) error {
	return d.transact(ctx, pool, func(batch *pgx.Batch) { batch.Queue(statement, args...) })
}

func (d *database) close() {
	d.bulk.Close()
	d.pool.Close()
}

// Apply stores all changes in one transaction.
func (d *database) Apply(ctx context.Context, changes []store.Change) error {
	if slices.ContainsFunc(changes, func(c store.Change) bool { return len(c.Key) > maxKeyBytes }) {
		return fmt.Errorf("%w: the key is too long: use at most %d bytes", clusterkit.ErrInvalid, maxKeyBytes)
	}
	// A node that stops lets the batch finish, so that it leaves no transaction behind.
	return markRejection(d.transact(context.WithoutCancel(ctx), d.pool, func(batch *pgx.Batch) {
		for _, c := range changes {
			if len(c.Data) == 0 {
				batch.Queue("DELETE FROM kv WHERE partition = $1 AND key = $2", c.Partition, []byte(c.Key))
				continue
			}
			batch.Queue(`INSERT INTO kv (partition, key, value) VALUES ($1, $2, $3)
				ON CONFLICT (partition, key) DO UPDATE SET value = $3`,
				c.Partition, []byte(c.Key), c.Data[len(setPrefix):])
		}
	}))
}

// markRejection tells the store that a violated constraint is the fault of the data, and the database is sound.
func markRejection(err error) error {
	if serverErr, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(serverErr.Code, violationClass) {
		return fmt.Errorf("%w: %w", clusterkit.ErrInvalid, err)
	}
	return err
}

// Drop deletes the rows of a partition.
func (d *database) Drop(ctx context.Context, partition int) error {
	return d.exec(ctx, d.bulk, "DELETE FROM kv WHERE partition = $1", partition)
}

// Split moves rows to the new partition, one page of keys at a time.
func (d *database) Split(ctx context.Context, s clusterkit.Split) error {
	if _, err := d.fence.settle(ctx); err != nil {
		return err
	}
	for start := []byte{}; ; {
		rows, _ := d.bulk.Query(ctx, "SELECT key FROM kv WHERE partition = $1 AND key >= $2 ORDER BY key LIMIT $3",
			s.From, start, splitPageKeys)
		keys, err := pgx.CollectRows(rows, pgx.RowTo[[]byte]) // It also returns the error of Query.
		if err != nil || len(keys) == 0 {
			return err
		}
		start = append(keys[len(keys)-1], 0) // the smallest key after this page
		moving := slices.DeleteFunc(keys, func(key []byte) bool { return !s.Moves(string(key)) })
		err = d.exec(ctx, d.bulk, "UPDATE kv SET partition = $1 WHERE partition = $2 AND key = ANY($3)",
			s.Into, s.From, moving)
		if err != nil {
			return err
		}
	}
}

// Bookmark returns "" if the table has been emptied or dropped.
func (d *database) Bookmark(ctx context.Context) (string, error) {
	var bookmark []byte
	err := d.pool.QueryRow(ctx, "SELECT value FROM kv WHERE partition = -1").Scan(&bookmark)
	if errors.Is(err, pgx.ErrNoRows) || hasCode(err, undefinedTable) {
		return "", nil
	}
	return string(bookmark), err
}

// SwapBookmark also creates a missing table, so the node needs no restart after its database was replaced.
func (d *database) SwapBookmark(ctx context.Context, old, next string) error {
	if old != "" {
		return d.exec(ctx, d.pool, "UPDATE kv SET value = $1 WHERE partition = -1 AND value = $2",
			[]byte(next), []byte(old))
	}
	if _, err := d.pool.Exec(ctx, createTable); err != nil {
		return err
	}
	return d.exec(ctx, d.pool, "INSERT INTO kv (partition, key, value) VALUES (-1, '', $1) ON CONFLICT DO NOTHING",
		[]byte(next))
}

// get returns nil for an absent key. The same statement looks for the bookmark, because a table that was emptied a
// moment ago would otherwise report every key as absent.
func (d *database) get(ctx context.Context, partition int, key string) ([]byte, error) {
	const query = "SELECT (SELECT value FROM kv WHERE partition = $1 AND key = $2) FROM kv WHERE partition = -1"
	if _, err := d.fence.settle(ctx); err != nil {
		return nil, err
	}
	var value []byte
	err := d.pool.QueryRow(ctx, query, partition, []byte(key)).Scan(&value)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, errEmptied
	}
	return value, err
}

func hasCode(err error, code string) bool {
	serverErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && serverErr.Code == code
}
