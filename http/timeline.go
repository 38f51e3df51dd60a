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

	"github.com/skshohagmiah/clusterkit/internal/history"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxTimeline bounds a timeline.
	maxTimeline = 200
	// mergeWindow is how long the same may go on and be one line.
	mergeWindow = 10 * time.Second
	// maxPaths bounds the nodes that a line names.
	maxPaths = 4
)

// timelineEntry is one line of the timeline: something of one node, or the same of some
// partitions, for the same reason.
type timelineEntry struct {
	At      time.Time `json:"at"` // when this node learned of it
	Version uint64    `json:"version"`
	What    string    `json:"what"` // with its subject: "node-3 is down"
	Why     string    `json:"why,omitempty"`
	// Paths say between which nodes, and how often.
	Paths string `json:"paths,omitempty"`
	// Severity is "good", "bad", or "" for what is neither.
	Severity string `json:"severity,omitempty"`
	// Partitions are how many it is about; 0 when it is about a node.
	Partitions int `json:"partitions"`

	subject, verb string
	paths         map[string]int
}

// timeline serves what has happened, the newest first, as far as this node remembers.
func (h *Handler) timeline(w http.ResponseWriter, r *http.Request) error {
	return h.whole(w, r, "timeline", func(*topology.Topology) any {
		out := struct {
			Node    string          `json:"node"`
			Since   *time.Time      `json:"since,omitempty"`
			Changes []timelineEntry `json:"changes"`
		}{Node: h.node.ID()}
		out.Changes, out.Since = timelineEntries(h.node.History().Steps())
		return out
	})
}

// timelineEntries tells what has happened between the steps, of which the newest comes first, and
// since when they are known. Pure.
func timelineEntries(steps iter.Seq[history.Step]) (out []timelineEntry, since *time.Time) {
	out = []timelineEntry{}
	var last history.Step
	for step := range steps {
		before, after := step.Topology, last.Topology
		if after != nil && before.Founded() && len(out) <= maxTimeline {
			for _, next := range slices.Backward(append(ofNodes(before, after), ofPartitions(before, after)...)) {
				next.At, next.Version = last.Learned, after.Version
				out = merge(out, next)
			}
		}
		last, since = step, &step.Learned
	}
	out = out[:min(len(out), maxTimeline)]
	for i := range out {
		h := &out[i]
		if h.Partitions > 1 {
			h.subject = fmt.Sprintf("%d partitions", h.Partitions)
		}
		h.What, h.Paths = h.subject+" "+h.verb, pathsOf(h.paths)
	}
	return out, since
}

// merge adds what happened just before the rest, to a line that says the same if there is one.
func merge(all []timelineEntry, next timelineEntry) []timelineEntry {
	for i := len(all) - 1; i >= 0 && all[i].At.Sub(next.At) < mergeWindow; i-- {
		if h := &all[i]; next.Partitions > 0 && h.verb == next.verb && h.Why == next.Why {
			h.Partitions += next.Partitions
			for path, n := range next.paths {
				h.paths[path] += n
			}
			return all
		}
	}
	return append(all, next)
}

// pathsOf says "node-1 → node-2 ×3", the most frequent first.
func pathsOf(paths map[string]int) string {
	names := slices.DeleteFunc(slices.Collect(maps.Keys(paths)), func(path string) bool { return path == "" })
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(paths[b]-paths[a], cmp.Compare(a, b)) })
	more := ""
	if len(names) > maxPaths {
		names, more = names[:maxPaths], fmt.Sprintf(", and %d more", len(names)-maxPaths)
	}
	for i, path := range names {
		if n := paths[path]; n > 1 {
			names[i] = fmt.Sprintf("%s ×%d", path, n)
		}
	}
	return strings.Join(names, ", ") + more
}

// ofNodes tells what became of nodes, and what operators want. Pure.
func ofNodes(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	tell := func(subject, verb, why, severity string) {
		out = append(out, timelineEntry{subject: subject, verb: verb, Why: why, Severity: severity})
	}
	if p := after.Pause; p != nil && before.Pause == nil {
		tell("moves", "are paused", strings.TrimSuffix(string(p.Reason)+": "+p.Note, ": "), "")
	} else if p == nil && before.Pause != nil {
		tell("moves", "go on", "", "")
	}
	for _, n := range before.Nodes {
		if after.Node(n.ID) == nil {
			tell(n.ID, "was removed", "", "")
		}
	}
	for _, n := range after.Nodes {
		switch old := before.Node(n.ID); {
		case old == n:
		case old == nil:
			tell(n.ID, "joined", "", "good")
		case old.State != n.State && n.State == topology.NodeDown:
			tell(n.ID, "is down", whyDown(n), "bad")
		case old.State != n.State && n.State == topology.NodeActive:
			tell(n.ID, "is back", "", "good")
		case old.Incarnation != n.Incarnation:
			tell(n.ID, "restarted", "", "")
		case condition(old) != condition(n):
			tell(n.ID, cmp.Or(condition(n), "may lead as any other"), "", "")
		}
	}
	return out
}

// downReasons say why a node is down.
var downReasons = map[topology.DownReason]string{
	topology.DownCrash: "its process ended", topology.DownSilence: "it fell silent",
	topology.DownStopped: "it was stopped", topology.DownRestarted: "it restarted",
}

func whyDown(n *topology.Node) string { return cmp.Or(downReasons[n.Reason], string(n.Reason)) }

// condition says why partitions go from a node that lives, or "".
func condition(n *topology.Node) string {
	switch {
	case n.Intent == topology.IntentDrain:
		return "is drained"
	case n.Intent == topology.IntentLeave:
		return "leaves the cluster"
	case n.Restart > 0:
		return "is about to restart"
	case n.Flapping:
		return "comes and goes"
	case n.Unreached:
		return "does not take what others send"
	case n.Intent == topology.IntentCordon:
		return "is cordoned"
	}
	return ""
}

// purpose says what a move is for.
func purpose(t *topology.Topology, m *topology.Move) string {
	switch m.Reason {
	case topology.ReasonHeal:
		return "copies were missing"
	case topology.ReasonBalance:
		return "to even out the load"
	case topology.ReasonManual:
		return "an operator asked for it"
	case topology.ReasonDrain:
		if n := t.Node(m.From); n != nil && condition(n) != "" {
			return n.ID + " " + condition(n)
		}
		return m.From + " was to be empty"
	}
	return string(m.Reason)
}

// ofPartitions tells what became of partitions. Pure.
func ofPartitions(before, after *topology.Topology) []timelineEntry {
	var out []timelineEntry
	for _, c := range topology.Diff(before, after) {
		if c.Before == nil {
			continue
		}
		tell := func(verb, why, from, to, severity string) {
			path := strings.Trim(from+" → "+to, "→ ")
			out = append(out, timelineEntry{
				subject: c.After.ID, verb: verb, Why: why, Severity: severity, Partitions: 1,
				paths: map[string]int{path: 1},
			})
		}
		was, is := c.Before, c.After
		if was.Primary != is.Primary {
			ofPrimary(before, after, was, is, tell)
		}
		if is.Losses > was.Losses {
			tell("may have lost writes", "no complete copy was left", "", is.Primary, "bad")
		}
		if m := was.Move; m != nil && !m.Role && (is.Move == nil || is.Move.Session != m.Session) {
			switch r := is.Replica(m.To); {
			case m.To == "":
				tell("dropped a copy", purpose(before, m), m.From, "", "")
			case r != nil && r.State == topology.ReplicaInSync:
				tell("moved", purpose(before, m), m.From, m.To, "")
			default:
				tell("gave up a move", "to try again", m.From, m.To, "")
			}
		}
		if m := is.Move; m != nil && m.Stage == topology.StagePrepare &&
			(was.Move == nil || was.Move.Session != m.Session) {
			tell("began to copy", purpose(after, m), m.From, m.To, "")
		}
	}
	return out
}

// ofPrimary tells why another node leads a partition, or none.
func ofPrimary(
	before, after *topology.Topology, was, is *topology.Partition, tell func(verb, why, from, to, severity string),
) {
	old := after.Node(was.Primary)
	switch {
	case is.Primary == "":
		tell("went offline", "no complete copy is on a live node", was.Primary, "", "bad")
	case was.Primary == "":
		tell("came online", "", "", is.Primary, "good")
	case old == nil || old.State != topology.NodeActive:
		why := was.Primary + " was removed"
		if old != nil {
			why = was.Primary + " is down: " + whyDown(old)
		}
		tell("failed over", why, was.Primary, is.Primary, "bad")
	case was.Move != nil && was.Move.From == was.Primary:
		tell("got another primary", purpose(before, was.Move), was.Primary, is.Primary, "")
	case before.Node(was.Primary).Incarnation != old.Incarnation:
		tell("failed over", was.Primary+" restarted", was.Primary, is.Primary, "bad")
	default:
		tell("got another primary", strings.TrimSpace(old.ID+" "+condition(old)), was.Primary, is.Primary, "")
	}
}
