package http

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// withoutKey returns a summary that any client may see, because it does not name a busy key. summary may be nil.
func withoutKey(summary *load.Summary) *load.Summary {
	if summary == nil || summary.Limit == nil {
		return summary
	}
	redacted, limit := *summary, *summary.Limit
	redacted.Limit, limit.Key = &limit, nil
	return &redacted
}

// collectLoad emits the load of the whole cluster, on the leader. Other nodes would only repeat its series.
func (s scrape) collectLoad(t *topology.Topology, isLeader bool) {
	s.gauge("primaries_follow_load", "1 if the primaries are balanced by load now, and 0 if by count.",
		boolToFloat(t.PrimariesFollowLoad))
	if !isLeader {
		return
	}
	summary := s.handler.node.Load(context.Background())
	if summary == nil {
		return
	}
	rates, ratios, partitions := map[string]float64{}, map[string]float64{}, map[string]float64{}
	for _, n := range summary.Nodes {
		rates[n.ID], ratios[n.ID] = n.RequestsPerSecond, n.ShareRatio
	}
	for _, p := range summary.BusiestPartitions {
		partitions[p.ID] = p.RequestsPerSecond
	}
	gauges(s, "load_node_requests_per_second", "Load of each node's primaries in the last minute. Only the leader "+
		"reports it.", "node", rates)
	gauges(s, "load_node_share_ratio", "Load of each node divided by its weighted share; 1 is balanced. Only the "+
		"leader reports it.", "node", ratios)
	gauges(s, "load_hot_partition_requests_per_second", "Load of the busiest partitions in the last minute. Only the "+
		"leader reports it.", "partition", partitions)
}
