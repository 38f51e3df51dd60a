package backup

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// SendRevert sends one request of package revert to the cluster.
func SendRevert(
	ctx context.Context, client *adminclient.Batch, request *tablebackup.RevertRequest,
) (tablebackup.RevertResponse, error) {
	var response struct {
		Revert tablebackup.RevertResponse `json:"revert"`
	}
	client.HeaderTimeout = adminclient.ImportTimeout
	err := client.Post(ctx, "backup", map[string]any{"store": topology.TableStore, "revert": request}, &response)
	return response.Revert, err
}
