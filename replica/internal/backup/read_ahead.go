package backup

import (
	"context"
	"sync"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// Reading ahead
//
// Suppose that 4,096 partitions have a few keys each, and that a round trip takes 70 ms. One after the other, they
// would take almost five minutes. While the partitions of a chunk are small, a walk therefore asks for the first pages
// of several at a time. It forgets those that the chunk has no room for, and their nodes close the idle snapshots.

const (
	// maxAheadPerNode leaves a node, which reads eight pages at a time, room for another backup.
	maxAheadPerNode = 6
	// maxAhead bounds the memory if the next partitions turn out to be large.
	maxAhead = 32
	// aheadGrowth is how many partitions a walk reads ahead for each small one that its chunk has.
	aheadGrowth = 4
)

// firstPages has the first page of the tables in some partitions that the walk has not begun.
type firstPages map[router.Shard]protocol.Response

// expectedParts returns how many further partitions probably fit into a chunk, which has parts of that total size.
func expectedParts(parts, size int) int {
	return min(parts*aheadGrowth, (chunkBytes-size)*parts/max(size, 1), maxAhead)
}

// readAhead asks for up to count next partitions. It omits those whose only attempt fails, so addPart handles all
// faults.
func (w *walk) readAhead(ctx context.Context, r *router.Router, count int) firstPages {
	routes := r.Cluster().Routes()
	if count < 2 || w.Machine.Name != "" || len(w.Pending) > 0 || routes.PartitionCount() != w.Count {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, chunkFillTime)
	defer cancel()
	var mu sync.Mutex
	var reads sync.WaitGroup
	pages, asked := make(firstPages), make(map[string]int)
	for step := w.Next; step < min(w.Next+count, w.passLength()); step++ {
		shard := router.Shard{Partition: w.partitionAt(step), Count: w.Count}
		node, _ := routes.Primary(shard.Partition)
		if asked[node]++; node == "" || asked[node] > maxAheadPerNode {
			break
		}
		reads.Go(func() {
			var page protocol.Response
			err := r.SendToNode(ctx, routes, node, shard, &protocol.Request{Op: protocol.OpExport}, &page)
			if err == nil && page.Status == protocol.StatusOK {
				mu.Lock()
				defer mu.Unlock()
				pages[shard] = page
			}
		})
	}
	reads.Wait()
	return pages
}
