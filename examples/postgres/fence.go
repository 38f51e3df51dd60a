package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Suppose that the connection breaks during a write of "green". The server may still run that write, or get it from a
// proxy a minute later, when the node has long acknowledged "blue".
//
// So every transaction ends by checking and locking a token, which is the only row of kv_fence. After such an error,
// and at its start, the node raises the fence: it replaces the token before it uses its partitions again. If "green"
// has the lock by then, the node waits for its commit. Otherwise "green" misses its token, and rolls back.
//
// The check comes last, so a long Load delays no other call. The token is random, because a counter would go back with
// a restored dump. Nothing depends on the session, which a pooler may change after each transaction.
const (
	// checkFence divides by zero if the token is gone, because SQL has no statement that only fails.
	checkFence = "SELECT 1 / count(*) FROM (SELECT FROM kv_fence WHERE token = $1 FOR SHARE) AS valid"
	raiseFence = `SET LOCAL synchronous_commit = on; CREATE TABLE IF NOT EXISTS kv_fence (token text PRIMARY KEY);
		DELETE FROM kv_fence; INSERT INTO kv_fence VALUES ('%s')`

	divisionByZero  = "22012" // This is PostgreSQL's error code for a failed check.
	connectionClass = "08"    // The error codes of broken connections begin with this.
)

// fence keeps a transaction that the node has given up on from committing after a later call.
type fence struct {
	pool *pgxpool.Pool
	// token is nil while a transaction that has failed could still commit.
	token atomic.Pointer[string]
	// raising has an element while a goroutine replaces the token. Unlike a mutex, it lets a waiter give up.
	raising chan struct{}
}

// sender is a pool, or one of its connections.
type sender interface {
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
}

func newFence(pool *pgxpool.Pool) *fence { return &fence{pool: pool, raising: make(chan struct{}, 1)} }

// settle returns the token once no failed transaction can commit. It costs one atomic load unless one has failed.
func (f *fence) settle(ctx context.Context) (*string, error) {
	if token := f.token.Load(); token != nil {
		return token, nil
	}
	select {
	case f.raising <- struct{}{}:
		defer func() { <-f.raising }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if token := f.token.Load(); token != nil {
		return token, nil
	}
	token := rand.Text() // Each attempt has its own, because this statement can be late too.
	if _, err := f.pool.Exec(ctx, fmt.Sprintf(raiseFence, token)); err != nil {
		return nil, errors.New("cannot raise the fence: " + err.Error()) // Its code says nothing about a caller's rows.
	}
	f.token.Store(&token)
	return &token, nil
}

// commit adds the check of the token to a batch, and sends it. If the batch continues an explicit transaction, pass
// "COMMIT" as the end. It then travels with the check, so the server never has the lock while it waits for the node.
func (f *fence) commit(ctx context.Context, to sender, batch *pgx.Batch, end ...string) error {
	token, err := f.settle(ctx)
	if err != nil {
		return err
	}
	batch.Queue(checkFence, *token)
	for _, statement := range end {
		batch.Queue(statement)
	}
	err = to.SendBatch(ctx, batch).Close()
	if err != nil && (!hasRolledBack(err) || isTokenMissing(err)) {
		f.token.CompareAndSwap(token, nil)
	}
	return err
}

// hasRolledBack reports whether an error proves that its transaction has ended without a commit. A pooler's errors
// look like those of the server, but prove nothing.
func hasRolledBack(err error) bool {
	serverErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && serverErr.SeverityUnlocalized == "ERROR" && !strings.HasPrefix(serverErr.Code, connectionClass)
}

// isTokenMissing reports whether the check may have failed: after the error of another call, or in a replaced database.
func isTokenMissing(err error) bool {
	return hasCode(err, divisionByZero) || hasCode(err, undefinedTable)
}
