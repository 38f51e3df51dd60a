package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// story puts the events of a script into words. It only watches, and changes nothing in the simulation. The methods
// that the simulator calls do nothing on a nil story.
type story struct {
	sim *simulation
	// start is the story's time 0.
	start time.Duration
	// isTracing adds the steps of each entry.
	isTracing bool
	// paragraph has the lines since the last call of take.
	paragraph strings.Builder
	// told has the events that tellOnce has told.
	told map[string]bool
	seen map[*process]*observed
}

// observed is what the story knows about a process, so that it tells only the changes.
type observed struct {
	status    replication.Status
	committed map[int]uint64
	// catchUpFiles and catchUpReads describe the catch-up log.
	catchUpFiles, catchUpReads int
}

func newStory(s *simulation) *story {
	st := &story{sim: s, start: s.now, told: make(map[string]bool), seen: make(map[*process]*observed)}
	for _, m := range s.machines {
		st.tellChanges(m.process)
	}
	st.take()
	return st
}

// take returns the lines since its last call.
func (st *story) take() string {
	defer st.paragraph.Reset()
	return cmp.Or(st.paragraph.String(), "nothing happens\n")
}

func (st *story) tell(actor, format string, args ...any) {
	fmt.Fprintf(&st.paragraph, "%9s  %-8s%s\n", milliseconds(st.sim.now-st.start), actor, fmt.Sprintf(format, args...))
}

// tellOnce is tell for something that a node repeats until it succeeds. The story shows only the first time.
func (st *story) tellOnce(actor, format string, args ...any) {
	if event := actor + fmt.Sprintf(format, args...); !st.told[event] {
		st.told[event] = true
		st.tell(actor, format, args...)
	}
}

func (st *story) observed(p *process) *observed {
	if st.seen[p] == nil {
		st.seen[p] = &observed{committed: make(map[int]uint64)}
	}
	return st.seen[p]
}

// tellEffects tells what one input has done to a node.
func (st *story) tellEffects(p *process, effects *engine.Effects) {
	if st == nil {
		return
	}
	for _, n := range effects.Notices {
		switch n.Kind {
		case replication.NoticeEvicted:
			st.tell(p.id, "p%d: warns that %s is slow or unreachable", n.Partition, n.Node)
		case replication.NoticeLostEntries:
			st.tell(p.id, "p%d: warns that %s has lost entries", n.Partition, n.Node)
		case replication.NoticeUncleanFailover:
			st.tell(p.id, "p%d: notes that %s may not have drained", n.Partition, cmp.Or(n.Node, "the last primary"))
		}
	}
	st.tellChanges(p)
	blame := map[bool]string{false: ", and blames the node"} // by Transient
	for _, request := range effects.Requests {
		switch c := request.(type) {
		case fsm.MarkLagging:
			st.tell(p.id, "p%d: asks the cluster to mark %s as lagging%s", c.Partition, c.Node, blame[c.Transient])
		case fsm.MarkReplica:
			state := "learner" + blame[c.Transient]
			if c.InSync {
				state = "in-sync"
			}
			st.tell(p.id, "p%d: asks the cluster to mark %s as %s", c.Partition, c.Node, state)
		}
	}
	for _, snapshot := range effects.Snapshots {
		st.tell(p.id, "p%d: starts a snapshot for %s", snapshot.Partition, snapshot.Node)
	}
	for _, drop := range effects.Drops {
		st.tell(p.id, "p%d: deletes its replica", drop.Partition)
	}
	if patch := effects.Patch; patch != nil && patch.Discard {
		st.tell(p.id, "discards %s", st.describeKeys(p, patch.Span))
	} else if patch != nil {
		st.tell(p.id, "repairs %s", st.describeKeys(p, patch.Span))
	}
}

// tellChanges compares the status of a node with the last one.
func (st *story) tellChanges(p *process) {
	seen, status := st.observed(p), p.engine.Replication.Status()
	for _, after := range status.Partitions {
		before := replication.PartitionStatus{Applied: after.Applied, Last: after.Last}
		isSame := func(old replication.PartitionStatus) bool { return old.Index == after.Index }
		if i := slices.IndexFunc(seen.status.Partitions, isSame); i >= 0 {
			before = seen.status.Partitions[i]
		} else {
			st.tell(p.id, "p%d: has %s", after.Index, describeLog(after))
		}
		st.tellEntries(p, before, after)
		st.tellFollowers(p, before, after)
	}
	seen.status = status
}

// tellEntries tells how far the entries of a replica have come.
func (st *story) tellEntries(p *process, before, after replication.PartitionStatus) {
	seen, partition := st.observed(p), after.Index
	committed := p.engine.Replication.Committed(partition).Index
	t := p.engine.Replication.Topology()
	isPrimary := t != nil && partition < len(t.Partitions) && t.Partitions[partition].Primary == p.id
	if st.isTracing && isPrimary && after.Last.Index > before.Last.Index {
		st.tell(p.id, "p%d: appends %s", partition, describeEntries(before.Last.Index, after.Last.Index))
	}
	if st.isTracing && isPrimary && committed > seen.committed[partition] {
		st.tell(p.id, "p%d: commits %s", partition, describeEntries(seen.committed[partition], committed))
	}
	seen.committed[partition] = committed
	if after.Applied.Index <= before.Applied.Index {
		return
	}
	if st.isTracing {
		st.tell(p.id, "p%d: applies %s", partition, describeEntries(before.Applied.Index, after.Applied.Index))
	}
	e := st.sim.histories[partition].entries[after.Applied]
	for ; after.Primary && e != nil && e.Index > before.Applied.Index; e = e.parent {
		for _, c := range e.changes {
			if c.kind == changeExpire {
				st.tell(p.id, "p%d: expires %s with entry %d", partition, st.sim.keys[c.key].Name, e.Index)
			}
		}
	}
}

func (st *story) tellFollowers(p *process, before, after replication.PartitionStatus) {
	if after.Primary && !before.Primary {
		st.tell(p.id, "p%d: opens epoch %d%s", after.Index, after.Applied.Epoch, describeFollowers(after))
		return
	}
	for _, f := range after.Followers {
		isSame := func(old replication.FollowerStatus) bool { return old.Node == f.Node }
		if i := slices.IndexFunc(before.Followers, isSame); i < 0 {
			st.tell(p.id, "p%d: %s starts as %v", after.Index, f.Node, f.State)
		} else if old := before.Followers[i].State; old != f.State {
			st.tell(p.id, "p%d: %s goes from %v to %v", after.Index, f.Node, old, f.State)
		}
	}
}

// tellPacket tells the arrival of a packet.
func (st *story) tellPacket(from string, to *process, packet []byte) {
	if st == nil {
		return
	}
	for m := range decodePacket(packet) {
		switch {
		case m.kind == messageCopyRequest:
			st.tellOnce(from, "p%d: asks %s for the damaged keys", m.partition, to.id)
		case m.kind == messageCopy && m.hasKeys:
			st.tellOnce(from, "p%d: sends a piece of its replica to %s", m.partition, to.id)
		case m.kind == messageCopy:
			st.tellOnce(from, "p%d: has no readable keys for %s", m.partition, to.id)
		case st.isTracing:
			st.tell(to.id, "p%d: hears from %s: %s", m.partition, from, describeMessage(m))
		}
	}
}

// tellLogBatch tells the end of a sync.
func (st *story) tellLogBatch(p *process, batch []byte) {
	if st == nil || !st.isTracing {
		return
	}
	for d := wire.NewDecoder(batch[1:]); d.More(); {
		partition, _ := d.Int(), d.Uint()
		if prev, entries := replog.DecodeEntries(&d); len(entries) > 0 {
			st.tell(p.id, "p%d: has %s on disk", partition, describeEntries(prev.Index, entries[len(entries)-1].Index))
		}
	}
}

// tellCatchUpLog tells what a task has done to the files of the catch-up log.
func (st *story) tellCatchUpLog(p *process) {
	if st == nil {
		return
	}
	seen, files := st.observed(p), len(p.catchUpLog.files)
	switch {
	case files > seen.catchUpFiles:
		st.tell(p.id, "adds a file to its catch-up log, which now has %d", files)
	case files < seen.catchUpFiles:
		st.tell(p.id, "deletes a file of its catch-up log, which now has %d", files)
	case p.catchUpLog.reads > seen.catchUpReads:
		st.tell(p.id, "reads a piece of its catch-up log")
	}
	seen.catchUpFiles, seen.catchUpReads = files, p.catchUpLog.reads
}

func (st *story) tellInstall(p *process, snapshot *replication.IncomingSnapshot) {
	if st == nil {
		return
	}
	applied := p.store.current().within(snapshot.Span).appliedPosition()
	st.tell(p.id, "p%d: installs a snapshot at entry %d, with %s",
		snapshot.Partition, applied.Index, st.describeKeys(p, snapshot.Span))
}

// tellTopology tells what a Raft entry has changed.
func (st *story) tellTopology(before, after *topology.Topology) {
	if st == nil {
		return
	}
	for _, n := range after.Nodes {
		old := before.Node(n.ID)
		if old == nil || old.Incarnation != n.Incarnation {
			st.tell("cluster", "%s registers a new process", n.ID)
		} else if describeNode(old) != describeNode(n) {
			st.tell("cluster", "%s", describeNode(n))
		}
	}
	for i, p := range after.Partitions {
		if i >= len(before.Partitions) || describePartition(before.Partitions[i]) != describePartition(p) {
			st.tell("cluster", "%s", describePartition(p))
		}
	}
}

func (st *story) tellStatus() {
	for _, p := range st.sim.topology.Partitions {
		st.tell("cluster", "%s", describePartition(p))
	}
	for _, m := range st.sim.machines {
		if m.process == nil {
			st.tell(m.id, "is not running")
			continue
		}
		status := m.process.engine.Replication.Status()
		for _, r := range status.Partitions {
			span, _ := m.process.engine.Replication.Span(r.Index)
			st.tell(m.id, "p%d: has %s, and stores %s%s",
				r.Index, describeLog(r), st.describeKeys(m.process, span), describeFollowers(r))
		}
	}
}

// describeKeys lists the keys that a node stores in a span.
func (st *story) describeKeys(p *process, span kv.Span) string {
	var names []string
	for _, it := range p.store.current().within(span) {
		if it.key[2] != kindData {
			continue
		}
		name := st.sim.keys[st.sim.keyOf(it.key)].Name
		if p.hasLost(it) && p.hasHole(spanOfKey(it.key)) {
			name += "(quarantined)"
		} else if p.hasLost(it) {
			name += "(unreadable)"
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return cmp.Or(strings.Join(names, " "), "no keys")
}

func describeNode(n *topology.Node) string {
	text := fmt.Sprintf("%s is %v", n.ID, n.State)
	if n.Impaired() {
		text += fmt.Sprintf(", reports %v", n.Impairment)
	}
	if n.Suspension.Reason == topology.SuspendedLagging {
		text += ", suspended as lagging"
	}
	return text
}

func describePartition(p *topology.Partition) string {
	text := fmt.Sprintf("p%d: epoch %d,", p.Index, p.Epoch)
	for _, r := range p.Replicas {
		text += " " + r.Node
		if r.Node == p.Primary {
			text += "*"
		}
		var notes []string
		if r.State != topology.ReplicaInSync {
			notes = append(notes, fmt.Sprint(r.State))
		}
		if r.Discarding() {
			notes = append(notes, "discarding")
		} else if r.Damaged() {
			notes = append(notes, "damaged")
		}
		if r.Missed {
			notes = append(notes, "blamed")
		}
		if len(notes) > 0 {
			text += "(" + strings.Join(notes, ", ") + ")"
		}
	}
	if move := p.Move; move != nil {
		text += fmt.Sprintf(", move %s>%s in stage %v", move.From, move.To, move.Stage)
	}
	if p.Losses > 0 {
		text += fmt.Sprintf(", losses: %d", p.Losses)
	}
	return text
}

func describeLog(r replication.PartitionStatus) string {
	switch {
	case r.Last.Index == 0:
		return "an empty log"
	case r.Applied != r.Last:
		return fmt.Sprintf("the log up to entry %d (%d not applied)", r.Last.Index, r.Last.Index-r.Applied.Index)
	}
	return fmt.Sprintf("the log up to entry %d", r.Last.Index)
}

func describeFollowers(r replication.PartitionStatus) (text string) {
	for _, f := range r.Followers {
		text += fmt.Sprintf("; %s %v", f.Node, f.State)
		if f.LagEntries > 0 {
			text += fmt.Sprintf(", %d behind", f.LagEntries)
		}
	}
	return text
}

func describeMessage(m message) string {
	switch prev, entries := m.append.Prev.Index, m.append.Entries; {
	case m.kind == messageProbeRequest:
		return "probe me"
	case m.kind == messageCompare:
		return "compare our replicas"
	case m.kind == messageAck && m.ack.Rejection != nil:
		return fmt.Sprintf("no, my log ends at entry %d", m.ack.Rejection.Last.Index)
	case m.kind == messageAck:
		return fmt.Sprintf("I have entry %d", m.ack.Match)
	case len(entries) > 0:
		return "append " + describeEntries(prev, entries[len(entries)-1].Index)
	case m.append.Probe:
		return fmt.Sprintf("do you have entry %d?", prev)
	}
	return fmt.Sprintf("entry %d is committed", m.append.Commit)
}

// describeEntries names the entries that follow prev, up to last.
func describeEntries(prev, last uint64) string {
	if last == prev+1 {
		return fmt.Sprint("entry ", last)
	}
	return fmt.Sprintf("entries %d to %d", prev+1, last)
}

// statusNames has the statuses that the commands of a script can cause.
var statusNames = map[protocol.Status]string{
	protocol.StatusOK: "OK", protocol.StatusUnknown: "Unknown", protocol.StatusRedirect: "Redirect",
	protocol.StatusNoLease: "NoLease", protocol.StatusOverloaded: "Overloaded",
	protocol.StatusTooFewReplicas: "TooFewReplicas", protocol.StatusTooLarge: "TooLarge",
	protocol.StatusDuplicate: "Duplicate", protocol.StatusStaleCall: "StaleCall",
	protocol.StatusForgotten: "Forgotten", protocol.StatusDamaged: "Damaged",
}

func describeResponse(response protocol.Response) string {
	text := cmp.Or(statusNames[response.Status], fmt.Sprint("status ", response.Status))
	for _, record := range response.Records {
		if !record.Exists {
			text += ", not found"
			continue
		}
		text += fmt.Sprintf(", %q", bytes.TrimRight(record.Value, "\x00"))
		if record.TTL > 0 {
			text += fmt.Sprintf(", expires in %v", record.Remaining.Round(ms))
		}
	}
	return text
}

func milliseconds(d time.Duration) string { return fmt.Sprintf("%.1fms", float64(d)/float64(ms)) }

func countOf(count int, noun string) string {
	if count == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", count, noun)
}
