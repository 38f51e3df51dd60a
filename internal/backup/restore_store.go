package backup

// This file restores a store of package store. store/restore.go describes the procedure.

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
)

const (
	// maxIdlePasses is how many passes over the file in a row may restore no partition of the store.
	maxIdlePasses = 5
	// BlockedTimeout is how long a restore waits for a partition that lacks its minimum of replicas. By default, the
	// cluster replaces a node after half of that.
	BlockedTimeout = 2 * time.Minute
)

// HasStore reports whether the restore replaces the store.
func (r *Restoration) HasStore() bool { return r.IsFull() && r.Header.Store != nil }

// postStore sends one step of the store's restore, unless there is none.
func (r *Restoration) postStore(ctx context.Context, request storebackup.RestoreRequest) (storebackup.State, error) {
	if !r.HasStore() {
		return "", nil
	}
	request.ID, request.Layout = r.Plan.ID(), *r.Header.Store
	var response storebackup.RestoreResponse
	if err := r.client.Post(ctx, "backup/store", request, &response); err != nil {
		return "", err
	}
	r.Result.Version = max(r.Result.Version, response.Version)
	return response.State, nil
}

// checkStore returns an error unless the cluster can take the store of the backup. If the backup has none, it adds a
// note about that of the cluster.
func (r *Restoration) checkStore(ctx context.Context) error {
	if r.HasStore() {
		_, err := r.postStore(ctx, storebackup.RestoreRequest{
			Step: storebackup.StepCheck, Overwrite: r.options.Overwrite, ClusterID: r.Header.ClusterID,
		})
		return err
	}
	source, err := findStore(ctx, r.client)
	if isRestoring := adminclient.HasCode(err, "conflict"); source != nil || isRestoring {
		r.Notes = append(r.Notes, "The backup has no store, so the store of this cluster stays as it is.")
	}
	return nil // Only the note depends on it.
}

// writeStore restores every partition. Each pass over the file sends those that are not restored yet. One pass is
// enough unless a primary changes.
func (r *Restoration) writeStore(ctx context.Context) error {
	if !r.HasStore() {
		return nil
	}
	states := make([]storebackup.State, r.Header.Store.Partitions)
	for remaining, idlePasses := len(states), 0; remaining > 0; {
		if err := r.loadPartitions(ctx, states); err != nil {
			return err
		}
		missing, err := r.awaitCopies(ctx, states)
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
func (r *Restoration) loadPartitions(ctx context.Context, states []storebackup.State) error {
	return r.readAgain(ctx, storebackup.Name, func(chunk Chunk) error {
		piece, err := parsePiece(chunk)
		if err != nil || piece.Partition < 0 || piece.Partition >= len(states) {
			return r.fileChanged()
		}
		state := &states[piece.Partition]
		isDue := *state == storebackup.StateReceiving || (piece.Offset == 0 && *state != storebackup.StateRestored)
		if !isDue || !r.Store.Counts(piece) {
			return nil
		}
		*state, err = r.postStore(ctx, storebackup.RestoreRequest{Step: storebackup.StepWrite, Piece: piece})
		for err == nil && *state == storebackup.StateLoading {
			*state, err = r.awaitState(ctx, piece.Partition, *state)
		}
		return err
	})
}

// awaitCopies waits for the followers of each partition, and returns the number of those that must be sent again.
func (r *Restoration) awaitCopies(ctx context.Context, states []storebackup.State) (missing int, err error) {
	for partition := range states {
		state, lastUnblocked := &states[partition], time.Now()
		for *state == storebackup.StateCopying || *state == storebackup.StateBlocked {
			r.options.Progress.report(Copying, int64(partition), int64(len(states)))
			if *state, err = r.awaitState(ctx, partition, *state); err != nil {
				return 0, err
			}
			if *state != storebackup.StateBlocked {
				lastUnblocked = time.Now()
			} else if time.Since(lastUnblocked) > BlockedTimeout {
				return 0, fmt.Errorf(`too few replicas of partition-%d can copy it: see "clusterkit status"`, partition)
			}
		}
		if *state != storebackup.StateRestored {
			missing++
		}
	}
	return missing, nil
}

func (r *Restoration) awaitState(ctx context.Context, index int, seen storebackup.State) (storebackup.State, error) {
	return r.postStore(ctx, storebackup.RestoreRequest{
		Step: storebackup.StepAwait, Piece: storebackup.Piece{Partition: index}, State: seen,
	})
}
