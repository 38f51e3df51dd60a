package reconcile

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file keeps a value that crashes its Reconcile function from crashing the cluster forever.
//
// Suppose that 64 calls are running, and that one of them exhausts the memory. The node has noted all 64 keys in its
// local callJournal, but cannot know which one was at fault. After its restart, it stores a crashRecord for each of
// them. These keys are now suspects, and their calls are isolated: a node runs one of them at a time. For 63 of them
// the call returns, which deletes the record. The last one crashes the process again, and is parked after three such
// calls.
//
// A node counts an isolated call in the replicated crashRecord before it starts. The next primary therefore sees the
// count even if the crashed node never returns.

const (
	// MaxIsolatedAttempts is the number of unfinished isolated calls after which a key is parked.
	MaxIsolatedAttempts = 3
	// isolationTime is how long the process must survive an isolated call that does not return.
	isolationTime = 10 * time.Second
	// writeTimeout limits the write of a crash record.
	writeTimeout = 10 * time.Second
)

var errParked = errors.New("the key is parked")

// crashRecord counts the crashes of a suspect. It has the same key, so it is in the same partition.
type crashRecord struct {
	// Attempts counts the isolated calls that have started and not finished.
	Attempts int `json:"attempts"`
	// Revision is that of the value in the last isolated call, or of the parked value.
	Revision uint64 `json:"revision"`
	Parked   bool   `json:"parked"`
}

// Parked returns the sorted parked keys of a table in the whole cluster. The timeout applies to each page.
func Parked(ctx context.Context, r *router.Router, table string, timeout time.Duration) ([]string, error) {
	var keys []string
	for record, err := range r.Scan(ctx, protocol.Range{Table: protocol.SuspectTable(table)}, timeout) {
		if err != nil {
			return nil, fmt.Errorf("replica: list the parked keys of table %q: %w", table, err)
		}
		var crashes crashRecord
		if err := json.Unmarshal(record.Value, &crashes); err != nil {
			return nil, fmt.Errorf("replica: read the crash record of key %q: %w", record.Name, err)
		}
		if crashes.Parked {
			keys = append(keys, record.Name)
		}
	}
	return keys, nil
}

// openJournal reads the keys that were running when the last process died.
func (r *reconciler) openJournal() (err error) {
	name := fmt.Sprintf("%016x", xxhash.Sum64String(r.table))
	r.journal, err = openCallJournal(filepath.Join(r.runner.options.DataDir, "reconcile", name))
	return err
}

// reportSuspects stores a crash record for each key that was running when the last process died.
func (r *reconciler) reportSuspects(ctx context.Context) {
	var reports sync.WaitGroup
	for _, key := range r.journal.interruptedKeys() {
		reports.Go(func() {
			for failures := 1; ; failures++ {
				err := r.writeCrashRecord(ctx, key, &crashRecord{}, protocol.IfAbsent)
				if err == nil || errors.Is(err, tableerr.ErrConditionFailed) {
					r.journal.forgetInterrupted(key)
					return
				}
				if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minRetryDelay, time.Second)) {
					return
				}
			}
		})
	}
	reports.Wait()
}

// writeCrashRecord stores the crash record of a key, or deletes it if crashes is nil.
func (r *reconciler) writeCrashRecord(
	ctx context.Context, key string, crashes *crashRecord, condition protocol.Condition,
) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	mutation := protocol.Mutation{
		Key: protocol.Key{Table: r.suspects, Name: key}, Delete: crashes == nil, Condition: condition,
	}
	if crashes != nil {
		mutation.Value, _ = json.Marshal(crashes) // The type always has a JSON form.
	}
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{r.runner.router.NewCall(ctx, "", 0)},
		Scope: mutation.Key, Mutations: []protocol.Mutation{mutation},
	}}
	var response protocol.Response
	err := r.runner.router.SendByKey(ctx, key, &request, &response)
	return cmp.Or(err, tableerr.FromResponse(&response))
}

// reconcileKey reads a key and calls the function, unless the key is absent or parked.
func (r *reconciler) reconcileKey(term *primaryTerm, key string) (again time.Duration, err error) {
	for r.suspended.Load() {
		if !wakeup.Sleep(term.ctx, minRetryDelay) {
			return 0, tableerr.ErrFenced
		}
	}
	// This precedes the read, because reportSuspects moves the key from the journal to the table.
	wasInterrupted := r.journal.wasInterrupted(key)
	// The table of suspects is not PrimaryOnly, so the request reads committed values.
	response, err := r.send(term, &protocol.Request{
		Op: protocol.OpGet, Keys: []protocol.Key{{Table: r.suspects, Name: key}, {Table: r.table, Name: key}},
	})
	if err != nil {
		return 0, err
	}
	if len(response.Records) != 2 {
		return 0, fmt.Errorf("replica: the response has %d records instead of 2", len(response.Records))
	}
	stored, record := &response.Records[0], &response.Records[1]
	switch {
	case !record.Exists && stored.Exists:
		return 0, r.writeCrashRecord(term.ctx, key, nil, protocol.Always)
	case !record.Exists:
		return 0, nil
	case !stored.Exists && !wasInterrupted:
		slot, err := r.journal.begin(key)
		if err != nil {
			return 0, err
		}
		defer r.journal.end(slot)
		return r.call(term.ctx, key, record)
	}
	var crashes crashRecord
	if stored.Exists {
		if err := json.Unmarshal(stored.Value, &crashes); err != nil {
			return 0, fmt.Errorf("replica: read the crash record: %w", err)
		}
	}
	return r.reconcileSuspect(term.ctx, key, record, crashes)
}

func (r *reconciler) reconcileSuspect(
	ctx context.Context, key string, record *protocol.Record, crashes crashRecord,
) (again time.Duration, err error) {
	unchanged := crashes.Revision == record.Revision
	switch {
	case crashes.Parked && unchanged:
		return 0, errParked
	case crashes.Parked:
		crashes = crashRecord{}
		if err := r.writeCrashRecord(ctx, key, &crashes, protocol.Always); err != nil {
			return 0, err
		}
	// A new value gets further attempts, because it may be the fix. Their number is limited, because the
	// function itself may write the key before it crashes.
	case crashes.Attempts >= MaxIsolatedAttempts && unchanged, crashes.Attempts >= 2*MaxIsolatedAttempts:
		crashes.Parked = true
		crashes.Revision = record.Revision
		if err := r.writeCrashRecord(ctx, key, &crashes, protocol.Always); err != nil {
			return 0, err
		}
		r.logger.Error("parked a key whose Reconcile function crashes the process; write or delete it to unpark it",
			"key", key, "revision", record.Revision)
		return 0, errParked
	}
	if !r.runner.isolatedCallRunning.CompareAndSwap(false, true) {
		return minRetryDelay, nil
	}
	return r.runIsolated(ctx, key, record, crashes)
}

// runIsolated calls the function for a suspect. The caller has set runner.isolatedCallRunning.
func (r *reconciler) runIsolated(
	ctx context.Context, key string, record *protocol.Record, before crashRecord,
) (again time.Duration, err error) {
	during := crashRecord{Attempts: before.Attempts + 1, Revision: record.Revision}
	if err := r.writeCrashRecord(ctx, key, &during, protocol.Always); err != nil {
		r.runner.isolatedCallRunning.Store(false)
		return 0, err
	}
	endIsolation := sync.OnceFunc(func() {
		defer r.runner.isolatedCallRunning.Store(false)
		var after *crashRecord
		if ctx.Err() != nil {
			after = &before // A canceled call proves nothing.
		}
		// The write has no fence, because the call must not count if the node has merely lost the partition.
		// After an error the key gets another isolated call.
		_ = r.writeCrashRecord(r.runner.router.Tasks().Context(), key, after, protocol.Always)
	})
	defer endIsolation()
	defer time.AfterFunc(isolationTime, endIsolation).Stop()
	defer context.AfterFunc(ctx, endIsolation)()
	return r.call(ctx, key, record)
}
