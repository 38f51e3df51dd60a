package topology

import "fmt"

// ServiceProblem describes requests or jobs that fail although their partitions have a primary.
type ServiceProblem struct {
	// Kind says what is wrong.
	Kind ServiceProblemKind
	// Node is the ID of the node that has the problem. For ServiceUndeclared, it is the primary of Partition.
	Node string
	// Workload is the route, job or singleton. It is zero for ServiceDisconnected.
	Workload Workload `json:",omitzero"`
	// Peer is the ID of the node that is called, for ServiceDisconnected and ServiceForwardsFailing.
	Peer string `json:",omitempty"`
	// Partitions counts the affected partitions, for ServiceUndeclared and ServiceJobFailing.
	Partitions int `json:",omitempty"`
	// Partition is the index of the first of those partitions.
	Partition int `json:",omitempty"`
	// Failures counts the failed calls or forwards since the problem began. It may be a minute old.
	Failures uint64 `json:",omitempty"`
	// Error is the printable beginning of the last error, and as old as Failures. It may contain the application's
	// secrets.
	Error string `json:",omitempty"`
}

// ServiceProblemKind says why a part of the application's work does not get done.
type ServiceProblemKind string

const (
	// ServiceUndeclared means that primaries do not declare a route, job or singleton that other active nodes declare.
	// No node serves it in their partitions. That is normal while a rollout adds or removes it.
	ServiceUndeclared ServiceProblemKind = "undeclared"
	// ServiceJobFailing means that a job or singleton keeps returning errors or panicking.
	ServiceJobFailing ServiceProblemKind = "job_failing"
	// ServiceDisconnected means that a node cannot connect to an active node, so all calls to that node fail.
	ServiceDisconnected ServiceProblemKind = "disconnected"
	// ServiceForwardsFailing means that the requests of a route that a node forwards to an active node keep failing.
	ServiceForwardsFailing ServiceProblemKind = "forwards_failing"
)

// String describes the problem, and gives its last error or the next step.
func (p ServiceProblem) String() string {
	where := PartitionID(p.Partition)
	if p.Partitions > 1 {
		where = fmt.Sprintf("%s and %d more", where, p.Partitions-1)
	}
	cause := "see the log of " + p.Node
	if p.Error != "" {
		cause = "last error: " + p.Error
	}
	switch p.Kind {
	case ServiceUndeclared:
		return fmt.Sprintf("no node serves %v in %s: declare it on every node, such as %s, or finish the rollout",
			p.Workload, where, p.Node)
	case ServiceJobFailing:
		return fmt.Sprintf("%v has failed %d times on %s, in %s: %s", p.Workload, p.Failures, p.Node, where, cause)
	case ServiceDisconnected:
		return fmt.Sprintf("%s cannot connect to %s, so those calls fail: open the RaftAddr of %[2]s to %[1]s",
			p.Node, p.Peer)
	}
	return fmt.Sprintf("%v has failed to forward %d times from %s to %s: %s",
		p.Workload, p.Failures, p.Node, p.Peer, cause)
}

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
	// WorkloadSingleton is a function that runs on the primary of the key that equals its name.
	WorkloadSingleton WorkloadKind = "singleton"
)

// String returns the kind and the quoted name, such as `route "rooms"`.
func (w Workload) String() string { return fmt.Sprintf("%s %.80q", w.Kind, w.Name) }
