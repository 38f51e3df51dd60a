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
// A node notes an isolated call in the replicated crashRecord before it starts. The next primary can therefore count
// the crash even if the crashed node never returns.

const (
	// isolationTime is how long the process must survive an isolated call that does not return.
	isolationTime = 10 * time.Second
	// writeTimeout limits the write of a crash record.
	writeTimeout = 10 * time.Second
)

var errParked = errors.New("the key is parked")

// Parked returns the sorted parked keys of a table in the whole cluster. The timeout applies to each page.
func Parked(ctx context.Context, r *router.Router, table string, timeout time.Duration) ([]string, error) {
	var keys []string
	for record, err := range r.Scan(ctx, protocol.Range{Table: protocol.SuspectTable(table)}, timeout) {
		if err != nil {
			return nil, fmt.Errorf("replica: list the parked keys of table %q: %w", table, err)
		}
		crashes, err := decodeCrashRecord(record)
		if err != nil {
			return nil, err
		}
		if crashes.Parked {
			keys = append(keys, record.Name)
		}
	}
	return keys, nil
}

// decodeCrashRecord returns the zero crashRecord for a record that does not exist.
func decodeCrashRecord(stored *protocol.Record) (crashes crashRecord, err error) {
	if !stored.Exists {
		return crashes, nil
	}
	if err := json.Unmarshal(stored.Value, &crashes); err != nil {
		return crashes, fmt.Errorf("replica: read the crash record of key %q: %w", stored.Name, err)
	}
	return crashes, nil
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
				err := r.writeCrashRecord(ctx, key, &crashRecord{}, ifAbsent)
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

// precondition is what the write of a crash record requires of the stored one.
type precondition struct {
	condition protocol.Condition
	revision  uint64
}

var (
	always   = precondition{condition: protocol.Always}
	ifAbsent = precondition{condition: protocol.IfAbsent}
)

// writeCrashRecord stores the crash record of a key, or deletes it if crashes is nil.
func (r *reconciler) writeCrashRecord(ctx context.Context, key string, crashes *crashRecord, when precondition) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	mutation := protocol.Mutation{
		Key: protocol.Key{Table: r.suspects, Name: key}, Delete: crashes == nil,
		Condition: when.condition, Revision: when.revision,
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
		return 0, r.writeCrashRecord(term.ctx, key, nil, always)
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
	crashes, err := decodeCrashRecord(stored)
	if err != nil {
		return 0, err
	}
	return r.reconcileSuspect(term.ctx, key, record, crashes.settle(r.runner.host.Topology()))
}

func (r *reconciler) reconcileSuspect(
	ctx context.Context, key string, record *protocol.Record, crashes crashRecord,
) (again time.Duration, err error) {
	switch {
	case crashes.Parked && crashes.Revision == record.Revision:
		return 0, errParked
	case crashes.Parked:
		crashes = crashRecord{}
		if err := r.writeCrashRecord(ctx, key, &crashes, always); err != nil {
			return 0, err
		}
	case crashes.mustPark(record.Revision):
		crashes.Parked = true
		crashes.Revision = record.Revision
		if err := r.writeCrashRecord(ctx, key, &crashes, always); err != nil {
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
	ctx context.Context, key string, record *protocol.Record, crashes crashRecord,
) (again time.Duration, err error) {
	host := r.runner.host
	crashes.Open = &isolatedCall{Node: host.ID(), Incarnation: host.Incarnation(), Revision: record.Revision}
	if err := r.writeCrashRecord(ctx, key, &crashes, always); err != nil {
		r.endIsolation(key, false) // The write may have taken effect despite the error.
		return 0, err
	}

	// The isolation ends when the call returns, is canceled, or has run for isolationTime.
	isolation, cancel := context.WithTimeout(ctx, isolationTime)
	var ending sync.WaitGroup
	defer ending.Wait()
	defer cancel()
	ending.Go(func() {
		<-isolation.Done()
		isHarmless := ctx.Err() == nil // A canceled call proves nothing.
		r.endIsolation(key, isHarmless)
	})
	return r.call(ctx, key, record)
}

// endIsolation records the end of this node's isolated call, and then lets the next one start.
func (r *reconciler) endIsolation(key string, isHarmless bool) {
	defer r.runner.isolatedCallRunning.Store(false)
	// The context has no fence, because the node may have lost the partition.
	ctx, cancel := context.WithTimeout(r.runner.router.Tasks().Context(), writeTimeout)
	defer cancel()
	if err := r.closeIsolatedCall(ctx, key, isHarmless); err != nil {
		// The key stays a suspect. The open call counts only if this process ends before the key's next call.
		r.logger.Debug("recording the end of an isolated call failed", "key", key, "error", err)
	}
}

// closeIsolatedCall removes this process's open call from a crash record, so that a later death does not count for it.
// If the call was harmless, it deletes the whole record. It leaves a record alone that the next primary has replaced.
func (r *reconciler) closeIsolatedCall(ctx context.Context, key string, isHarmless bool) error {
	request := protocol.Request{Op: protocol.OpGet, Keys: []protocol.Key{{Table: r.suspects, Name: key}}}
	var response protocol.Response
	err := r.runner.router.SendByKey(ctx, key, &request, &response)
	if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
		return err
	}
	if len(response.Records) != 1 {
		return fmt.Errorf("replica: the response has %d records instead of 1", len(response.Records))
	}
	stored := &response.Records[0]
	crashes, err := decodeCrashRecord(stored)
	if err != nil || !crashes.Open.runsIn(r.runner.host.ID(), r.runner.host.Incarnation()) {
		return err
	}
	ifUnchanged := precondition{condition: protocol.IfRevision, revision: stored.Revision}
	if isHarmless {
		return r.writeCrashRecord(ctx, key, nil, ifUnchanged)
	}
	crashes.Open = nil
	return r.writeCrashRecord(ctx, key, &crashes, ifUnchanged)
}
