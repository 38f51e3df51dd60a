package topology

import (
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Suspension records that a job or singleton kept failing in one process, so that primary roles prefer other nodes.
//
// The node's own report cannot do that. Suppose that a job fails on node-3, and that its roles move. No run is left to
// fail there, so the report ends, and balancing would return the roles. The leader therefore records a suspension,
// which lasts until the process exits or the leader gives it another try. Package rebalance has those rules.
//
// A suspension forbids nothing. A suspended node still runs the job in the partitions that have no better node.
type Suspension struct {
	// Workload is the job or singleton.
	Workload Workload
	// AllPartitions reports whether the node is to blame, so that every partition avoids it. Otherwise the job has
	// failed in only one partition, and only that one does.
	AllPartitions bool `json:",omitempty"`
	// Partition is the first of the partitions in which the job has failed, and Partitions is their number.
	Partition  int `json:",omitempty"`
	Partitions int `json:",omitempty"`
	// Failures and Error are those of the node's last ServiceProblem.
	Failures uint64 `json:",omitempty"`
	Error    string `json:",omitempty"`
	// Count is how often the process has been suspended from the job, including this time.
	Count int
	// IsLifted reports whether the node is being tried again. The record then only keeps Count.
	IsLifted bool `json:",omitempty"`
}

// Suspension returns the node's last suspension from w, which may have ended, or nil if there is none.
// The result points into n.Suspensions.
func (n *Node) Suspension(w Workload) *Suspension {
	for i := range n.Suspensions {
		if n.Suspensions[i].Workload == w {
			return &n.Suspensions[i]
		}
	}
	return nil
}

// IsSuspended reports whether the node has a suspension that has not ended.
func (n *Node) IsSuspended() bool {
	return slices.ContainsFunc(n.Suspensions, func(s Suspension) bool { return !s.IsLifted })
}

// SuspendedPartition returns the partition that avoids a node because of s, which does not have AllPartitions. For a
// singleton that is its current home. The result is nil if the partition does not exist.
func (t *Topology) SuspendedPartition(s Suspension) *Partition {
	index, partitions := s.Partition, t.PartitionsOf(s.Workload)
	if s.Workload.Kind == WorkloadSingleton {
		index = 0
	}
	if index >= len(partitions) {
		return nil
	}
	return partitions[index]
}

// suspensionProblems returns a problem of the kind ProblemJobSuspended for each suspension of n that has not ended.
func (n *Node) suspensionProblems() (problems []ServiceProblem) {
	for _, s := range n.Suspensions {
		if !s.IsLifted {
			problems = append(problems, ServiceProblem{
				Kind: ProblemJobSuspended, Node: n.ID, Workload: s.Workload,
				Partition: s.Partition, Partitions: s.Partitions, Failures: s.Failures, Error: s.Error,
			})
		}
	}
	return problems
}

// ValidateSuspensions checks the value of Node.Suspensions.
func ValidateSuspensions(suspensions []Suspension) error {
	workloads := make([]Workload, 0, len(suspensions))
	for _, s := range suspensions {
		switch {
		case s.Workload.Kind == WorkloadRoute || slices.Contains(workloads, s.Workload):
			return fmt.Errorf("suspension from %v: name each job or singleton at most once", s.Workload)
		case s.Count < 1 || s.Partition < 0 || s.Partitions < 1:
			return fmt.Errorf("suspension from %v: give it a count, and the partitions that have failed", s.Workload)
		case !textcheck.IsPrintable(s.Error, MaxProblemErrorBytes):
			return fmt.Errorf("suspension Error %.80q: use at most %d printable bytes", s.Error, MaxProblemErrorBytes)
		}
		workloads = append(workloads, s.Workload)
	}
	return validateWorkloads(workloads)
}
