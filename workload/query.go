package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/workload/internal/call"
)

// Query asks every partition a question of type T, and gets an answer of type R from each. Create it with [NewQuery].
// Its methods are safe for concurrent use.
type Query[T, R any] struct{ signature[T, R] }

// NewQuery declares a function that runs on the owner of each partition, which its token names. The rules and limits of
// [NewFunc] apply. The answer is encoded after f has returned, so it must share no memory with a [State].
func NewQuery[T, R any](
	node *clusterkit.ClusterKit, name string,
	f func(ctx context.Context, token clusterkit.FencingToken, question T) (R, error),
	options ...clusterkit.WorkloadOption,
) *Query[T, R] {
	resolved := attach.ResolveOptions("NewQuery", options, attach.OptionHashTags, attach.OptionStreamGracePeriod)
	return &Query[T, R]{declareFunction(node, call.Declaration{Name: name, IsQuery: true, Grace: resolved.Grace}, f)}
}

// AskAll returns the answers of all partitions, in their order. It sends one message to each other node, and waits like
// [Func.Call]. If answers are missing, it returns the others together with a [*PartialError].
//
// Each key belongs to exactly one answer, even during a move or a split. The answers are no snapshot of one moment.
// A split waits 250 ms for the function. If that then finds its [State] divided before it has changed it, its answer is
// dropped, and both halves are asked.
func (q *Query[T, R]) AskAll(ctx context.Context, question T) ([]R, error) {
	argument, err := q.encodeArgument(new([]byte), &question)
	if err != nil {
		return nil, err
	}
	encoded, missing := q.function.Ask(ctx, argument)
	answers := make([]R, 0, len(encoded))
	for _, answer := range encoded {
		var decoded R
		if err := q.decodeResult(answer.Result, &decoded); err != nil {
			for _, partition := range answer.Partitions {
				missing[partition] = err
			}
			continue
		}
		answers = append(answers, decoded)
	}
	if len(missing) > 0 {
		return answers, &PartialError{Missing: missing}
	}
	return answers, nil
}

// PartialError means that some partitions have not answered a query, which has run on the others. It wraps the error of
// one of them: the first with ErrUnknown, or else the very first.
type PartialError struct {
	// Missing has the error of each such partition, by its index. [Result] lists the errors. If the node has not
	// learned the topology yet, the index 0 stands for all partitions.
	Missing map[int]error
}

// Error names the first missing partitions, and the error of the very first.
func (e *PartialError) Error() string {
	const maxNamed = 8
	indexes := slices.Sorted(maps.Keys(e.Missing))
	if len(indexes) == 0 {
		return "workload: the answer is incomplete"
	}
	var names []string
	for _, index := range indexes[:min(len(indexes), maxNamed)] {
		names = append(names, topology.PartitionID(index))
	}
	if len(indexes) > maxNamed {
		names = append(names, fmt.Sprintf("and %d more", len(indexes)-maxNamed))
	}
	return fmt.Sprintf("workload: the answer lacks %s: %v", strings.Join(names, ", "), e.Missing[indexes[0]])
}

// Unwrap returns the error of one missing partition, so that e matches only one outcome.
func (e *PartialError) Unwrap() (first error) {
	for _, index := range slices.Sorted(maps.Keys(e.Missing)) {
		if errors.Is(e.Missing[index], topology.ErrUnknown) {
			return e.Missing[index]
		}
		first = cmp.Or(first, e.Missing[index])
	}
	return first
}
