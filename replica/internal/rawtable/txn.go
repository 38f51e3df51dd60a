package rawtable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

const (
	// The pause after a conflict grows from minConflictDelay to maxConflictDelay.
	minConflictDelay = 250 * time.Microsecond
	maxConflictDelay = 50 * time.Millisecond
	// maxTxnReadBytes limits the memory for the records that a transaction has read.
	maxTxnReadBytes = 64 << 20
	// maxTxnWriteBytes limits the sum of txnWriteSize. With keys of shortKeyBytes, the longest table name and the
	// longest idempotency key, such a write still fits in protocol.MaxWriteBytes.
	maxTxnWriteBytes = 3 << 20
	shortKeyBytes    = 128
)

// Txn is one attempt of a transaction. It is valid only during the function, and is not safe for concurrent use.
type Txn struct {
	ctx context.Context
	db  *DB
	tag string
	// write collects the reads, and receives the mutations at the end.
	write protocol.Write
	// records has the state of each key that the attempt has read or written.
	records map[protocol.Key]protocol.Record
	// mutations has the last change of each key.
	mutations map[protocol.Key]protocol.Mutation
	// pendingMerges has the keys among them that still need the fields of other builds. It is nil outside a rollout.
	pendingMerges map[protocol.Key]pendingMerge

	// claims is what the attempt has asked priority for. It is unused if write.LockID is 0.
	claims protocol.ClaimSet
	// elapsed is how long the function has run. maxWait is the Priority.MaxWait for the next attempt.
	elapsed, maxWait time.Duration

	readRequests, readRecords, scans int
	readBytes, writeBytes            int
	// held counts the records that were read toward the limit of the client in ctx.
	held *policy.Reservation
	// minVersion is the newest topology version that a commit of the transaction has met.
	minVersion uint64
	// err makes the attempt fail, whatever the function returns.
	err error
}

// Transact runs f as a serializable transaction on the keys with a hash tag.
//
// The concurrency control is optimistic. An attempt reads from the tag's primary, notes the log index of each read,
// and buffers its writes. It then sends reads and writes as one request. The primary commits that only if no later
// log entry has changed what was read. Otherwise f runs again.
//
// An attempt may read an inconsistent state, so the primary validates the reads even if f has failed or has written
// nothing. Log indexes are comparable only within an epoch, so a failover makes the running attempts conflict.
// A commit that is in flight during a failover is an ordinary write, which the router retries.
func (db *DB) Transact(ctx context.Context, tag string, f func(*Txn) error, options WriteOptions) (err error) {
	ctx, span := db.router.Tracer().StartCall(ctx, "Transact", "")
	defer span.End(&err)
	if options.Err != nil {
		return options.Err
	}
	if options.condition != protocol.Always || options.ttl != 0 {
		return fmt.Errorf("%w: Transact has a condition or a TTL: pass it to Set or Delete", tableerr.ErrInvalid)
	}
	scope := protocol.Key{Name: "{" + tag + "}"}
	if hashed, _ := protocol.HashTag(scope.Name); hashed != tag {
		return fmt.Errorf("%w: the tag is %q: use the non-empty text between the braces of a key",
			tableerr.ErrInvalid, tag)
	}
	ctx, cancel := withDefaultTimeout(ctx, defaultTimeout)
	defer cancel()
	options.idempotencyKey = policy.TagIdempotencyKey(access.FromContext(ctx), options.idempotencyKey)
	var priority protocol.Priority
	var minVersion uint64
	for conflicts := 0; ; conflicts++ {
		call := db.router.NewCall(ctx, options.idempotencyKey, options.fingerprint("transact", nil))
		txn := &Txn{
			ctx: ctx, db: db, tag: tag, held: policy.NewReservation(ctx), minVersion: minVersion,
			write:     protocol.Write{Scope: scope, Calls: []protocol.Call{call}},
			records:   make(map[protocol.Key]protocol.Record),
			mutations: make(map[protocol.Key]protocol.Mutation),
		}
		if priority.Duration > 0 {
			txn.acquirePriority(priority)
		}
		conflict, err := txn.attempt(f, &options)
		if !conflict {
			return err
		}
		priority, minVersion = txn.nextPriority(conflicts+1), txn.minVersion
		select {
		case <-time.After(wakeup.Backoff(conflicts+1, minConflictDelay, maxConflictDelay)):
		case <-ctx.Done():
			return tableerr.Outcome(false,
				fmt.Errorf("%d attempts failed, the last with a %s: %w", conflicts+1, err.Error(), tableerr.Cause(ctx)))
		}
	}
}

// releaseKeyLock releases the lock without a commit. It may run concurrently with the transaction's function.
func (txn *Txn) releaseKeyLock() {
	txn.db.updates.ReleaseKeyLock(txn.write.Scope, txn.write.LockID)
}

// attempt runs the function and commits. If conflict is true, the attempt had no effect and must be repeated.
func (txn *Txn) attempt(f func(*Txn) error, options *WriteOptions) (conflict bool, err error) {
	defer txn.held.Release()
	lockReleased := false
	if txn.write.LockID != 0 {
		stop := context.AfterFunc(txn.ctx, txn.releaseKeyLock)
		defer func() {
			if stop() && !lockReleased {
				txn.releaseKeyLock()
			}
		}()
	}
	if txn.err == nil {
		started := time.Now()
		err = tableerr.FromFault(guard.Call(func() error { return f(txn) }))
		if len(txn.pendingMerges) > 0 && err == nil && txn.err == nil {
			txn.mergeWrites()
		}
		txn.elapsed = time.Since(started)
	}
	interruption := txn.err
	txn.err = fmt.Errorf("%w: the transaction has ended: use a Txn only inside its function", tableerr.ErrInvalid)
	if interruption == tableerr.ErrConflict {
		return true, interruption
	}
	if errors.Is(interruption, tableerr.ErrUnavailable) {
		return false, interruption
	}
	failure := cmp.Or(interruption, err)

	request := protocol.Request{Op: protocol.OpWrite, Write: txn.write}
	write := &request.Write
	write.Calls[0].Failed = failure != nil
	if failure == nil {
		for _, mutation := range txn.mutations {
			write.Mutations = append(write.Mutations, mutation)
		}
	}
	var response protocol.Response
	// A single read is linearizable without validation.
	isConsistent := txn.readRequests <= 1 && len(write.Reads) <= 1
	if len(write.Mutations) > 0 || !isConsistent || options.idempotencyKey != "" || write.LockID != 0 {
		if err := txn.db.router.SendByKey(txn.ctx, write.Scope.Name, &request, &response); err != nil {
			return false, err
		}
		txn.minVersion = max(txn.minVersion, response.TopologyVersion)
		lockReleased = response.Status == protocol.StatusOK || response.Status == protocol.StatusConflict
	}
	if err := tableerr.FromResponse(&response); err != nil {
		return response.Status == protocol.StatusConflict, err
	}
	if failure != nil && response.Status != protocol.StatusDuplicate {
		return false, failure
	}
	options.setRevision(response.Revision)
	return false, nil
}

// fail makes the attempt fail with its first error, which it returns. A nil err has no effect.
func (txn *Txn) fail(err error) error {
	txn.err = cmp.Or(txn.err, err)
	return txn.err
}

// send sends a read request to the primary of the tag.
func (txn *Txn) send(request *protocol.Request) (*protocol.Response, error) {
	var response protocol.Response
	err := txn.db.router.SendByKey(txn.ctx, txn.write.Scope.Name, request, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return nil, txn.fail(err)
	}
	// Log indexes of different epochs are not comparable.
	if txn.readRequests > 0 && response.Epoch != txn.write.ReadEpoch {
		return nil, txn.fail(tableerr.ErrConflict)
	}
	txn.readRequests++
	txn.write.ReadEpoch = response.Epoch
	return &response, nil
}
