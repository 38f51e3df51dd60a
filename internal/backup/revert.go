package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// Revert is revert.Run in the client's cluster. It refuses the lines of another cluster without Options.ByValue.
func Revert(
	ctx context.Context, client *adminclient.Batch, input *revert.Input, options revert.Options,
) (revert.Result, error) {
	clusterID, err := client.PinCluster(ctx)
	if err != nil {
		return revert.Result{}, err
	}
	if other := input.OtherCluster(clusterID); other != "" && !options.ByValue {
		return revert.Result{}, fmt.Errorf("the changes are from cluster %s, and this is cluster %s: check --addr, "+
			"or pass --by-value if this cluster was restored from that one", other, clusterID)
	}
	client.HeaderTimeout = adminclient.ImportTimeout
	return revert.Run(ctx, input, &revertedCluster{client: client}, options)
}

const (
	// maxFailedWrites is how many requests with writes may fail in a row.
	maxFailedWrites = 8
	// minWritePause and maxWritePause bound the pause after such a request.
	minWritePause = 50 * time.Millisecond
	maxWritePause = time.Second
)

// revertedCluster sends the requests of a revert. Its client is pinned.
type revertedCluster struct {
	client       *adminclient.Batch
	failedWrites int
}

var _ revert.Cluster = (*revertedCluster)(nil)

func (c *revertedCluster) ID() string { return c.client.ClusterID }

func (c *revertedCluster) Revert(
	ctx context.Context, request *tablebackup.RevertRequest,
) (tablebackup.RevertResponse, error) {
	var response struct {
		Revert tablebackup.RevertResponse `json:"revert"`
	}
	body := map[string]any{"store": topology.TableStore, "revert": request}
	if len(request.Writes) == 0 {
		err := c.client.Post(ctx, "backup", body, &response)
		return response.Revert, err
	}
	// Retry only judges the error, changes the node and pauses. Its second attempt sends nothing.
	var failure error
	err := c.client.Retry(ctx, func(ctx context.Context) error {
		if failure != nil {
			return nil
		}
		failure = c.client.Client.Post(ctx, "backup", body, &response)
		return failure
	})
	if err != nil || failure == nil {
		c.failedWrites = 0
		return response.Revert, err
	}
	if c.failedWrites++; c.failedWrites == maxFailedWrites {
		return tablebackup.RevertResponse{}, failure
	}
	if !wakeup.Sleep(ctx, wakeup.Backoff(c.failedWrites, minWritePause, maxWritePause)) {
		return tablebackup.RevertResponse{}, failure
	}
	conflicts := slices.Repeat([]tablebackup.WriteResult{{Conflict: true}}, len(request.Writes))
	return tablebackup.RevertResponse{Results: conflicts}, nil
}

func (c *revertedCluster) Changes(
	ctx context.Context, request tablebackup.ChangesRequest,
) (changes tablebackup.Changes, _ error) {
	var page exportPage
	err := c.client.Post(ctx, "backup/export", map[string]string{"from": request.Cursor()}, &page)
	if adminclient.HasCode(err, "denied") {
		return changes, fmt.Errorf("%w: %w", revert.ErrLogsDenied, err)
	} else if err != nil {
		return changes, err
	}
	if err := json.Unmarshal(page.Data, &changes); err != nil {
		return changes, err
	}
	return changes, version.Only(tablebackup.Version).Check("the node's changes have format version", changes.Format)
}
