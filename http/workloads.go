package http

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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

// describeWorkloads returns the workloads of the nodes that are not known to be down, sorted by kind and name.
func describeWorkloads(t *topology.Topology, local []WorkloadStats) []httpjson.Workload {
	counts := make(map[topology.Workload]*httpjson.WorkloadCounts)
	for _, s := range local {
		counts[s.Workload] = &httpjson.WorkloadCounts{Requests: s.Requests, Running: s.Running, Failures: s.Failures}
	}
	all := make(map[topology.Workload]httpjson.Workload)
	for _, n := range t.Nodes {
		for _, w := range n.Workloads {
			described := httpjson.Workload{Kind: string(w.Kind), Name: w.Name, Nodes: all[w].Nodes, Local: counts[w]}
			if n.State == topology.NodeActive {
				described.Nodes++
			}
			if n.State != topology.NodeDown {
				all[w] = described
			}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b httpjson.Workload) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
}

// describeSingletons returns the singletons that the active nodes declare, sorted by name.
func describeSingletons(t *topology.Topology) (singletons []httpjson.Singleton) {
	for _, s := range t.Singletons {
		declares := func(n *topology.Node) bool { return n.State == topology.NodeActive && n.Declares(s.Workload()) }
		if !slices.ContainsFunc(t.Nodes, declares) {
			continue
		}
		p := t.Partitions[s.Home]
		singleton := httpjson.Singleton{Name: s.Name, Partition: p.ID, Epoch: p.Epoch}
		if p.Primary != "" && declares(t.Node(p.Primary)) && t.WorkWaitsFor(topology.WorkloadSingleton, p.Index) == "" {
			singleton.Node = p.Primary
		}
		singletons = append(singletons, singleton)
	}
	return singletons
}
