package topology

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Workload identifies application code that runs only on the owner of a partition.
type Workload struct {
	// Kind says how the code runs.
	Kind WorkloadKind
	// Name is unique among the workloads of one kind. It has the form of a node ID.
	Name string
}

// WorkloadKind says how a node runs a Workload.
type WorkloadKind string

const (
	// WorkloadRoute is an HTTP handler that runs on the primary of each request's key.
	WorkloadRoute WorkloadKind = "route"
	// WorkloadJob is a function that runs once for each partition, on its primary.
	WorkloadJob WorkloadKind = "job"
	// WorkloadSingleton is a function that runs on one node: the primary of the partition that is its home.
	WorkloadSingleton WorkloadKind = "singleton"
)

// HookFor names the OnTransition hooks for a role in a ServiceProblem. Nodes do not declare such workloads.
func HookFor(role Role) Workload { return Workload{Kind: "hook for the role", Name: string(role)} }

// String returns the kind and the quoted name, such as `route "rooms"`.
func (w Workload) String() string { return fmt.Sprintf("%s %.80q", w.Kind, w.Name) }

// StatePrefix and the name of a state form the name of the job by which a node declares that state.
const StatePrefix = "clusterkit.state."

// maxWorkloads is the maximum length of Node.Workloads.
const maxWorkloads = 256

// Declares reports whether the node's program has declared w. It returns false if n is nil.
func (n *Node) Declares(w Workload) bool { return n != nil && slices.Contains(n.Workloads, w) }

// HasState reports whether the node's program has declared a state of package workload, which ends with its process.
func (n *Node) HasState() bool { return slices.ContainsFunc(n.Workloads, Workload.IsState) }

// IsState reports whether w stands for the checkpoints of a state.
func (w Workload) IsState() bool { return strings.HasPrefix(w.Name, StatePrefix) }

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
