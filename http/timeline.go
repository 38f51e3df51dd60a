package http

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxTimelineEntries limits the number of timeline entries.
	maxTimelineEntries = 200
	// mergeWindow is the time within which similar partition events are merged into one entry.
	mergeWindow = 10 * time.Second
	// maxPaths limits the number of "source → target" pairs that an entry lists.
	maxPaths = 4
)

// timelineEntry is one line of the timeline. It describes an event on one node, or the same event with
// the same cause on several partitions.
type timelineEntry struct {
	At      time.Time `json:"at"` // when this node applied the change
	Version uint64    `json:"version"`
	What    string    `json:"what"` // subject and verb, such as "node-3 is down"
	Why     string    `json:"why,omitempty"`
	// Paths lists the source and target nodes, such as "node-1 → node-2 ×3".
	Paths string `json:"paths,omitempty"`
	// Severity is "good", "bad", or "" for a neutral event.
	Severity public.Effect `json:"severity,omitempty"`
	// Partitions is the number of distinct partitions. It is 0 for a node event.
	Partitions int `json:"partitions"`

	// timelineEntries builds What and Paths from these fields, after it has merged the entries.
	subject, verb string
	paths         map[string]int // number of partitions for each "source → target" pair
	// events counts the merged events. partitions has the IDs of their partitions, if they are known.
	events     int
	partitions map[string]bool
}

// serveTimeline serves GET /timeline: the changes in this node's topology history, newest first.
func (h *Handler) serveTimeline(w http.ResponseWriter, r *http.Request) error {
	return h.serveCached(w, r, "timeline", func(*topology.Topology) any {
		out := struct {
			Node    string          `json:"node"`
			Since   *time.Time      `json:"since,omitempty"`
			Changes []timelineEntry `json:"changes"`
		}{Node: h.node.ID()}
		out.Changes, out.Since = timelineEntries(h.node.History().Entries())
		return out
	})
}

// timelineEntries describes the changes between consecutive versions, which must be ordered newest
// first. It also returns the time from which the entries are complete, or nil if there are no versions.
func timelineEntries(versions iter.Seq[events.HistoryEntry]) (out []timelineEntry, since *time.Time) {
	out = []timelineEntry{}
	var newer events.HistoryEntry
	partitionCount := 0
	for older := range versions {
		partitionCount = max(partitionCount, len(older.Topology.Partitions))
		before, after := older.Topology, newer.Topology
		if after != nil && len(out) <= maxTimelineEntries {
			for _, event := range slices.Backward(events.Between(before, after)) {
				out = mergeEntry(out, newTimelineEntry(event, newer))
			}
		}
		newer = older
		since = &older.ReceivedAt
	}
	if len(out) > maxTimelineEntries {
		out = out[:maxTimelineEntries]
		since = &out[maxTimelineEntries-1].At
	}
	for i := range out {
		entry := &out[i]
		entry.Partitions = cmp.Or(len(entry.partitions), min(entry.events, partitionCount))
		if entry.Partitions > 1 {
			entry.subject = fmt.Sprintf("%d partitions", entry.Partitions)
		}
		entry.What = entry.subject + " " + entry.verb
		entry.Paths = formatPaths(entry.paths)
	}
	return out, since
}

// newTimelineEntry returns the entry for one event that led to the given version.
func newTimelineEntry(event public.Event, version events.HistoryEntry) timelineEntry {
	entry := timelineEntry{
		At: version.ReceivedAt, Version: version.Topology.Version, Why: event.Cause, Severity: event.Effect,
		subject: event.Subject, verb: event.Action, events: event.Replicas,
	}
	if isOfPartition := event.Node == nil && len(event.Partitions) == 1; isOfPartition {
		entry.events = 1
		entry.paths = map[string]int{event.Path(): 1}
		entry.partitions = map[string]bool{event.Partitions[0]: true}
	}
	return entry
}

// mergeEntry adds next, which is older than all existing entries. A partition event is merged into an
// entry within mergeWindow that has the same verb and cause. Any other event is appended.
func mergeEntry(entries []timelineEntry, next timelineEntry) []timelineEntry {
	for i := len(entries) - 1; i >= 0 && entries[i].At.Sub(next.At) < mergeWindow; i-- {
		entry := &entries[i]
		if next.events > 0 && entry.verb == next.verb && entry.Why == next.Why {
			entry.events += next.events
			maps.Copy(entry.partitions, next.partitions)
			for path, n := range next.paths {
				entry.paths[path] += n
			}
			return entries
		}
	}
	return append(entries, next)
}

// formatPaths formats path counts as "node-1 → node-2 ×3", most frequent first.
func formatPaths(paths map[string]int) string {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(paths)), func(path string) bool { return path == "" })
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(paths[b]-paths[a], cmp.Compare(a, b)) })
	more := ""
	if len(names) > maxPaths {
		more = fmt.Sprintf(", and %d more", len(names)-maxPaths)
		names = names[:maxPaths]
	}
	for i, path := range names {
		if n := paths[path]; n > 1 {
			names[i] = fmt.Sprintf("%s ×%d", path, n)
		}
	}
	return strings.Join(names, ", ") + more
}
