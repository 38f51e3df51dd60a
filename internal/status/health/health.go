// Package health decides what is wrong with a cluster, and what an operator should do about it. It is the only place
// that does. ClusterKit.Health, the HTTP API and the metrics have its problems, and people read their [Lines].
//
// Suppose that node-3 of three nodes crashes. [Of] then finds two problems: the node is down, and partitions lack a
// replica. Both have the severity "degraded", so that is also the status of the cluster.
//
// To add a problem, declare its kind in the public package topology, and report it from one of the checks that Of
// lists. A fault of single replicas needs only a row in replicaFaults. Its severity decides whether someone is paged,
// and its alert links to a section that you add to docs/problems.md. If another problem can cause it, add the evidence
// for that to causesOf.
//
// All functions are pure.
package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// severities has the most severe first.
var severities = []public.Severity{public.SeverityCritical, public.SeverityDegraded, public.SeverityWarning}

// Of returns the health of a topology, as a node with the given observations sees it. The caller owns the result.
// Of visits every replica several times.
func Of(t *topology.Topology, seen Observations) public.Health {
	isUnconfirmed := len(t.Nodes) > 0 && t.Nodes[0].State == topology.NodeUnknown
	if seen.NoQuorum || isUnconfirmed {
		// The problems in t may have ended long ago, and following their advice would need a quorum.
		states := map[topology.PartitionState]int{topology.StateUnknown: len(t.Partitions)}
		return summarize(states, noQuorum(seen), topologyDiffers(seen))
	}
	// Causes precede their effects. For example, a state machine that has stopped leaves the in-sync set.
	health := summarize(countStates(t), topologyDiffers(seen),
		downNodes(t), suspendedNodes(t), crashLoops(t), recovering(seen), serviceProblems(t, seen),
		Offline(t), missingReplicas(t), unreliableData(t), faultyReplicas(t), noRoom(t), lowSpace(t),
		blockedLeaves(t, seen), unfinishedRestore(t), paused(t), onlyForwards(t), fewVoters(t),
		loopbackServers(seen), seen.BuildWarnings, seen.TableWarnings, conflicts(seen.Conflicts), unevenLoad(seen.Load),
	)
	linkIncidents(t, seen, health.Problems)
	return health
}

// summarize sorts the results of checks by severity, and derives the status from the first.
func summarize(states map[topology.PartitionState]int, results ...[]public.Problem) public.Health {
	problems := append([]public.Problem{}, slices.Concat(results...)...)
	slices.SortStableFunc(problems, func(a, b public.Problem) int {
		return slices.Index(severities, a.Severity) - slices.Index(severities, b.Severity)
	})
	status := public.Healthy
	if len(problems) > 0 && problems[0].Severity != public.SeverityWarning {
		status = public.HealthStatus(problems[0].Severity)
	}
	return public.Health{Status: status, Partitions: states, Problems: problems}
}

// countStates counts runs of partitions in the same state. One map update per partition would be too slow for 65,536.
func countStates(t *topology.Topology) map[topology.PartitionState]int {
	counts := make(map[topology.PartitionState]int)
	for rest := t.Partitions; len(rest) > 0; {
		state, length := rest[0].State(t.Config.ReplicationFactor), 1
		for length < len(rest) && rest[length].State(t.Config.ReplicationFactor) == state {
			length++
		}
		counts[state] += length
		rest = rest[length:]
	}
	return counts
}

// maxNamedPartitions limits the partitions that a message names, to keep it readable.
const maxNamedPartitions = 3

// nameSome returns a phrase such as "partition-1, partition-4, partition-5 and 9 more".
func nameSome(ids []string) string { return nameFirst(ids, maxNamedPartitions) }

func nameFirst(names []string, limit int) string {
	if more := len(names) - limit; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), more)
	}
	return strings.Join(names, ", ")
}

// warning returns the result of a check that has found one warning. node is "" if it concerns the whole cluster.
func warning(kind public.ProblemKind, node, message, advice string) []public.Problem {
	return []public.Problem{{
		Kind: kind, Severity: public.SeverityWarning, Subject: public.Subject{Node: node},
		Message: message, Advice: advice,
	}}
}
