package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// The types in this file are the details of clusterkit.Health.

// OfflineGroup describes partitions that are offline for the same reason, and the nodes that can bring them back.
type OfflineGroup struct {
	// AwaitedNodes lists the nodes that the partitions wait for: those that are down and have a replica that the
	// election needs, or else those that have not reported their positions yet. It is empty if every in-sync replica
	// is lost, and the partitions wait for an operator.
	AwaitedNodes []string `json:"awaited_nodes"`
	// Since is the time at which the last of those nodes went down, in Unix milliseconds by the leader's wall clock.
	// It is 0 if unknown.
	Since int64 `json:"since_unix_ms,omitempty"`
	// Candidates lists the active nodes that have a replica. An operator can promote one of them, at the risk of losing
	// acknowledged writes.
	Candidates []string `json:"candidates"`
	// Partitions lists the IDs of the partitions, in index order.
	Partitions []string `json:"partitions"`
	// NoStoreDeclared reports that the partitions wait for a disk, although no node declares a store. The program
	// may have no data, and lack StorageNone.
	NoStoreDeclared bool `json:"no_store_declared,omitempty"`
}

// String describes the problem and its fix to an operator. g.Partitions must not be empty.
func (g OfflineGroup) String() string {
	subject := g.Partitions[0] + " waits"
	if len(g.Partitions) > 1 {
		subject = fmt.Sprintf("%d partitions wait", len(g.Partitions))
	}
	var text string
	isDown := func(node string) bool { return !slices.Contains(g.Candidates, node) }
	switch {
	case len(g.AwaitedNodes) == 0:
		text = subject + " for an operator: every in-sync replica is lost"
	case !slices.ContainsFunc(g.AwaitedNodes, isDown):
		text = subject + " for " + strings.Join(g.AwaitedNodes, " and ") + " to find the newest data"
	default:
		text = subject + " for " + strings.Join(g.AwaitedNodes, " or ")
		if g.Since != 0 {
			text += ", down since " + formatTimeOfDay(g.Since)
		}
		text += ": start it with its data"
		if g.NoStoreDeclared {
			text += "; if the program keeps no data, set Options.Storage to StorageNone"
		}
	}
	if len(g.Candidates) == 0 && len(g.AwaitedNodes) > 0 {
		// Only a node with a replica can be promoted, as long as there is a replica.
		return text + "; to accept data loss, remove it: clusterkit remove NODE --force"
	}
	candidates := "any node"
	if len(g.Candidates) > 0 {
		candidates = strings.Join(g.Candidates, " or ")
	}
	return text + "; to accept data loss, promote " + candidates + ": clusterkit promote NODE"
}

// formatTimeOfDay formats a Unix time in milliseconds as "15:04:05 UTC".
func formatTimeOfDay(unixMillis int64) string {
	sinceMidnight := time.Duration(unixMillis%(24*time.Hour).Milliseconds()) * time.Millisecond
	return fmt.Sprintf("%02d:%02d:%02d UTC",
		sinceMidnight/time.Hour, sinceMidnight/time.Minute%60, sinceMidnight/time.Second%60)
}

// UnreachableNode describes a node that is alive, but to which primaries cannot replicate their writes.
// Typical causes are a blocked service port and a slow store.
type UnreachableNode struct {
	// Node is the node's ID.
	Node string `json:"node"`
	// MissedFrom lists the IDs of the primaries whose writes the node has missed, in sorted order.
	MissedFrom []string `json:"missed_from"`
}

// String describes the problem and its fix to an operator.
func (u UnreachableNode) String() string {
	return u.Node + " is slow or unreachable: it misses the writes of " + strings.Join(u.MissedFrom, ", ") +
		", so its primary roles move to other nodes: open its service ports to all nodes, or check why it is slow"
}

// ImpairedNode names an active node and the impairment that it has reported.
type ImpairedNode struct {
	// Node is the node's ID.
	Node string `json:"node"`
	// Reason is the reported impairment.
	Reason Impairment `json:"reason"`
}

// HealthStatus summarizes the health of a cluster.
type HealthStatus string
