package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// reconnectInterval is the delay before watch reopens a closed stream.
const reconnectInterval = time.Second

// watchCmd prints the changes that a node streams from /events.
type watchCmd struct {
	apiClient
}

// Help implements kong.HelpProvider.
func (*watchCmd) Help() string {
	return "Streams changes as one node sees them, until you interrupt the command. On a busy cluster it may skip " +
		"short-lived intermediate states, but it always shows the latest state. If the connection is lost, " +
		"it reconnects every second and then prints what changed in the meantime. After a failover, it prints " +
		"how long the partitions refused writes, and later how long they lacked a replica."
}

// errEventFormat reports an event that cannot be decoded. Reconnecting would not help.
var errEventFormat = errors.New("unexpected event format: use a clusterkit command of the same version as the cluster")

// Run prints events until it is interrupted. Once it has received an event, it reconnects after failures.
func (c *watchCmd) Run(e *env) error {
	printer := &changePrinter{out: e.stdout, now: e.now}
	for {
		err := c.streamEvents(e.ctx, printer.lastEventID, printer.handleEvent)
		switch {
		case e.ctx.Err() != nil:
			return nil // an interrupt is the normal way to stop
		case !printer.receivedEvent || errors.Is(err, errEventFormat):
			return err
		case !printer.disconnectReported:
			safePrintf(e.stderr, "lost the connection to %s (%v): retrying every second\n", c.Addr.base.Host, err)
			printer.disconnectReported = true
		}
		if !wakeup.Sleep(e.ctx, reconnectInterval) {
			return nil
		}
	}
}

// changePrinter tracks the cluster's state, and prints how each event changes it.
type changePrinter struct {
	out                io.Writer
	now                func() time.Time
	receivedEvent      bool   // at least one event has arrived
	disconnectReported bool   // the current disconnection has been reported
	lastEventID        string // where a new stream resumes
	lastFailover       string // the version and text of the last failover that was printed
	// ongoing holds the failovers that were printed while their partitions were not served.
	ongoing map[failoverKey]bool

	clusterID, leader string
	term              uint64
	nodes             map[string]httpjson.NodeRecord
	partitions        map[string]httpjson.Partition
}

// printLine prints one change, prefixed by the time and the topology version. Version 0 prints as "-".
func (p *changePrinter) printLine(version uint64, format string, args ...any) {
	label := "-"
	if version != 0 {
		label = fmt.Sprintf("v%d", version)
	}
	safePrintf(p.out, "%s %s %s\n", p.now().Format("15:04:05.000"), label, fmt.Sprintf(format, args...))
}

// handleEvent prints one event. It ignores unknown event types.
func (p *changePrinter) handleEvent(e serverEvent) error {
	p.disconnectReported = false
	switch e.name {
	case "topology":
		var t httpjson.TopologyEvent
		if err := json.Unmarshal(e.data, &t); err != nil || t.Version == 0 {
			return errEventFormat
		}
		p.printTopology(t)
		p.lastEventID = e.id
	case "compacted":
		var compacted httpjson.CompactedEvent
		if err := json.Unmarshal(e.data, &compacted); err != nil || compacted.From == 0 {
			return errEventFormat
		}
		p.printLine(compacted.Version, "history since v%d was compacted: showing the net changes", compacted.From)
	case "failover":
		var f httpjson.Failover
		if err := json.Unmarshal(e.data, &f); err != nil || f.Version == 0 {
			return errEventFormat
		}
		p.printFailover(f)
	case "leader":
		var leader httpjson.LeaderEvent
		if err := json.Unmarshal(e.data, &leader); err != nil {
			return errEventFormat
		}
		if p.receivedEvent && leader.LeaderID == p.leader && leader.Term == p.term {
			return nil // each new stream repeats the current leader
		}
		p.leader, p.term = leader.LeaderID, leader.Term
		if leader.LeaderID == "" {
			p.printLine(0, "no leader is known (term %d)", leader.Term)
		} else {
			p.printLine(0, "%s is the leader (term %d)", leader.LeaderID, leader.Term)
		}
	}
	p.receivedEvent = true
	return nil
}

// failoverKey identifies a failover. A loss of quorum has no node.
type failoverKey struct {
	node    string
	version uint64
}

// printFailover prints a failover when it is served, and when it is replicated. An outage that continues also gets one
// line at its start. The other stages last only milliseconds, and the topology event has already reported the failure.
func (p *changePrinter) printFailover(f httpjson.Failover) {
	key := failoverKey{f.Node, f.Version}
	awaitsQuorum := f.Node == "" && f.DetectedSeconds != nil && f.CommittedSeconds == nil
	switch {
	case f.ServedSeconds != nil:
		delete(p.ongoing, key)
	case p.ongoing[key] || (f.RefusingCount == 0 && !awaitsQuorum):
		return
	case p.ongoing == nil:
		p.ongoing = map[failoverKey]bool{key: true}
	default:
		p.ongoing[key] = true
	}
	line := fmt.Sprint(f.Version, f.Text)
	if line == p.lastFailover {
		return
	}
	p.lastFailover = line
	if f.Node == "" {
		p.printLine(f.Version, "%s", f.Text)
	} else {
		p.printLine(f.Version, "failover of %s", f.Text)
	}
}

// printTopology prints a summary for the first snapshot of a cluster.
// For later events, it prints one line per changed node or partition.
func (p *changePrinter) printTopology(event httpjson.TopologyEvent) {
	if p.nodes == nil || p.clusterID != event.Cluster.ID {
		p.clusterID = event.Cluster.ID
		p.nodes = make(map[string]httpjson.NodeRecord)
		p.partitions = make(map[string]httpjson.Partition)
		for _, n := range event.Nodes {
			p.nodes[n.ID] = n
		}
		for _, partition := range event.Partitions {
			p.partitions[partition.ID] = partition
		}
		p.printLine(event.Version, "%s: %s; %s",
			event.Cluster.Name, summarizeNodes(event.Nodes), summarizePartitions(event.Partitions))
		return
	}
	listed := make(map[string]bool)
	for _, n := range event.Nodes {
		listed[n.ID] = true
		old, known := p.nodes[n.ID]
		if changes := describeNodeChanges(n, old, known); changes != "" {
			p.printLine(event.Version, "%s %s", n.ID, changes)
		}
		p.nodes[n.ID] = n
	}
	if event.Snapshot { // a snapshot lists every node, so any other node was removed
		for _, id := range sortedKeys(p.nodes) {
			if !listed[id] {
				event.RemovedNodes = append(event.RemovedNodes, id)
			}
		}
	}
	for _, id := range event.RemovedNodes {
		delete(p.nodes, id)
		p.printLine(event.Version, "%s removed", id)
	}
	for _, partition := range event.Partitions {
		if changes := describePartitionChanges(partition, p.partitions[partition.ID]); changes != "" {
			p.printLine(event.Version, "%s %s", partition.ID, changes)
		}
		p.partitions[partition.ID] = partition
	}
}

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

// formatReplicas formats replicas as "a(pinned primary) b(learner)". It omits the state of in-sync replicas.
func formatReplicas(replicas []httpjson.Replica) string {
	out := make([]string, len(replicas))
	for i, r := range replicas {
		out[i] = r.Node
		if r.State != "in_sync" {
			out[i] += "(" + r.State + ")"
		}
		if r.Pin != "" {
			out[i] += "(pinned " + r.Pin + ")"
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
