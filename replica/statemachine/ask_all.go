package statemachine

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
)

// AskAll runs the query on every partition, at most 16 at a time, and returns the answers in the order of the
// partitions. The query's function gets an empty key. To search an index, for example, let the function return the hits
// in its machine, and concatenate the answers.
//
// The answers cover each key exactly once, even during a split or a failover. Each reflects every command that was
// acknowledged before the call, but they are not from the same moment. The limit of 1 MiB applies to each answer, and
// the timeout to the whole call. A client needs a grant for all keys of the machine; see also [NewQuery].
//
// After an error, AskAll returns no answers. If partitions have failed or have not answered in time, the error is an
// [*IncompleteError], which names them and wraps an error of [Query.Ask]. A caller that has not reached the cluster
// yet, such as a starting node, waits for it, and otherwise fails with replica.ErrUnavailable.
func (q *Query[Q, A]) AskAll(ctx context.Context, question Q) ([]A, error) {
	method, err := q.encode(question)
	if err != nil {
		return nil, err
	}
	var answers []A
	err = q.raw.QueryAll(ctx, method, func(results []router.PartitionResult) (err error) {
		answers, err = q.decodeAll(results)
		return err
	})
	return answers, err
}

// decodeAll returns the answer of each partition, or an *IncompleteError.
func (q *Query[Q, A]) decodeAll(results []router.PartitionResult) ([]A, error) {
	answers := make([]A, len(results))
	incomplete := &IncompleteError{PartitionCount: len(results)}
	for partition, result := range results {
		err := result.Err
		if err == nil {
			answers[partition], err = q.decode(result.Value)
		}
		if err != nil {
			incomplete.Missing = append(incomplete.Missing, partition)
			incomplete.Err = cmp.Or(incomplete.Err, err)
		}
	}
	if len(incomplete.Missing) > 0 {
		return nil, incomplete
	}
	return answers, nil
}

// IncompleteError means that [Query.AskAll] lacks the answers of some partitions.
type IncompleteError struct {
	// Missing has the indexes of those partitions, in ascending order. If queries hang until the deadline, it includes
	// the partitions whose turn has not come.
	Missing []int
	// PartitionCount is the number of all partitions during the call.
	PartitionCount int
	// Err is the error of the first partition in Missing.
	Err error
}

// maxNamedPartitions keeps the text of an IncompleteError short when a large cluster is down.
const maxNamedPartitions = 16

// Error names up to 16 missing partitions, and says why the first one is missing.
func (e *IncompleteError) Error() string {
	var names []string
	for _, partition := range e.Missing[:min(len(e.Missing), maxNamedPartitions)] {
		names = append(names, topology.PartitionID(partition))
	}
	if others := len(e.Missing) - len(names); others > 0 {
		names = append(names, fmt.Sprintf("and %d more", others))
	}
	return fmt.Sprintf("statemachine: no answer from %d of %d partitions (%s): %v",
		len(e.Missing), e.PartitionCount, strings.Join(names, ", "), e.Err)
}

// Unwrap returns Err.
func (e *IncompleteError) Unwrap() error { return e.Err }
