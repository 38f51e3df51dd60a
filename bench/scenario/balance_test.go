package scenario

import (
	"errors"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

func TestSaturatedNode_JudgesEachNodeByItsOwnRequests(t *testing.T) {
	requests := func(node string, count int, err error) []workload.Sample {
		return slices.Repeat([]workload.Sample{{Label: node, Err: err}}, count)
	}
	served := slices.Concat(requests("node-1", 99, nil), requests("node-2", 1000, nil))
	for _, test := range []struct {
		name   string
		failed []workload.Sample
		want   string
	}{
		{"no rejection", nil, ""},
		{"1 % of a node's requests", requests("node-1", 1, errQueueFull), ""},
		{"2 % of a node's requests, and 0.2 % of all", requests("node-1", 2, errQueueFull), "node-1"},
		{"other errors", requests("node-1", 50, errors.New("timeout")), ""},
	} {
		if got := saturatedNode(workload.Result{Samples: slices.Concat(served, test.failed)}); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}
