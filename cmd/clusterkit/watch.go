package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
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
		"short-lived intermediate states. If the connection is lost, " +
		"it reconnects every second and then prints what changed in the meantime. After a failover, it prints " +
		"how long the partitions refused writes, and later how long they lacked a replica."
}

// errEventFormat reports an event that cannot be decoded. Reconnecting would not help.
var errEventFormat = errors.New("unexpected event format: use a clusterkit command of the same version as the cluster")

// Run prints events until it is interrupted. Once it has received an event, it reconnects after failures.
func (c *watchCmd) Run(e *env) error {
	printer := &changePrinter{out: e.stdout, now: e.now}
	for {
		err := c.connect().StreamEvents(e.ctx, printer.lastEventID, printer.handleEvent)
		switch {
		case e.ctx.Err() != nil:
			return nil // an interrupt is the normal way to stop
		case !printer.receivedEvent || errors.Is(err, errEventFormat):
			return err
		case !printer.disconnectReported:
			safePrintf(e.stderr, "lost the connection to %s (%v): retrying every second\n", c.Addr.Base.Host, err)
			printer.disconnectReported = true
		}
		if !wakeup.Sleep(e.ctx, reconnectInterval) {
			return nil
		}
	}
}

// changePrinter prints the events of a stream, and omits what a new stream repeats.
type changePrinter struct {
	out                io.Writer
	now                func() time.Time
	receivedEvent      bool   // at least one event has arrived
	disconnectReported bool   // the current disconnection has been reported
	lastEventID        string // where a new stream resumes
	lastFailover       string // the version and text of the last failover that was printed
	// ongoing holds the failovers that were printed while their partitions were not served.
	ongoing map[failoverKey]bool

	leader string
	term   uint64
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
func (p *changePrinter) handleEvent(e adminclient.Event) error {
	p.disconnectReported = false
	switch e.Name {
	case "topology":
		var t httpjson.TopologyEvent
		if err := json.Unmarshal(e.Data, &t); err != nil || t.Version == 0 {
			return errEventFormat
		}
		if t.Snapshot || e.ID != p.lastEventID {
			p.printTopology(t)
		}
		p.lastEventID = e.ID
	case "compacted":
		var compacted httpjson.CompactedEvent
		if err := json.Unmarshal(e.Data, &compacted); err != nil || compacted.From == 0 {
			return errEventFormat
		}
		p.printLine(compacted.Version, "history since v%d was compacted: showing the current state", compacted.From)
	case "failover":
		var f httpjson.Failover
		if err := json.Unmarshal(e.Data, &f); err != nil || f.Version == 0 {
			return errEventFormat
		}
		p.printFailover(f)
	case "leader":
		var leader httpjson.LeaderEvent
		if err := json.Unmarshal(e.Data, &leader); err != nil {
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

// printTopology prints a summary of a snapshot, or one line for each change in a delta.
func (p *changePrinter) printTopology(event httpjson.TopologyEvent) {
	if event.Snapshot {
		p.printLine(event.Version, "%s: %s; %s",
			event.Cluster.Name, summarizeNodes(event.Nodes), summarizePartitions(event.Partitions))
	}
	for _, change := range event.Changes {
		p.printLine(event.Version, "%s", change)
	}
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
