package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// OfflineGroup describes partitions that are offline for the same reason, and the nodes that can bring them back.
type OfflineGroup struct {
	// AwaitedNodes lists the nodes that the partitions wait for: those that are down and have a replica that the
	// [Election] needs, or else those that have not reported their positions yet. It is empty if every in-sync replica
	// is lost, and the partitions wait for an operator.
	AwaitedNodes []string `json:"for"`
	// Since is the time at which the last of those nodes went down, in Unix milliseconds by the leader's wall clock.
	// It is 0 if unknown.
	Since int64 `json:"since_unix_ms,omitempty"`
	// Candidates lists the active nodes that have a replica. An operator can promote one of them, at the risk of losing
	// acknowledged writes.
	Candidates []string `json:"copies"`
	// Partitions lists the IDs of the partitions, in index order.
	Partitions []string `json:"partitions"`
}

// OfflineStatus reports whether p is offline and, if so, which nodes it waits for.
func (t *Topology) OfflineStatus(p *Partition) (status OfflineGroup, offline bool) {
	if p.Epoch == 0 || p.Primary != "" {
		return OfflineGroup{}, false
	}
	status = OfflineGroup{AwaitedNodes: []string{}, Candidates: []string{}, Partitions: []string{p.ID}}
	var down, inSyncDown []string
	for _, r := range p.Replicas {
		if t.Active(r.Node) {
			status.Candidates = append(status.Candidates, r.Node)
			continue
		}
		down = append(down, r.Node)
		if r.State == ReplicaInSync {
			inSyncDown = append(inSyncDown, r.Node)
		}
	}
	e, comparesPositions := t.Election(p)
	switch {
	case !e.HasInSync && !p.Lost:
		status.AwaitedNodes = append(status.AwaitedNodes, inSyncDown...)
	case !comparesPositions:
		status.AwaitedNodes = append(status.AwaitedNodes, down...)
	case e.Running < e.Needed || len(e.Silent) == 0:
		status.AwaitedNodes = append(status.AwaitedNodes, e.Down...)
	default:
		status.AwaitedNodes = e.Silent
	}
	for _, id := range status.AwaitedNodes {
		if n := t.Node(id); n.State != NodeActive {
			status.Since = max(status.Since, n.Since)
		}
	}
	return status, true
}

// OfflinePartitions returns the offline partitions, grouped by the nodes that can bring them back. The result
// is empty if no partition is offline.
func (t *Topology) OfflinePartitions() []OfflineGroup {
	var groups []OfflineGroup
	for _, p := range t.Partitions {
		status, offline := t.OfflineStatus(p)
		if !offline {
			continue
		}
		i := slices.IndexFunc(groups, func(group OfflineGroup) bool {
			return slices.Equal(group.AwaitedNodes, status.AwaitedNodes) &&
				slices.Equal(group.Candidates, status.Candidates)
		})
		if i < 0 {
			groups = append(groups, status)
			continue
		}
		groups[i].Partitions = append(groups[i].Partitions, p.ID)
	}
	return groups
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
