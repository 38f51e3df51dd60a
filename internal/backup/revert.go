package backup

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
	return revert.Run(ctx, input, revertedCluster{client: client}, options)
}

// revertedCluster sends the requests of a revert. Its client is pinned.
type revertedCluster struct{ client *adminclient.Batch }

var _ revert.Cluster = revertedCluster{}

func (c revertedCluster) ID() string { return c.client.ClusterID }

func (c revertedCluster) Revert(
	ctx context.Context, request *tablebackup.RevertRequest,
) (tablebackup.RevertResponse, error) {
	var response struct {
		Revert tablebackup.RevertResponse `json:"revert"`
	}
	err := c.client.Post(ctx, "backup", map[string]any{"store": topology.TableStore, "revert": request}, &response)
	return response.Revert, err
}

func (c revertedCluster) Changes(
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
