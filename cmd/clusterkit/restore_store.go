package main

// This file restores a store of package store. store/restore.go describes the procedure.

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/storebackup"
)

const (
	// maxIdlePasses is how many passes over the file in a row may restore no partition of the store.
	maxIdlePasses = 5
	// blockedTimeout is how long a restore waits for a partition that lacks its minimum of replicas. By default, the
	// cluster replaces a node after half of that.
	blockedTimeout = 2 * time.Minute
)

// hasStore reports whether the restore replaces the store.
func (r *restoration) hasStore() bool { return r.isFull() && r.backup.header.Store != nil }

// postStore sends one step of the store's restore, unless there is none.
func (r *restoration) postStore(ctx context.Context, request storebackup.RestoreRequest) (storebackup.State, error) {
	if !r.hasStore() {
		return "", nil
	}
	request.ID, request.Layout = r.plan.ID(), *r.backup.header.Store
	var response storebackup.RestoreResponse
	if err := r.post(ctx, "backup/store", request, &response); err != nil {
		return "", err
	}
	r.result.Version = max(r.result.Version, response.Version)
	return response.State, nil
}

// checkStore returns an error unless the cluster can take the store of the backup. If the backup has none, it adds a
// note about that of the cluster.
func (r *restoration) checkStore(ctx context.Context) error {
	if r.hasStore() {
		_, err := r.postStore(ctx, storebackup.RestoreRequest{
			Step: storebackup.StepCheck, Overwrite: r.Overwrite, ClusterID: r.backup.header.ClusterID,
		})
		return err
	}
	source, err := r.findStore(ctx)
	if isRestoring := hasErrorCode(err, "conflict"); source != nil || isRestoring {
		r.notes = append(r.notes, "The backup has no store, so the store of this cluster stays as it is.")
	}
	return nil // Only the note depends on it.
}

// writeStore restores every partition. Each pass over the file sends those that are not restored yet. One pass is
// enough unless a primary changes.
func (r *restoration) writeStore(e *env, file io.ReadSeeker) error {
	if !r.hasStore() {
		return nil
	}
	states := make([]storebackup.State, r.backup.header.Store.Partitions)
	for remaining, idlePasses := len(states), 0; remaining > 0; {
		if err := r.loadPartitions(e, file, states); err != nil {
			return err
		}
		missing, err := r.awaitCopies(e, states)
		if err != nil {
			return err
		}
		if idlePasses++; missing < remaining {
			remaining, idlePasses = missing, 0
		} else if idlePasses == maxIdlePasses {
			return fmt.Errorf(`the primaries of %d partitions keep changing: see "clusterkit status"`, missing)
		}
	}
	return nil
}

// loadPartitions sends the partitions that are not restored, and updates their states. It waits for each Load, so that
// a node needs room for only one partition. The followers copy in the meantime.
func (r *restoration) loadPartitions(e *env, file io.ReadSeeker, states []storebackup.State) error {
	return r.readChunks(e, file, storebackup.Name, func(chunk backupChunk) error {
		piece, err := parsePiece(chunk)
		if err != nil || piece.Partition < 0 || piece.Partition >= len(states) {
			return fmt.Errorf("%s has changed during the restore", r.File)
		}
		state := &states[piece.Partition]
		isDue := *state == storebackup.StateReceiving || (piece.Offset == 0 && *state != storebackup.StateRestored)
		if !isDue || !r.backup.store.Counts(piece) {
			return nil
		}
		*state, err = r.postStore(e.ctx, storebackup.RestoreRequest{Step: storebackup.StepWrite, Piece: piece})
		for err == nil && *state == storebackup.StateLoading {
			*state, err = r.awaitState(e.ctx, piece.Partition, *state)
		}
		return err
	})
}

// awaitCopies waits for the followers of each partition, and returns the number of those that must be sent again.
func (r *restoration) awaitCopies(e *env, states []storebackup.State) (missing int, err error) {
	progress := e.startProgress()
	defer progress.clear()
	for partition := range states {
		state, lastUnblocked := &states[partition], time.Now()
		for *state == storebackup.StateCopying || *state == storebackup.StateBlocked {
			progress.update("the followers have copied %d of %d partitions", partition, len(states))
			if *state, err = r.awaitState(e.ctx, partition, *state); err != nil {
				return 0, err
			}
			if *state != storebackup.StateBlocked {
				lastUnblocked = time.Now()
			} else if time.Since(lastUnblocked) > blockedTimeout {
				return 0, fmt.Errorf(`too few replicas of partition-%d can copy it: see "clusterkit status"`, partition)
			}
		}
		if *state != storebackup.StateRestored {
			missing++
		}
	}
	return missing, nil
}

func (r *restoration) awaitState(ctx context.Context, index int, seen storebackup.State) (storebackup.State, error) {
	return r.postStore(ctx, storebackup.RestoreRequest{
		Step: storebackup.StepAwait, Piece: storebackup.Piece{Partition: index}, State: seen,
	})
}
