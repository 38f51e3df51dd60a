package topology

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// maxWorkloads is the maximum length of Node.Workloads.
const maxWorkloads = 256

// Declares reports whether the node's program has declared w. It returns false if n is nil.
func (n *Node) Declares(w Workload) bool { return n != nil && slices.Contains(n.Workloads, w) }

// validateWorkloads checks the value of Node.Workloads.
func validateWorkloads(workloads []Workload) error {
	if len(workloads) > maxWorkloads {
		return fmt.Errorf("node has %d routes and jobs: declare at most %d", len(workloads), maxWorkloads)
	}
	for _, w := range workloads {
		if w.Kind != WorkloadRoute && w.Kind != WorkloadJob && w.Kind != WorkloadSingleton {
			return fmt.Errorf("workload kind %.80q: use route, job or singleton", w.Kind)
		}
		if !textcheck.IsID(w.Name) {
			return fmt.Errorf("%v: use a name of 1 to %d of A-Z a-z 0-9 . _ -", w, maxIDBytes)
		}
	}
	return nil
}
