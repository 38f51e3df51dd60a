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
		return n.read(ctx, pool, *request)
	}
	if len(n.InSync)+len(n.Learners) < minCopies {
		return wire.Response{}, fmt.Errorf("%w: a write needs two nodes, and %s has one: start another node, "+
			"and use a replication factor of at least 2", topology.ErrUnavailable, request.Partition)
	}
	// The clock is only a guess at a version above all earlier ones, which usually saves the second round.
	if request.Record.Version == 0 {
		request.Record.Version = max(1, time.Now().UnixNano())
	}
	newest, _, err := n.ask(ctx, pool, *request)
	if err != nil || newest.Record.Version < request.Record.Version {
		return newest, err
	}
	// The quorum has seen every acknowledged write. Whatever beats the second round is concurrent, and may win.
	request.Record.Version = newest.Record.Version + 1
	newest, _, err = n.ask(ctx, pool, *request)
	return newest, err
}

// read returns the newest record of a quorum. If the answers differ, that record may be a failed write that only one
// node has. So read first stores it on a quorum, because the next read could otherwise miss it.
func (n Nodes) read(ctx context.Context, pool *wire.Pool, request wire.Request) (wire.Response, error) {
	newest, oldest, err := Nodes{InSync: n.InSync}.ask(ctx, pool, request)
	isCut := request.Limit > 0 && len(newest.Record.Value) > request.Limit
	if err != nil || newest.Record == oldest.Record || isCut {
		return newest, err
	}
	request.Op, request.Record = wire.Put, newest.Record
	_, _, err = n.ask(ctx, pool, request)
	return newest, err
}

// ask sends a request to all nodes in parallel, and returns the newest and the oldest answer of a quorum.
func (n Nodes) ask(
	ctx context.Context, pool *wire.Pool, request wire.Request,
) (newest, oldest wire.Response, err error) {
	missing := slices.Concat(n.InSync, n.Learners)
	next := pool.Send(request, missing...)
	asked := len(missing)
	for range asked {
		result := next(ctx)
		if result.Err != nil {
			err = result.Err
			continue
		}
		if result.Record.Newer(newest.Record) {
			newest = result.Response
		}
		if isFirst := len(missing) == asked; isFirst || oldest.Record.Newer(result.Record) {
			oldest = result.Response
		}
		missing = slices.DeleteFunc(missing, func(id string) bool { return id == result.Node })
		if len(missing) == 0 || (len(missing) == 1 && n.canSpare(missing[0])) {
			return newest, oldest, nil
		}
	}
	return wire.Response{}, wire.Response{}, fmt.Errorf("no quorum without %v: %w", missing, err)
}

// canSpare reports whether all other nodes are a quorum. A learner must get every write, because it may have finished
// its copy, and be about to replace a node that has the write.
func (n Nodes) canSpare(id string) bool {
	return len(n.InSync) > minCopies && slices.Contains(n.InSync, id)
}
