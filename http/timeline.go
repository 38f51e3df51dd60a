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

	"github.com/skshohagmiah/clusterkit/internal/control/history"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
	Severity string `json:"severity,omitempty"`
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
func timelineEntries(versions iter.Seq[history.Entry]) (out []timelineEntry, since *time.Time) {
	out = []timelineEntry{}
	var newer history.Entry
	partitionCount := 0
	for older := range versions {
		partitionCount = max(partitionCount, len(older.Topology.Partitions))
		before, after := older.Topology, newer.Topology
		if after != nil && before.Bootstrapped() && len(out) <= maxTimelineEntries {
			entries := slices.Concat(
				nodeEntries(before, after), damageEntries(before, after),
				watermarkEntries(before, after), partitionEntries(before, after))
			for _, next := range slices.Backward(entries) {
				next.At = newer.ReceivedAt
				next.Version = after.Version
				out = mergeEntry(out, next)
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

// nodeEntries describes the changes to nodes and to the mode of balancing between two topologies.
func nodeEntries(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	add := func(subject, verb, why, severity string) {
		out = append(out, timelineEntry{subject: subject, verb: verb, Why: why, Severity: severity})
	}
	if p := after.Pause; p != nil && before.Pause == nil {
		add("moves", "are paused", strings.TrimSuffix(string(p.Reason)+": "+p.Note, ": "), "")
	} else if p == nil && before.Pause != nil {
		add("moves", "are resumed", "", "")
	}
	if after.PrimariesFollowLoad && !before.PrimariesFollowLoad {
		add("primaries", "follow the load", "even counts have left a node with more than its share", "")
	} else if before.PrimariesFollowLoad && !after.PrimariesFollowLoad {
		why := "the cluster is idle"
		if after.Settings.BalanceBy == topology.BalanceByCount {
			why = "balancing by load is off"
		}
		add("primaries", "follow counts again", why, "")
	}
	for _, n := range before.Nodes {
		if after.Node(n.ID) == nil {
			add(n.ID, "was removed", "", "")
		}
	}
	for _, n := range after.Nodes {
		old := before.Node(n.ID)
		switch {
		case old == n:
		case old == nil:
			add(n.ID, "joined", "", "good")
		case old.State != n.State && n.State == topology.NodeDown:
			add(n.ID, "is down", describeDownReason(n), "bad")
		case old.State != n.State && n.State == topology.NodeActive:
			add(n.ID, "is up again", "", "good")
		case old.Incarnation != n.Incarnation:
			add(n.ID, "restarted", "", "")
		case nodeCondition(old) != nodeCondition(n):
			add(n.ID, cmp.Or(nodeCondition(n), "is back to normal"), "", "")
		}
	}
	return out
}

// downReasons holds the display text for each DownReason.
var downReasons = map[topology.DownReason]string{
	topology.DownCrash: "its process exited", topology.DownSilence: "it stopped responding",
	topology.DownStopped: "it was stopped", topology.DownRestarted: "it restarted",
}

func describeDownReason(n *topology.Node) string {
	return cmp.Or(downReasons[n.Reason], string(n.Reason))
}

// nodeCondition describes the condition that keeps partitions away from a live node, or returns "".
func nodeCondition(n *topology.Node) string {
	switch {
	case n.Intent == topology.IntentDrain:
		return "is draining"
	case n.Intent == topology.IntentLeave:
		return "is leaving the cluster"
	case n.RestartTTL > 0:
		return "is about to restart"
	case n.Flapping:
		return "is flapping"
	case n.Impaired():
		return "is impaired (" + string(n.Impairment) + ")"
	case n.Unreachable:
		return "is slow or unreachable"
	case n.Intent == topology.IntentCordon:
		return "is cordoned"
	}
	return ""
}

// describeMoveReason returns the display text for the reason of a move. A reason without one stands for itself.
func describeMoveReason(t *topology.Topology, m *topology.Move) string {
	switch m.Reason {
	case topology.ReasonHeal:
		if m.RoleOnly {
			return "the replica on " + m.From + " is damaged"
		}
		return "too few replicas"
	case topology.ReasonBalance:
		return "evening out the nodes"
	case topology.ReasonSingleton:
		return "spreading the singletons"
	case topology.ReasonLoad:
		return "a node has more than its share of the load"
	case topology.ReasonWork:
		if n := t.Node(m.From); n != nil && n.IsSuspended() {
			return "a job keeps failing on " + m.From
		}
		return m.To + " declares a singleton that " + m.From + " does not"
	case topology.ReasonDisk:
		return m.From + " is short of disk space"
	case topology.ReasonStop:
		return m.From + " is stopping"
	case topology.ReasonManual:
		return "operator request"
	case topology.ReasonPin:
		return "an operator has pinned it on " + m.To
	case topology.ReasonDrain:
		if n := t.Node(m.From); n != nil && nodeCondition(n) != "" {
			return n.ID + " " + nodeCondition(n)
		}
		return m.From + " was being drained"
	}
	return string(m.Reason)
}

// partitionEntries describes the changes to partitions between two topologies.
func partitionEntries(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	for _, c := range topology.Diff(before, after) {
		if c.Before == nil {
			continue
		}
		add := func(verb, why, from, to, severity string) {
			path := strings.Trim(from+" → "+to, "→ ")
			out = append(out, timelineEntry{
				subject: c.After.ID, verb: verb, Why: why, Severity: severity, events: 1,
				paths: map[string]int{path: 1}, partitions: map[string]bool{c.After.ID: true},
			})
		}
		oldPart, newPart := c.Before, c.After
		addDataProblems(oldPart, newPart, add)
		if oldPart.Primary != newPart.Primary {
			addPrimaryChange(before, after, oldPart, newPart, add)
		}
		if m := oldPart.Move; m != nil && m.RoleOnly && !m.IsSplit() && oldPart.Primary == newPart.Primary &&
			(newPart.Move == nil || newPart.Move.Session != m.Session) {
			add("aborted a change of primary", describeMoveReason(before, m), m.From, m.To, "")
		}
		if newPart.Losses > oldPart.Losses {
			add("may have lost writes", "its election lacked a replica with all writes", "", newPart.Primary, "bad")
		}
		addReleasedPins(before, after, oldPart, newPart, add)
		if m := oldPart.Move; m != nil && !m.RoleOnly && (newPart.Move == nil || newPart.Move.Session != m.Session) {
			target := newPart.Replica(m.To)
			switch {
			case m.To == "":
				add("dropped a replica", describeMoveReason(before, m), m.From, "", "")
			case target != nil && (target.State == topology.ReplicaInSync || target.State == topology.ReplicaLagging):
				add("moved", describeMoveReason(before, m), m.From, m.To, "")
			default:
				add("aborted a move", "the planner will retry", m.From, m.To, "")
			}
		}
		if m := newPart.Move; m != nil && m.Stage == topology.StagePrepare &&
			(oldPart.Move == nil || oldPart.Move.Session != m.Session) {
			add("started copying", describeMoveReason(after, m), m.From, m.To, "")
		}
	}
	return out
}

// addReleasedPins calls add for each pin that has ended, unless a move has taken its replica or its role elsewhere.
func addReleasedPins(
	before, after *topology.Topology, oldPart, newPart *topology.Partition,
	add func(verb, why, from, to, severity string),
) {
	for _, old := range oldPart.Replicas {
		r := newPart.Replica(old.Node)
		if old.Pin == topology.PinNone || r == nil || r.Pin != topology.PinNone || r.State == topology.ReplicaLeaving {
			continue
		}
		switch n := after.Node(r.Node); {
		case n.Draining():
			add("became unpinned", n.ID+" is draining", n.ID, "", "")
		case n.StateIndex != before.Node(n.ID).StateIndex:
			add("became unpinned", n.ID+" failed", n.ID, "", "")
		case newPart.PinnedPrimary() == nil:
			add("became unpinned", "operator request", n.ID, "", "")
		}
	}
}

// addPrimaryChange calls add with the cause of a partition's change of primary.
func addPrimaryChange(
	before, after *topology.Topology, oldPart, newPart *topology.Partition,
	add func(verb, why, from, to, severity string),
) {
	oldPrimary := after.Node(oldPart.Primary)
	switch {
	case newPart.Primary == "":
		add("went offline", "no in-sync replica is on a live node", oldPart.Primary, "", "bad")
	case oldPart.Primary == "":
		add("came online", "", "", newPart.Primary, "good")
	case oldPrimary == nil || oldPrimary.State != topology.NodeActive:
		why := oldPart.Primary + " was removed"
		if oldPrimary != nil {
			why = oldPart.Primary + " is down: " + describeDownReason(oldPrimary)
		}
		add("failed over", why, oldPart.Primary, newPart.Primary, "bad")
	case newPart.HandoverReason != "":
		// This node may not have seen the move in flight. One that copies data has a later stage, so it is still there.
		move := topology.Move{
			From: oldPart.Primary, To: newPart.Primary, RoleOnly: newPart.Move == nil, Reason: newPart.HandoverReason,
		}
		add("changed primary", describeMoveReason(before, &move), move.From, move.To, "")
	case before.Node(oldPart.Primary).Incarnation != oldPrimary.Incarnation:
		add("failed over", oldPart.Primary+" restarted", oldPart.Primary, newPart.Primary, "bad")
	default:
		add("changed primary", strings.TrimSpace(oldPrimary.ID+" "+nodeCondition(oldPrimary)),
			oldPart.Primary, newPart.Primary, "")
	}
}
