package http

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/load"
)

// describeLoad returns a summary as the client of r may see it.
func describeLoad(summary *load.Summary, r *http.Request) httpjson.Load {
	described := httpjson.Load{Summary: *summary}
	described.Summary.Limit = nil
	if summary.Limit != nil {
		// A meter does not know to which table, cache or route a key belongs, so no narrower grant suffices.
		// CanRead would take a nil client for the application itself, but here it is an anonymous one.
		client := access.FromContext(r.Context())
		described.Limit = describeLimit(*summary.Limit, client != nil && client.CanRead(access.Any, ""))
	}
	return described
}

func describeLimit(limit load.Limit, mayShowKey bool) *httpjson.LoadLimit {
	described := &httpjson.LoadLimit{Limit: limit, Advice: limitAdvice(limit)}
	described.Limit.Key = nil
	if limit.Partition == "" {
		described.Text = fmt.Sprintf("%s has %.2fx its share of the load", limit.Node, limit.ShareRatio)
		return described
	}
	described.Text = fmt.Sprintf("%s alone gives %s %.2fx its share of the load",
		limit.Partition, limit.Node, limit.ShareRatio)
	if limit.Cause == load.CauseKey {
		subject := "one key"
		if mayShowKey {
			quoted := strconv.Quote(string(limit.Key))
			subject, described.Key = "the key "+quoted, quoted[1:len(quoted)-1]
		}
		described.Text += fmt.Sprintf(", and %s has about %.0f %% of that", subject, 100*limit.KeyFraction)
	}
	return described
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
