package backup

// This file has the writes of a restore, in their order.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Run restores the settings, the metadata and the application's data. Its error says what to do next.
func (r *Restoration) Run(ctx context.Context) error {
	if err := r.write(ctx); err != nil {
		return r.explain(err)
	}
	return nil
}

// Discarded is the result of Discard.
type Discarded struct {
	adminclient.Result
	ClusterID string
	// WasUnfinished is false if the cluster had nothing to discard.
	WasUnfinished bool
}

// Discard gives up the unfinished restore. Unless clusterID is empty, it changes no other cluster. The result may be
// valid despite an error.
func Discard(ctx context.Context, client *adminclient.Batch, clusterID string) (result Discarded, err error) {
	if err := pinCluster(ctx, client, clusterID); err != nil {
		return result, err
	}
	result.ClusterID = client.ClusterID
	if result.WasUnfinished, err = hasUnfinishedRestore(ctx, client); err != nil {
		return result, err
	}
	if err := client.Client.Post(ctx, "backup/discard", struct{}{}, &result.Result); err != nil {
		return result, err
	}
	client.MinVersion = result.Version
	isUnfinished, err := hasUnfinishedRestore(ctx, client)
	if isUnfinished {
		err = errors.New("the store may be half loaded, so it still refuses all calls: restore this or another backup")
	}
	return result, err
}

func hasUnfinishedRestore(ctx context.Context, client *adminclient.Batch) (bool, error) {
	var status httpjson.Status
	err := client.Get(ctx, "status", nil, &status)
	return status.Has(public.ProblemUnfinishedRestore), err
}

// pinCluster is Batch.PinCluster, but refuses another cluster than want, unless that is empty.
func pinCluster(ctx context.Context, client *adminclient.Batch, want string) error {
	clusterID, err := client.PinCluster(ctx)
	if err == nil && want != "" && want != clusterID {
		return fmt.Errorf("the restore is for cluster %s, and %s belongs to cluster %s: "+
			"set --addr to a node of the first", want, client.Addr.Base.Host, clusterID)
	}
	return err
}

// explain adds to the error of write what the operator should do next.
func (r *Restoration) explain(err error) error {
	switch {
	case !adminclient.HasCode(err, "conflict") && r.hasStoppedStore:
		return fmt.Errorf("%w; the restore is incomplete, and the store refuses all calls: run %s", err, r.command)
	case !adminclient.HasCode(err, "conflict"):
		return fmt.Errorf("%w; the restore is incomplete: run %s", err, r.command)
	case r.hasStoppedStore:
		return fmt.Errorf("%w; the store refuses all calls until this or another backup has been restored", err)
	}
	return err // It says what has got in the way. The same command would fail again.
}

func (r *Restoration) write(ctx context.Context) error {
	if r.IsFull() {
		if err := r.writeSettings(ctx); err != nil {
			return err
		}
	}
	// From here on, the cluster shows that the restore is unfinished.
	if err := r.begin(ctx); err != nil {
		return err
	}
	for _, key := range r.DataKeys {
		if err := r.writeMetadata(ctx, key); err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
	}
	if err := r.writeTables(ctx); err != nil {
		return err
	}
	if err := r.writeStore(ctx); err != nil {
		return err
	}
	if err := r.publishTables(ctx); err != nil {
		return err
	}
	_, err := r.postStore(ctx, storebackup.RestoreRequest{Step: storebackup.StepFinish})
	return err
}

// begin records the restore in the cluster. One record covers the tables and the store.
func (r *Restoration) begin(ctx context.Context) (err error) {
	if len(r.Plan.Tables) > 0 {
		request := r.Plan.Begin()
		request.Restore.Command = r.recordedCommand
		err = r.postTables(ctx, request)
	} else {
		_, err = r.postStore(ctx, storebackup.RestoreRequest{Step: storebackup.StepBegin, Command: r.recordedCommand})
	}
	if err == nil && r.HasStore() {
		r.hasStoppedStore, r.client.MinVersion = true, r.Result.Version
	}
	return err
}

func (r *Restoration) publishTables(ctx context.Context) error {
	for {
		err := r.postTables(ctx, r.Plan.Publish())
		if err == nil || !strings.Contains(err.Error(), tablebackup.StillOpening) {
			return err
		}
		r.options.Progress.report(Opening, 0, 0)
	}
}

// readAgain reads the verified file again, and calls send for the chunks of one store.
func (r *Restoration) readAgain(ctx context.Context, store string, send func(Chunk) error) error {
	if _, err := r.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	var done int64
	_, checksum, err := Read(r.file, func(chunk Chunk) error {
		r.options.Progress.report(Restoring, done, max(r.bytes, 1))
		done += int64(len(chunk.Data))
		if chunk.Store != store {
			return ctx.Err()
		}
		return cmp.Or(send(chunk), ctx.Err())
	})
	if err != nil {
		return err
	}
	if checksum != r.Checksum {
		return r.fileChanged()
	}
	return nil
}

// postTables sends a request of the plan, unless the plan has no tables.
func (r *Restoration) postTables(ctx context.Context, request *tablebackup.Chunk) error {
	if len(r.Plan.Tables) == 0 {
		return nil
	}
	return r.client.Post(ctx, "backup", map[string]any{"store": topology.TableStore, "data": request}, &r.Result)
}

func (r *Restoration) fileChanged() error {
	return fmt.Errorf("%s has changed during the restore", r.options.Path)
}
