package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// maxListedBusiest limits how many of the busiest partitions status lists.
const maxListedBusiest = 3

// hasLoad reports whether the status shows the load. It is unknown without a leader, and an idle cluster has none.
func hasLoad(s clusterStatus) bool { return s.Load != nil && s.Load.RequestsPerSecond > 0 }

// printLoad prints the load of the cluster and its busiest partitions.
func printLoad(out io.Writer, l *load.Summary) {
	safePrintf(out, "load        %s requests/s (max %.2fx fair share)%s\n",
		formatRate(l.RequestsPerSecond), l.Imbalance, describeBalancing(l))
	var busiest []string
	for _, p := range l.BusiestPartitions[:min(len(l.BusiestPartitions), maxListedBusiest)] {
		busiest = append(busiest, fmt.Sprintf("%s (%s/s)", p.ID, formatRate(p.RequestsPerSecond)))
	}
	safePrintf(out, "busiest     %s\n", strings.Join(busiest, ", "))
}

// describeBalancing returns the end of the load's line. It is "" while the load has needed no balancing.
func describeBalancing(l *load.Summary) string {
	switch {
	case l.BalanceBy == topology.BalanceByCount:
		return "; balancing by load is off"
	case l.BalancedBy == topology.BalanceByLoad:
		return "; primaries follow the load"
	}
	return ""
}

// formatNodeLoad returns the load of a node and its ratio to the node's share, or "-" for a node without a share.
func formatNodeLoad(l *load.Summary, id string) string {
	i := slices.IndexFunc(l.Nodes, func(n load.NodeLoad) bool { return n.ID == id })
	if i < 0 {
		return "-"
	}
	return fmt.Sprintf("%s/s (%.2fx)", formatRate(l.Nodes[i].RequestsPerSecond), l.Nodes[i].ShareRatio)
}
