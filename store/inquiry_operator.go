package store

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// What an operator sees of an inquiry, and how it ends one
//
// A primary that waits is online in the topology, so the promotion of its partition is no command for Raft. The node
// that the operator has called passes it on. The request is a list of partition indexes, and the response has those
// that were waiting.

const (
	promoteProtocol = "clusterkit/store/promote/1"

	// waitPrefix begins the error of a primary that waits. Package health recognizes it, and shows the rest as advice.
	waitPrefix = "store waits for a witness: "
)

// WithWait implements attach.Store.
//
// The wait outlasts any timeout of the hook, but another primary would only wait too. So it replaces the problems of
// promotions, for which the cluster would suspend the node. Nor is a learner to blame if its primary waits.
func (a attachment) WithWait(problems []topology.ServiceProblem) []topology.ServiceProblem {
	t, self := a.ownership.Topology(), a.host.ID()
	problems = slices.DeleteFunc(problems, func(p topology.ServiceProblem) bool { return copiesFromWaiting(t, p) })
	wait := topology.ServiceProblem{
		Kind: topology.ProblemHookSlow, Node: self, Workload: topology.HookFor(topology.RolePrimary),
	}
	a.witness.inquiry.view(func(e *evidence) {
		for _, p := range t.Partitions {
			if p.Primary != self || !e.isOverdue {
				continue
			}
			awaited := e.awaited(t, p, self)
			if len(awaited) == 0 {
				continue
			}
			if wait.Partitions++; wait.Partitions == 1 {
				wait.Partition, wait.Error = p.Index, failures.PrintableError(waitPrefix+waitAdvice(t, self, awaited))
			}
		}
	})
	if wait.Partitions == 0 {
		return problems
	}
	isOfPromotion := func(p topology.ServiceProblem) bool { return p.Workload == wait.Workload }
	return append(slices.DeleteFunc(problems, isOfPromotion), wait)
}

// copiesFromWaiting reports whether a problem is that of a learner whose primary has reported a wait.
func copiesFromWaiting(t *topology.Topology, p topology.ServiceProblem) bool {
	if p.Workload != topology.HookFor(topology.RoleLearner) || p.Partition >= len(t.Partitions) {
		return false
	}
	isWait := func(other topology.ServiceProblem) bool { return strings.HasPrefix(other.Error, waitPrefix) }
	primary := t.Node(t.Partitions[p.Partition].Primary)
	return primary != nil && slices.ContainsFunc(primary.Problems, isWait)
}

// waitAdvice returns the ways to end the wait of a node.
func waitAdvice(t *topology.Topology, nodeID string, awaited []string) string {
	action := "start"
	if slices.ContainsFunc(awaited, t.Active) {
		action = "let it reach"
	}
	return fmt.Sprintf("%s %s, or accept a possible loss of writes with clusterkit promote %s",
		action, strings.Join(awaited, " or "), nodeID)
}

// EndWait implements attach.Store.
func (a attachment) EndWait(ctx context.Context, nodeID string, partitionIDs []string) (ended []string) {
	t := a.ownership.Topology()
	var indexes []int
	for _, p := range t.Partitions {
		if len(partitionIDs) == 0 || slices.Contains(partitionIDs, p.ID) {
			indexes = append(indexes, p.Index)
		}
	}
	if len(indexes) < len(partitionIDs) || !t.Active(nodeID) { // The caller refuses the promotion.
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, witnessRequestTimeout)
	defer cancel()
	var waiting []int
	_ = a.request(ctx, nodeID, promoteProtocol, indexes, &waiting) // Release 0.1.0 refuses it, but never waits.
	for _, index := range waiting {
		ended = append(ended, topology.PartitionID(index))
	}
	return ended
}

// servePromotion ends the wait of partitions that this node leads, and of offline ones, which it is about to lead.
func (s inquirer) servePromotion(_ context.Context, conn net.Conn) error {
	var indexes, waiting []int
	if err := json.NewDecoder(io.LimitReader(conn, maxExchangeBytes)).Decode(&indexes); err != nil {
		return err
	}
	t, self := s.ownership.Topology(), s.host.ID()
	s.witness.inquiry.update(func(e *evidence) {
		for _, p := range t.Partitions {
			if !slices.Contains(indexes, p.Index) || (p.Primary != self && p.Primary != "") {
				continue
			}
			if p.Primary == self && len(e.awaited(t, p, self)) > 0 {
				waiting = append(waiting, p.Index)
			}
			e.promoted[p.Index] = true
		}
	})
	if len(waiting) > 0 {
		s.logger.Warn("an operator has promoted replicas whose age no other node has confirmed", "partitions", waiting)
	}
	return respond(conn, waiting)
}
