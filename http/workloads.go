package http

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// WorkloadStats holds the counters of one route or job on one node.
type WorkloadStats struct {
	Workload topology.Workload
	// Requests counts the requests of a route, by outcome.
	Requests map[string]uint64
	// Running is the number of calls of a job that have not returned.
	Running int
	// Failures counts the calls of a job that have failed or panicked.
	Failures uint64
}

func (s scrape) collectWorkloads(all []WorkloadStats) {
	for _, stats := range all {
		for outcome, count := range stats.Requests {
			s.send(prometheus.CounterValue, "route_requests_total", "Routed requests, by what this node did: local, "+
				"forwarded, invalid (a bad key or body), unavailable (status 503) or unknown (502).",
				float64(count), []string{"route", "outcome"}, []string{stats.Workload.Name, outcome})
		}
		if stats.Workload.Kind == topology.WorkloadRoute {
			continue
		}
		names := []string{"kind", "name"}
		values := []string{string(stats.Workload.Kind), stats.Workload.Name}
		s.send(prometheus.GaugeValue, "jobs_running", "Calls of a job or singleton that are running on this node.",
			float64(stats.Running), names, values)
		s.send(prometheus.CounterValue, "job_failures_total", "Calls of a job or singleton that failed or panicked.",
			float64(stats.Failures), names, values)
	}
}

func (s scrape) collectServiceProblems(t *topology.Topology) {
	type labels struct{ kind, name string }
	counts := map[labels]int{{kind: string(topology.ServiceDisconnected)}: 0} // A healthy cluster has the metric too.
	for _, p := range t.ServiceProblems() {
		counts[labels{string(p.Kind), cmp.Or(p.Machine, p.Workload.Name)}]++
	}
	for l, count := range counts {
		s.send(prometheus.GaugeValue, "service_problems", "Problems of the whole cluster, by the name of the route, "+
			"job or state machine, and by kind: undeclared, job_failing, job_suspended, job_waiting, disconnected, "+
			"forwards_failing, machine_stopped, machine_copy_failing or machine_undeclared.",
			float64(count), []string{"kind", "name"}, []string{l.kind, l.name})
	}
}

// describeServiceProblems returns the problems of the service, as the client of r may see them. It never returns nil.
func describeServiceProblems(t *topology.Topology, r *http.Request) []httpjson.ServiceProblem {
	client := access.FromContext(r.Context())
	described := []httpjson.ServiceProblem{}
	for _, p := range t.ServiceProblems() {
		if client == nil || !client.CanOperate() {
			p.Error = "" // Reads are public by default, and an application's error may contain a password.
		}
		problem := httpjson.ServiceProblem{
			Kind: p.Kind, Node: p.Node, WorkloadKind: p.Workload.Kind, Name: cmp.Or(p.Machine, p.Workload.Name),
			Command: p.Command, Peer: p.Peer, Partitions: p.Partitions, Failures: p.Failures, Error: p.Error,
			Text: p.String(),
		}
		if p.Partitions > 0 {
			problem.Partition = topology.PartitionID(p.Partition)
		}
		described = append(described, problem)
	}
	return described
}

// describeSingletons returns the singletons that the active nodes declare, sorted by name.
func (h *Handler) describeSingletons(t *topology.Topology) []httpjson.Singleton {
	singletons := []httpjson.Singleton{}
	for _, s := range t.Singletons {
		declares := func(n *topology.Node) bool { return n.State == topology.NodeActive && n.Declares(s.Workload()) }
		if !slices.ContainsFunc(t.Nodes, declares) {
			continue
		}
		p := t.Partitions[s.Home]
		singleton := httpjson.Singleton{Name: s.Name, Partition: p.ID, Epoch: p.Epoch}
		straggler := t.WorkWaitsFor(topology.WorkloadSingleton, p.Index)
		switch {
		case !h.hasLease():
			singleton.Problem = "its node is unknown, because the queried node has no quorum"
		case p.Primary == "":
			singleton.Problem = "not running: " + p.ID + " has no primary"
		case !t.Node(p.Primary).Declares(s.Workload()):
			singleton.Problem = "not running: declare it on " + p.Primary + ", the primary of " + p.ID
		case straggler != "":
			singleton.Problem = "starts on " + p.Primary + " once it has certainly ended on " + straggler
		default:
			singleton.Node = p.Primary
		}
		singletons = append(singletons, singleton)
	}
	return singletons
}
