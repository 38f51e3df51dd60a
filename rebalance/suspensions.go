package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// Suspensions
//
// A job that fails should move if its node is the cause, and stay if its database or its data is. The leader tells
// these apart by where the job fails. Suppose that three nodes run it in 16 partitions:
//
//	it fails in                       the likely cause   the leader
//	all 5 partitions of node-3        node-3             suspends node-3 from the job
//	all partitions of two nodes       the database       does nothing
//	all partitions of all nodes       the database       ends the suspensions from the job
//	1 of the 5 partitions of node-3   that partition     does nothing
//
// If the job runs in only one partition of a node, as a singleton always does, the cause may be either. The suspension
// then covers only that partition, which tries at most maxTries nodes.
//
// A suspension moves nothing by itself. It lowers the node's topology.Suitability, and work.go does the rest.

const (
	// suspensionDelay is how long the evidence must point at a node. It equals the longest pause between two calls of a
	// failing job, so all nodes have seen a database return before the last of them is blamed.
	suspensionDelay = 30 * time.Second
	// A first suspension lasts firstSuspension. Each further one lasts twice as long, up to maxSuspension, because each
	// try on a broken node interrupts the job for suspensionDelay.
	firstSuspension = 10 * time.Minute
	maxSuspension   = 32 * firstSuspension
	// maxTries is the number of nodes on which a job may fail in one partition before it stays where it is.
	maxTries = 3
)

// verdictFact holds while the reports of the nodes justify a command.
func verdictFact(t *topology.Topology, verdict fsm.SetSuspension) fact {
	f := suspensionFact(t.Node(verdict.Node), verdict.Suspension)
	f.Kind = factVerdict
	return f
}

func suspensionFact(n *topology.Node, s topology.Suspension) fact {
	count := uint64(s.Count) //#nosec G115 -- at least 1
	return fact{Kind: factSuspended, Incarnation: n.Process(), Workload: s.Workload, Session: count}
}

// recordSuspensions records the facts of the verdicts, and of the suspensions that have not ended.
func recordSuspensions(t *topology.Topology, record func(fact)) {
	for _, verdict := range findVerdicts(t) {
		record(verdictFact(t, verdict))
	}
	for _, n := range t.Nodes {
		for _, s := range n.Suspensions {
			if !s.IsLifted && n.State == topology.NodeActive {
				record(suspensionFact(n, s))
			}
		}
	}
}

// planSuspensions begins or ends a suspension that is due. It returns at most one command, because each suspension
// counts toward the limits for the next.
func planSuspensions(in *Input, out *Output) []fsm.Command {
	t := in.Topology
	for _, verdict := range findVerdicts(t) {
		if in.hasHeldFor(verdictFact(t, verdict), suspensionDelay, out) {
			return []fsm.Command{verdict}
		}
	}
	for _, n := range t.Nodes {
		for _, s := range n.Suspensions {
			if s.IsLifted || n.State != topology.NodeActive || isStillFailing(t, s) {
				continue
			}
			if in.hasHeldFor(suspensionFact(n, s), suspensionLength(s), out) {
				return []fsm.Command{endSuspension(n, s)}
			}
		}
	}
	return nil
}

func setSuspension(n *topology.Node, s topology.Suspension) fsm.SetSuspension {
	return fsm.SetSuspension{Node: n.ID, Incarnation: n.Incarnation, Suspension: s}
}

func endSuspension(n *topology.Node, s topology.Suspension) fsm.SetSuspension {
	s.IsLifted = true
	return setSuspension(n, s)
}

func suspensionLength(s topology.Suspension) time.Duration {
	length := firstSuspension
	for count := 1; count < s.Count && length < maxSuspension; count++ {
		length *= 2
	}
	return length
}

// isStillFailing reports whether s covers one partition, whose current primary also fails at the job. Such a suspension
// does not end. The partition would get a further try each time, and so circulate.
func isStillFailing(t *topology.Topology, s topology.Suspension) bool {
	if s.AllPartitions {
		return false
	}
	p := t.SuspendedPartition(s)
	return p != nil && p.Primary != "" && jobProblem(t.Node(p.Primary), s.Workload).Partitions > 0
}

// jobProblem returns what n reports about the failures of w. It is zero if there is no such report.
func jobProblem(n *topology.Node, w topology.Workload) topology.ServiceProblem {
	for _, problem := range n.Problems {
		if problem.Kind == topology.ProblemJobFailing && problem.Workload == w {
			return problem
		}
	}
	return topology.ServiceProblem{}
}

// findVerdicts returns the commands that the current reports justify, if they last for suspensionDelay. It reads the
// partitions only if a job is failing.
func findVerdicts(t *topology.Topology) (verdicts []fsm.SetSuspension) {
	var jobs []topology.Workload
	for _, n := range t.Nodes {
		for _, problem := range n.Problems {
			if problem.Kind == topology.ProblemJobFailing && !slices.Contains(jobs, problem.Workload) {
				jobs = append(jobs, problem.Workload)
			}
		}
	}
	for _, job := range jobs {
		survey := surveyJob(t, job)
		verdicts = slices.Concat(verdicts, survey.blame(), survey.acquit())
	}
	return verdicts
}

// jobSurvey sorts the active nodes that declare a job by how it does there.
type jobSurvey struct {
	topo *topology.Topology
	job  topology.Workload
	// failing has the nodes that run the job, and on which it fails in every partition.
	failing []*topology.Node
	// suspended counts the nodes that all partitions avoid, because of any job.
	suspended int
	// working counts the other nodes on which the job works in some partition, and idle those that do not run it.
	working, idle int
}

func surveyJob(t *topology.Topology, job topology.Workload) *jobSurvey {
	runs := make(map[string]int)
	for _, p := range t.PartitionsOf(job) {
		runs[p.Primary]++
	}
	survey := &jobSurvey{topo: t, job: job}
	for _, n := range t.Nodes {
		isFailing := runs[n.ID] > 0 && jobProblem(n, job).Partitions == runs[n.ID]
		switch {
		case n.State != topology.NodeActive || !n.Declares(job):
		case isFailing:
			survey.failing = append(survey.failing, n)
		case slices.ContainsFunc(n.Suspensions, coversAll):
			survey.suspended++
		case runs[n.ID] > 0:
			survey.working++
		case n.InService():
			survey.idle++
		}
	}
	return survey
}

// blame returns the suspensions of the failing nodes, unless the job is at fault.
//
// The job must work on at least as many nodes as the cluster would then avoid. However slowly the nodes notice that a
// database is down, half of them therefore keep their roles. A singleton runs nowhere else, so it needs only another
// node to try.
func (s *jobSurvey) blame() (verdicts []fsm.SetSuspension) {
	hasAlternative := s.working >= len(s.failing)+s.suspended
	if len(s.topo.PartitionsOf(s.job)) == 1 {
		hasAlternative = s.idle > 0
	}
	if !hasAlternative {
		return nil
	}
	for _, n := range s.failing {
		if suspension, ok := s.nextSuspension(n); ok {
			verdicts = append(verdicts, setSuspension(n, suspension))
		}
	}
	return verdicts
}

// acquit ends the suspensions of whole nodes if the job works on no node. They were only the first to notice.
func (s *jobSurvey) acquit() (verdicts []fsm.SetSuspension) {
	if s.working > 0 || len(s.failing) == 0 {
		return nil
	}
	for _, n := range s.topo.Nodes {
		if last := n.Suspension(s.job); last != nil && n.State == topology.NodeActive && coversAll(*last) {
			verdicts = append(verdicts, endSuspension(n, *last))
		}
	}
	return verdicts
}

// coversAll reports whether all partitions avoid a node because of s.
func coversAll(s topology.Suspension) bool { return s.AllPartitions && !s.IsLifted }

// nextSuspension returns the suspension of a failing node. It returns false if the node already has it, or if the
// partition has used up its tries.
func (s *jobSurvey) nextSuspension(n *topology.Node) (next topology.Suspension, ok bool) {
	problem := jobProblem(n, s.job)
	next = topology.Suspension{
		Workload: s.job, AllPartitions: problem.Partitions > 1, Count: 1,
		Partition: problem.Partition, Partitions: problem.Partitions, Failures: problem.Failures, Error: problem.Error,
	}
	if last := n.Suspension(s.job); last != nil {
		next.Count = last.Count + 1
		if !last.IsLifted {
			// Balancing has given the node another partition. If that fails too, the node is to blame.
			hasSpread := next.AllPartitions || s.topo.SuspendedPartition(next) != s.topo.SuspendedPartition(*last)
			next.AllPartitions = true
			return next, hasSpread && !last.AllPartitions
		}
	}
	return next, next.AllPartitions || s.earlierTries(s.topo.SuspendedPartition(next))+1 < maxTries
}

// earlierTries counts the active nodes that p avoids because the job has failed there in p alone.
func (s *jobSurvey) earlierTries(p *topology.Partition) (tries int) {
	for _, n := range s.topo.Nodes {
		last := n.Suspension(s.job)
		isLocal := n.State == topology.NodeActive && last != nil && !last.IsLifted && !last.AllPartitions
		if isLocal && s.topo.SuspendedPartition(*last) == p {
			tries++
		}
	}
	return tries
}
