package replica

import (
	"context"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Verify scrubs all tables of the node's cluster now, like "clusterkit verify". Every node reads its replicas from
// disk, and the replicas of each partition compare their checksums. Damaged replicas repair themselves. The data was
// intact if the report has no findings. The caller owns the report.
//
// Verify also compares the states of the state machines that have a Checksum method, and names the others in the
// report. A state that differs stays in health until Admin.RepairMachine.
//
// Unless progress is nil, Verify calls it about once per second, on the caller's goroutine. The error is that of ctx,
// clusterkit.ErrNotReady, clusterkit.ErrStopped, or ErrInvalid if the node declares no table.
func Verify(
	ctx context.Context, node *clusterkit.ClusterKit, progress func(tableapi.VerifyReport),
) (tableapi.VerifyReport, error) {
	s := service.Of(attach.Of(node))
	if s == nil {
		return tableapi.VerifyReport{}, errNoLocalTables
	}
	if progress == nil {
		progress = func(tableapi.VerifyReport) {}
	}
	return s.Verify(ctx, progress)
}
