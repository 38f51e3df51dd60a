package topology

import "fmt"

// ServiceProblem describes requests, jobs or state machines that fail although their partitions have a primary.
type ServiceProblem struct {
	// Kind says what is wrong.
	Kind ServiceProblemKind
	// Node is the ID of the node that has the problem. For ServiceUndeclared and ServiceMachineUndeclared, it is
	// the primary of Partition. For ServiceJobWaiting, it is a former primary.
	Node string
	// Workload is the route, job or singleton. It is zero for ServiceDisconnected and for a state machine.
	Workload Workload `json:",omitzero"`
	// Machine is the name of the state machine, for the kinds that begin with ServiceMachine.
	Machine string `json:",omitempty"`
	// Command is the index of the command that the machine of Partition cannot apply, or 0 if no command is the cause.
	Command uint64 `json:",omitempty"`
	// Peer is the ID of the node that is called, for ServiceDisconnected and ServiceForwardsFailing.
	Peer string `json:",omitempty"`
	// Partitions counts the affected partitions, for the kinds that have no Peer.
	Partitions int `json:",omitempty"`
	// Partition is the index of the first of those partitions.
	Partition int `json:",omitempty"`
	// Failures counts the failed calls, forwards or copies since the problem began. It may be a minute old.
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
	// ServiceJobSuspended means that a job or singleton kept failing on a node, so primary roles now prefer other
	// nodes. It lasts until the node restarts, or the cluster tries it again. The other fields describe those failures.
	ServiceJobSuspended ServiceProblemKind = "job_suspended"
	// ServiceJobWaiting means that a job or singleton cannot start yet, because Node has failed without proof of its
	// exit, and may still be running it. The wait ends by itself; see Failover.RideThrough.
	ServiceJobWaiting ServiceProblemKind = "job_waiting"
	// ServiceDisconnected means that a node cannot connect to an active node, so all calls to that node fail.
	ServiceDisconnected ServiceProblemKind = "disconnected"
	// ServiceForwardsFailing means that the requests of a route that a node forwards to an active node keep failing.
	ServiceForwardsFailing ServiceProblemKind = "forwards_failing"
	// ServiceMachineStopped means that replicas of a state machine do not apply their logs: the machine has returned an
	// error, panics, hangs, or has lost its state. Those replicas also count as damaged.
	ServiceMachineStopped ServiceProblemKind = "machine_stopped"
	// ServiceMachineCopyFailing means that new or returning replicas of a state machine keep failing to get a snapshot,
	// so they cannot join the in-sync set.
	ServiceMachineCopyFailing ServiceProblemKind = "machine_copy_failing"
	// ServiceMachineUndeclared means that primaries do not declare a state machine that other active nodes declare, so
	// its calls fail in their partitions. That is normal while a rollout adds or removes it.
	ServiceMachineUndeclared ServiceProblemKind = "machine_undeclared"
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
		return fmt.Sprintf("no node serves %v in %s: declare it on every node, such as %s, or finish the rollout; "+
			"if that node should run no work, set its Options.ForwardOnly", p.Workload, where, p.Node)
	case ServiceMachineUndeclared:
		return fmt.Sprintf("no node serves state machine %q in %s: declare it on every node, such as %s, "+
			"or finish the rollout", p.Machine, where, p.Node)
	case ServiceMachineStopped:
		if p.Error == "" && p.Command != 0 { // Error names the command too.
			cause = fmt.Sprintf("it cannot apply command %d: %s", p.Command, cause)
		}
		return fmt.Sprintf("state machine %q has stopped on %s, in %s: %s; fix the build or the disk; "+
			"if no replica is intact, clusterkit promote PRIMARY %s discards what cannot be applied; "+
			"after a hang, also restart %[2]s", p.Machine, p.Node, where, cause, PartitionID(p.Partition))
	case ServiceMachineCopyFailing:
		return fmt.Sprintf("%s has failed %d times to copy state machine %q in %s, and keeps trying: %s",
			p.Node, p.Failures, p.Machine, where, cause)
	case ServiceJobFailing:
		return fmt.Sprintf("%v has failed %d times on %s, in %s: %s", p.Workload, p.Failures, p.Node, where, cause)
	case ServiceJobSuspended:
		return fmt.Sprintf("%v avoids %s, where it kept failing in %s: %s; fix the cause and restart %[2]s, "+
			"or wait for the next try", p.Workload, p.Node, where, cause)
	case ServiceJobWaiting:
		return fmt.Sprintf("%v waits in %s until it has certainly ended on %s, which takes up to that node's "+
			"Failover.RideThrough", p.Workload, where, p.Node)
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
	// WorkloadSingleton is a function that runs on one node: the primary of the partition that is its home.
	WorkloadSingleton WorkloadKind = "singleton"
)

// String returns the kind and the quoted name, such as `route "rooms"`.
func (w Workload) String() string { return fmt.Sprintf("%s %.80q", w.Kind, w.Name) }
