package node

import (
	"context"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// problemInterval is the time between two checks of a node's own problems, and so the least time between two reports.
const problemInterval = time.Second

// reportProblems keeps Node.Problems of this process current, until ctx is done.
//
// Suppose that a job fails on node-3, and an operator asks node-1. Only node-3 knows of the fault, so it commits a
// report, as it does for an impairment. A healthy node commits nothing.
func (n *Node) reportProblems(ctx context.Context, m *member) error {
	var reported time.Time
	for wakeup.Sleep(ctx, problemInterval) {
		t := m.topology()
		if !m.isRegistered(t) || !n.member.hasQuorum() {
			continue // The node does not know which of its peers are active, and could not commit a report.
		}
		committed, current := t.Node(m.record.ID).Problems, n.ownProblems(t)
		if !failures.NeedsReport(committed, current, time.Since(reported)) {
			continue
		}
		attemptCtx, cancel := context.WithTimeout(ctx, proposeTimeout)
		report := fsm.ReportProblems{Node: m.record.ID, Incarnation: m.record.Incarnation, Problems: current}
		if _, err := m.propose(attemptCtx, report); err == nil { // After an error, the next check tries again.
			reported = time.Now()
		}
		cancel()
	}
	return nil
}

// ownProblems returns what keeps failing on this node, as far as it fits into Node.Problems.
func (n *Node) ownProblems(t *topology.Topology) (problems []topology.ServiceProblem) {
	if tables := n.Stores.attachedTables(); tables != nil {
		for _, problem := range tables.MachineProblems() {
			problem.Error = failures.PrintableError(problem.Error)
			problems = append(problems, problem)
		}
	}
	problems = slices.Concat(problems, n.hooks.Problems(), n.Ownership.Problems())
	for _, job := range n.workloads.allJobs() {
		if problem, isFailing := job.Problem(); isFailing {
			problems = append(problems, problem)
		}
	}
	self, disconnected := n.config.NodeID, n.Disconnected()
	for _, peer := range disconnected {
		problems = append(problems, topology.ServiceProblem{Kind: topology.ProblemDisconnected, Node: self, Peer: peer})
	}
	isExplained := func(path failures.Path) bool {
		hasEnded := !t.Active(path.Peer) || t.Node(path.Peer).Incarnation != path.Incarnation
		return hasEnded || slices.Contains(disconnected, path.Peer)
	}
	problems = append(problems, n.workloads.forwards.Problems(time.Now(), self, isExplained)...)
	if warning, m := n.Lease().Warning, n.member.Load(); warning != "" && m.isLeader() {
		problem := topology.ServiceProblem{Kind: topology.ProblemLeaseGrowing, Node: self, Error: warning}
		if slow := t.NodeByUUID(m.leases.SlowNode()); slow != nil {
			problem.Peer = slow.ID
		}
		problems = append(problems, problem)
	}
	return problems[:min(len(problems), topology.MaxNodeProblems)]
}
