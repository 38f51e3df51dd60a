package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// describeNodeChanges describes how n differs from old, or returns "" if no displayed field changed.
// If known is false, n is a new node.
func describeNodeChanges(n, old httpjson.NodeRecord, known bool) string {
	if !known {
		return fmt.Sprintf("joined: %s, %s", statusText(n), n.IP)
	}
	var out []string
	if before, after := statusText(old), statusText(n); before != after {
		out = append(out, before+" → "+after)
	}
	switch {
	case n.UUID != old.UUID:
		out = append(out, "rejoined with an empty disk")
	case n.Incarnation != old.Incarnation:
		out = append(out, fmt.Sprintf("restarted (incarnation %d)", n.Incarnation))
	}
	out = appendChange(out, "address", old.IP, n.IP)
	out = appendChange(out, "raft address", old.RaftAddr, n.RaftAddr)
	out = appendChange(out, "zone", old.Zone, n.Zone)
	out = appendChange(out, "weight", old.Weight, n.Weight)
	return strings.Join(out, ", ")
}

func statusText(n httpjson.NodeRecord) string {
	if n.DownReason != "" {
		return n.Status + " (" + n.DownReason + ")"
	}
	return n.Status
}

// describePartitionChanges describes how p differs from old, or returns "" if no displayed field changed.
func describePartitionChanges(p, old httpjson.Partition) string {
	var out []string
	out = appendChange(out, "state", old.State, p.State)
	out = appendChange(out, "primary", old.PrimaryNode, p.PrimaryNode)
	out = appendChange(out, "epoch", old.Epoch, p.Epoch)
	out = appendChange(out, "replicas", formatReplicas(old.Replicas), formatReplicas(p.Replicas))
	out = appendChange(out, "move", formatMove(old.Move), formatMove(p.Move))
	return strings.Join(out, ", ")
}

// appendChange appends "field before → after" to out if the two values differ.
func appendChange[T comparable](out []string, field string, before, after T) []string {
	if before == after {
		return out
	}
	return append(out, fmt.Sprintf("%s %s → %s", field, orNone(before), orNone(after)))
}

// orNone formats v, or returns "none" if the result is empty.
func orNone(v any) string {
	if s := fmt.Sprint(v); s != "" {
		return s
	}
	return "none"
}

// formatReplicas formats replicas as "a b(learner)". It omits the state of in-sync replicas.
func formatReplicas(replicas []httpjson.Replica) string {
	out := make([]string, len(replicas))
	for i, r := range replicas {
		out[i] = r.Node
		if r.State != "in_sync" {
			out[i] += "(" + r.State + ")"
		}
	}
	return strings.Join(out, " ")
}

// formatMove describes a move. It returns "" if m is nil.
func formatMove(m *httpjson.Move) string {
	if m == nil {
		return ""
	}
	// A move that only adds a replica has no source. One that only removes a replica has no destination.
	route := cmp.Or(m.From, "(none)") + " to " + cmp.Or(m.To, "(none)")
	if m.Role {
		route = "primary role from " + route
	}
	return fmt.Sprintf("%s (%s, %s)", route, m.Reason, m.Stage)
}

// summarizeNodes returns a summary such as "3 nodes (2 active, 1 down)".
func summarizeNodes(nodes []httpjson.NodeRecord) string {
	counts := make(map[string]int)
	for _, n := range nodes {
		counts[n.Status]++
	}
	return fmt.Sprintf("%d nodes%s", len(nodes), formatCounts(counts))
}

// summarizePartitions returns a summary such as "16 partitions (16 healthy)".
func summarizePartitions(partitions []httpjson.Partition) string {
	counts := make(map[string]int)
	for _, p := range partitions {
		counts[p.State]++
	}
	return fmt.Sprintf("%d partitions%s", len(partitions), formatCounts(counts))
}

// formatCounts returns text such as " (2 active, 1 down)", or "" if counts is empty.
func formatCounts(counts map[string]int) string {
	if len(counts) == 0 {
		return ""
	}
	var out []string
	for _, k := range sortedKeys(counts) {
		out = append(out, fmt.Sprintf("%d %s", counts[k], k))
	}
	return " (" + strings.Join(out, ", ") + ")"
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
