// Package quorum reads and writes a key on the nodes of its partition.
//
// An acknowledged write is on at least two nodes, and at most one in-sync replica lacks it.
// One failure therefore cannot lose it, and a read of two in-sync replicas finds it.
package quorum

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/topology"
)

// minCopies is the number of nodes that must have a write.
const minCopies = 2

// Nodes has the IDs of a partition's running nodes. Learners are still copying it.
type Nodes struct{ InSync, Learners []string }

// Do makes one attempt at a Get or a Put.
func (n Nodes) Do(ctx context.Context, pool *wire.Pool, request *wire.Request) (wire.Response, error) {
	if request.Op == wire.Get {
		return Nodes{InSync: n.InSync}.ask(ctx, pool, *request)
	}
	if len(n.InSync)+len(n.Learners) < minCopies {
		return wire.Response{}, fmt.Errorf("%w: a write needs two nodes, and %s has one: start another node, "+
			"and use a replication factor of at least 2", topology.ErrUnavailable, request.Partition)
	}
	// The clock is only a guess at a version above all earlier ones, which usually saves the second round.
	if request.Record.Version == 0 {
		request.Record.Version = max(1, time.Now().UnixNano())
	}
	newest, err := n.ask(ctx, pool, *request)
	if err != nil || newest.Record.Version < request.Record.Version {
		return newest, err
	}
	// The quorum has seen every acknowledged write. Whatever beats the second round is concurrent, and may win.
	request.Record.Version = newest.Record.Version + 1
	return n.ask(ctx, pool, *request)
}

// ask sends a request to all nodes in parallel, and returns the newest answer of a quorum.
func (n Nodes) ask(ctx context.Context, pool *wire.Pool, request wire.Request) (newest wire.Response, err error) {
	missing := slices.Concat(n.InSync, n.Learners)
	next := pool.Send(request, missing...)
	for range len(missing) {
		result := next(ctx)
		if result.Err != nil {
			err = result.Err
			continue
		}
		if result.Record.Newer(newest.Record) {
			newest = result.Response
		}
		missing = slices.DeleteFunc(missing, func(id string) bool { return id == result.Node })
		if len(missing) == 0 || (len(missing) == 1 && n.canSpare(missing[0])) {
			return newest, nil
		}
	}
	return wire.Response{}, fmt.Errorf("no quorum without %v: %w", missing, err)
}

// canSpare reports whether all other nodes are a quorum. A learner must get every write, because it may have finished
// its copy, and be about to replace a node that has the write.
func (n Nodes) canSpare(id string) bool {
	return len(n.InSync) > minCopies && slices.Contains(n.InSync, id)
}
