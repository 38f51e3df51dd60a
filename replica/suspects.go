package replica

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
)

// This file keeps a value that crashes its Reconcile function from crashing the cluster forever.
//
// An ordinary call is noted in the local callJournal. After a crash, the node stores a suspicion for each
// key in the journal. The call for a suspect is a trial. A node runs one trial at a time, and counts it in
// the replicated suspicion before it starts. The next primary therefore sees the count even if the crashed
// node never returns.

const (
	// maxTrials is the number of unfinished trials after which a key is parked.
	maxTrials = 3
	// trialTime is how long the process must survive a trial that does not return.
	trialTime = 10 * time.Second
)

var errParked = errors.New("the key is parked")

// suspicion is the record of a suspect. It has the same key, so it is in the same partition.
type suspicion struct {
	// Trials counts the trials that have started and not finished.
	Trials int `json:"trials"`
	// Revision is that of the value in the last trial, or of the parked value.
	Revision uint64 `json:"revision"`
	Parked   bool   `json:"parked"`
}

// suspectTable returns the name of the internal table with the suspicions of a table. No application can
// declare it, because it has a control character.
func suspectTable(table string) string {
	return fmt.Sprintf("\x01suspects-%016x", xxhash.Sum64String(table))
}

// Parked returns the sorted keys for which the cluster has stopped calling the table's Reconcile function,
// because it crashed the process. To unpark a key, write or delete it. The error is [ErrUnknownTable] if
// the table has no Reconcile function. Options.Timeout applies as in [Table.Scan].
func (t *Table[V]) Parked(ctx context.Context) ([]string, error) {
	ctx, err := t.pin(ctx)
	if err != nil {
		return nil, err
	}
	var keys []string
	for record, err := range t.router.scan(ctx, protocol.Range{Table: suspectTable(t.name)}, t.options.Timeout) {
		if err != nil {
			return nil, fmt.Errorf("replica: list the parked keys of table %q: %w", t.name, err)
		}
		var s suspicion
		if err := json.Unmarshal(record.Value, &s); err != nil {
			return nil, fmt.Errorf("replica: read the suspicion of key %q: %w", record.Name, err)
		}
		if s.Parked {
			keys = append(keys, record.Name)
		}
	}
	return keys, nil
}

// open reads the keys that were running when the last process died.
func (r *reconciler) open() (err error) {
	r.logger = r.store.logger.With("table", r.table)
	name := fmt.Sprintf("%016x", xxhash.Sum64String(r.table))
	r.journal, err = openCallJournal(filepath.Join(r.store.dataDir, "reconcile", name))
	return err
}

// reportSuspects stores a suspicion for each key that was running when the last process died.
func (r *reconciler) reportSuspects(ctx context.Context) {
	var reports sync.WaitGroup
	for _, key := range r.journal.interruptedKeys() {
		reports.Go(func() {
			for failures := 1; ; failures++ {
				err := r.writeSuspicion(ctx, key, &suspicion{}, protocol.IfAbsent)
				if err == nil || errors.Is(err, ErrConditionFailed) {
					r.journal.forgetInterrupted(key)
					return
				}
				if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minReconcileDelay, time.Second)) {
					return
				}
			}
		})
	}
	reports.Wait()
}

// writeSuspicion stores the suspicion of a key, or deletes it if s is nil.
func (r *reconciler) writeSuspicion(ctx context.Context, key string, s *suspicion, condition protocol.Condition) error {
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()
	mutation := protocol.Mutation{
		Key: protocol.Key{Table: r.suspects, Name: key}, Delete: s == nil, Condition: condition,
	}
	if s != nil {
		mutation.Value, _ = json.Marshal(s) // The type always has a JSON form.
	}
	router := r.store.router
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{router.newCall(ctx, "", 0)},
		Scope: mutation.Key, Mutations: []protocol.Mutation{mutation},
	}}
	var response protocol.Response
	err := router.sendByKey(ctx, key, &request, &response)
	return cmp.Or(err, responseError(&response))
}

// reconcileKey reads a key and calls the function, unless the key is absent or parked.
func (r *reconciler) reconcileKey(owner *tenure, key string) (again time.Duration, err error) {
	for r.suspended.Load() {
		if !wakeup.Sleep(owner.ctx, minReconcileDelay) {
			return 0, ErrDeposed
		}
	}
	// This precedes the read, because reportSuspects moves the key from the journal to the table.
	wasInterrupted := r.journal.wasInterrupted(key)
	// The table of suspects is not PrimaryOnly, so the request reads committed values.
	response, err := r.send(owner, &protocol.Request{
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
		return 0, r.writeSuspicion(owner.ctx, key, nil, protocol.Always)
	case !record.Exists:
		return 0, nil
	case !stored.Exists && !wasInterrupted:
		slot, err := r.journal.begin(key)
		if err != nil {
			return 0, err
		}
		defer r.journal.end(slot)
		return r.call(owner.ctx, key, record)
	}
	var s suspicion
	if stored.Exists {
		if err := json.Unmarshal(stored.Value, &s); err != nil {
			return 0, fmt.Errorf("replica: read the suspicion: %w", err)
		}
	}
	return r.reconcileSuspect(owner.ctx, key, record, s)
}

func (r *reconciler) reconcileSuspect(
	ctx context.Context, key string, record *protocol.Record, s suspicion,
) (again time.Duration, err error) {
	unchanged := s.Revision == record.Revision
	switch {
	case s.Parked && unchanged:
		return 0, errParked
	case s.Parked:
		s = suspicion{}
		if err := r.writeSuspicion(ctx, key, &s, protocol.Always); err != nil {
			return 0, err
		}
	// A new value gets further trials, because it may be the fix. Their number is limited, because the
	// function itself may write the key before it crashes.
	case s.Trials >= maxTrials && unchanged, s.Trials >= 2*maxTrials:
		s.Parked = true
		s.Revision = record.Revision
		if err := r.writeSuspicion(ctx, key, &s, protocol.Always); err != nil {
			return 0, err
		}
		r.logger.Error("parked a key whose Reconcile function crashes the process; write or delete it to unpark it",
			"key", key, "revision", record.Revision)
		return 0, errParked
	}
	if !r.store.trialRunning.CompareAndSwap(false, true) {
		return minReconcileDelay, nil
	}
	return r.runTrial(ctx, key, record, s)
}

// runTrial calls the function for a suspect. The caller has set store.trialRunning.
func (r *reconciler) runTrial(
	ctx context.Context, key string, record *protocol.Record, before suspicion,
) (again time.Duration, err error) {
	during := suspicion{Trials: before.Trials + 1, Revision: record.Revision}
	if err := r.writeSuspicion(ctx, key, &during, protocol.Always); err != nil {
		r.store.trialRunning.Store(false)
		return 0, err
	}
	endTrial := sync.OnceFunc(func() {
		defer r.store.trialRunning.Store(false)
		var after *suspicion
		if ctx.Err() != nil {
			after = &before // A canceled call proves nothing.
		}
		// The write has no fence, because a trial must not count if the node has merely lost the partition.
		// After an error the key gets another trial.
		_ = r.writeSuspicion(r.store.router.ctx, key, after, protocol.Always)
	})
	defer endTrial()
	defer time.AfterFunc(trialTime, endTrial).Stop()
	defer context.AfterFunc(ctx, endTrial)()
	return r.call(ctx, key, record)
}
