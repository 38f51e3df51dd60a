package health

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Observations is what one node knows besides the topology. With the zero value, [Of] judges the topology alone, and
// gives the same result on every node.
type Observations struct {
	// Node is the ID of the observer.
	Node string
	// ExpectsCalls means that it has been ready, and is not leaving or stopping. Only then is NoQuorum a fault.
	ExpectsCalls bool
	// NoQuorum means that it holds no lease, so its topology may be stale. NoQuorumCause says what it waits for.
	NoQuorum      bool
	NoQuorumCause string
	// Recovering means that a quorum has returned, but not every primary has confirmed that it serves.
	Recovering bool
	// Disconnected has the IDs of the active nodes to which it cannot connect.
	Disconnected []string
	// LeavesStalledFor is how long [LeavesStall] has been true for all its changes. It counts only during a leave.
	LeavesStalledFor time.Duration
	// AwaitsSuccessor means that it must leave, but is only cordoned, because no node that stays is active.
	AwaitsSuccessor bool
	// Fork is the result of [FindFork] in a recent comparison of the nodes.
	Fork string
	// Members is its gossip table, which includes itself.
	Members []topology.Member
	// HasLoopbackServer is the field of that name for its own member. Gossip lacks it if Start has preceded Run.
	HasLoopbackServer bool
	// BuildWarnings has the risks of its own build. Only GET /status also finds those of the other nodes.
	BuildWarnings []public.Problem
	Measurements
}

// Measurements are the observations that take time, so that only GET /status collects them. They cause only warnings.
// GET /status and ClusterKit.Health therefore agree on the status.
type Measurements struct {
	// Load is the leader's summary, or nil. If it names a busy key, so does the problem.
	Load *load.Summary
	// TableWarnings has what the tables have found in the reports of the nodes.
	TableWarnings []public.Problem
	// Conflicts has the placement rules that cannot be satisfied, each as "condition: fix".
	Conflicts []string
}

func noQuorum(seen Observations) []public.Problem {
	return []public.Problem{{
		Kind: public.ProblemNoQuorum, Severity: public.SeverityCritical, Subject: public.Subject{Node: seen.Node},
		Message: "this node cannot confirm the state of the cluster",
		Advice:  cmp.Or(seen.NoQuorumCause, "ask another node"),
	}}
}

func topologyDiffers(seen Observations) []public.Problem {
	if seen.Fork == "" {
		return nil
	}
	return []public.Problem{{
		Kind: public.ProblemTopologyDiffers, Severity: public.SeverityCritical,
		Message: "the nodes have different topologies (" + seen.Fork + ")",
		Advice: "run one build on all nodes; then stop one wrong node at a time, usually of the minority, run " +
			"clusterkit repair-topology --data-dir DIR --from COPY with a right node's Raft files, and start it",
	}}
}

func recovering(seen Observations) []public.Problem {
	if !seen.Recovering {
		return nil
	}
	return []public.Problem{{
		Kind: public.ProblemRecovering, Severity: public.SeverityDegraded,
		Message: "the quorum has returned, but not every primary has confirmed that it serves",
		Advice:  "if this lasts, see GET /failovers",
	}}
}

// loopbackServers only warns, because a proxy on the node's machine may pass the calls on. A worse status would then
// block the rollouts of a cluster that works.
func loopbackServers(seen Observations) (problems []public.Problem) {
	for _, m := range seen.Members {
		if m.State == topology.MemberAlive && (m.HasLoopbackServer || m.NodeID == seen.Node && seen.HasLoopbackServer) {
			problems = append(problems, warning(public.ProblemLoopbackServer, m.NodeID,
				m.NodeID+" has its server on loopback, so clients on other machines cannot reach it",
				`use an address such as ":9080" for the server, or name its proxy in Options.Services["http"]`)...)
		}
	}
	return problems
}

func conflicts(texts []string) (problems []public.Problem) {
	for _, text := range texts {
		message, advice, _ := strings.Cut(text, ": ")
		advice = cmp.Or(advice, "check the zones and the weights of the nodes")
		problems = append(problems, warning(public.ProblemPlacement, "", message, advice)...)
	}
	return problems
}

func unevenLoad(summary *load.Summary) []public.Problem {
	if summary == nil || summary.Limit == nil {
		return nil
	}
	limit := *summary.Limit
	message := limit.Node + " has"
	if limit.Partition != "" {
		message = limit.Partition + " alone gives " + limit.Node
	}
	message += fmt.Sprintf(" %.2fx its share of the load", limit.ShareRatio)
	if limit.Cause == load.CauseKey {
		key := "one key"
		if limit.Key != nil {
			key = fmt.Sprintf("the key %q", limit.Key)
		}
		message += fmt.Sprintf(", and %s has about %.0f %% of that", key, 100*limit.KeyFraction)
	}
	return warning(public.ProblemUnevenLoad, limit.Node, message, limitAdvice(limit))
}

// limitAdvice says what would help.
func limitAdvice(limit load.Limit) string {
	switch limit.Cause {
	case load.CauseKey:
		return "a split cannot divide a key: use a finer key or hash tag, serve its reads as stale reads or from a " +
			"local cache, or give it a larger node with a higher weight"
	case load.CausePartition:
		return "no single key has most of it: run clusterkit split, so that its halves can have different primaries"
	case load.CauseOneReplica:
		return "a role can move only to another replica, and there is none: raise the replication factor, " +
			"or move a busy partition with clusterkit move"
	case load.CauseBalanceByCount:
		return "balancing by load is off: run clusterkit settings --balance-by load"
	case load.CausePaused:
		return "balancing is paused: run clusterkit resume"
	case load.CauseFixedRoles:
		return "no other node may take its busy roles: run clusterkit unpin, or check that their other replicas are " +
			"in sync on nodes that can be primaries"
	case load.CauseNoBetterMove:
		return "any move of a role would make another node as busy: run clusterkit split for smaller partitions, " +
			"or raise the replication factor for more choices"
	}
	return "" // A leader of a later release may know more causes.
}
