package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// tableWalk reads a table one partition after another. A key that exists during the whole walk appears
// exactly once, even across failovers and splits. Its JSON form is the cursor of a backup, so any node can
// continue it. Set only Table to start a walk.
type tableWalk struct {
	Table string `json:"table"`
	// Count is the number of partitions at the start, and Next is the first of them that is still unread.
	Count int `json:"count"`
	Next  int `json:"next"`
	// Pending is a stack of the unread rest of partition Next-1. It has several elements only after a split.
	Pending []walkRange `json:"pending"`
	// Version is the latest topology version that the walk has used.
	Version uint64 `json:"version"`
}

// walkRange is the keys of a shard that are not less than Start.
type walkRange struct {
	Partition int    `json:"partition"`
	Count     int    `json:"count"`
	Start     []byte `json:"start"`
}

func (w *tableWalk) done() bool { return w.Count > 0 && w.Next >= w.Count && len(w.Pending) == 0 }

// nextPage returns the next page, which may be empty. The walk must not be done.
func (w *tableWalk) nextPage(ctx context.Context, r *router.Router) (protocol.Response, error) {
	var page protocol.Response
	if err := r.Cluster().WaitVersion(ctx, w.Version); err != nil {
		return page, tableerr.Outcome(false, err)
	}
	for {
		routes, err := r.Routes(ctx)
		if err != nil {
			return page, err
		}
		w.Version = routes.Version()
		w.Count = cmp.Or(w.Count, routes.PartitionCount())
		if len(w.Pending) == 0 {
			w.Pending = append(w.Pending, walkRange{Partition: w.Next, Count: w.Count})
			w.Next++
		}
		last := len(w.Pending) - 1
		current := w.Pending[last]
		if current.Partition < 0 || current.Partition >= current.Count || routes.PartitionCount()%current.Count != 0 {
			return page, fmt.Errorf("%w: the cursor does not belong to this cluster: start again", tableerr.ErrInvalid)
		}
		request := protocol.Request{
			Op: protocol.OpScan, Range: protocol.Range{Table: w.Table, Start: string(current.Start)},
		}
		err = r.SendToShard(ctx, router.Shard{Partition: current.Partition, Count: current.Count}, &request, &page)
		if errors.Is(err, tableerr.ErrSplit) {
			w.Pending[last].Count *= 2
			sibling := w.Pending[last]
			sibling.Partition += current.Count
			w.Pending = append(w.Pending, sibling)
			continue
		}
		if err := cmp.Or(err, tableerr.FromResponse(&page)); err != nil {
			return page, err
		}
		if page.More && len(page.Records) > 0 {
			w.Pending[last].Start = []byte(page.NextStart())
		} else {
			w.Pending = w.Pending[:last]
		}
		return page, nil
	}
}
