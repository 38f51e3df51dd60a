package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// parseAdminCommand parses the following commands. It returns false for any other line. number returns the value of a
// numeric option, or the given default if the line omits the option.
//
//	intent a cordon|drain|leave|none [uuid=x]
//	weight a 3
//	expect-restart a 30s
//	flapping a on|off
//	remove a [force]
//	pause [mass_failure] [ttl=30s] [note=x]
//	resume [session=5]
//	end-rebalance [session=5]
//	put key [value]
//	delete key
//	factor 2               set the replication factor
//	split 4 [except=a]     every node except a can split its data
func (s *script) parseAdminCommand(line string, number func(string, uint64) uint64) (Command, bool) {
	s.t.Helper()
	words, opts := golden.SplitCommand(line)
	word := func(i int) string {
		if i < len(words) {
			return words[i]
		}
		return ""
	}
	duration := func(text string) time.Duration {
		d, err := time.ParseDuration(text)
		if text != "" && err != nil {
			s.t.Fatalf("%s: %v", line, err)
		}
		return d
	}
	subject, value := word(1), word(2)
	switch words[0] {
	case "intent":
		intent := topology.NodeIntent(strings.TrimPrefix(value, "none"))
		return SetIntent{Node: subject, UUID: opts["uuid"], Intent: intent}, true
	case "weight":
		var weight int
		if _, err := fmt.Sscan(value, &weight); err != nil {
			s.t.Fatalf("%s: %v", line, err)
		}
		return SetWeight{Node: subject, UUID: opts["uuid"], Weight: weight}, true
	case "expect-restart":
		return ExpectRestart{Node: subject, UUID: opts["uuid"], TTL: duration(value)}, true
	case "flapping":
		return suspendIf(value == "on", s.topo, subject, topology.SuspendedFlapping), true
	case "remove":
		return RemoveNode{Node: subject, UUID: opts["uuid"], Force: value == "force"}, true
	case "pause":
		p := topology.Pause{Reason: topology.PauseOperator, Note: opts["note"], TTL: duration(opts["ttl"])}
		if subject != "" {
			p.Reason = topology.PauseReason(subject)
		}
		return PauseMoves{Pause: p}, true
	case "resume":
		return ResumeMoves{Session: number("session", 0)}, true
	case "end-rebalance":
		session := uint64(0)
		if s.topo.Rebalance != nil {
			session = s.topo.Rebalance.Session
		}
		return EndRebalance{Session: number("session", session)}, true
	case "put":
		return PutData{Key: subject, Value: []byte(value)}, true
	case "factor":
		factor, _ := strconv.Atoi(subject)
		return Configure{topology.Settings{ReplicationFactor: factor}}, true
	case "split":
		count, _ := strconv.Atoi(subject)
		c := Split{Count: count, CapableNodes: map[string]uint64{}}
		for _, n := range s.topo.Nodes {
			if n.ID != opts["except"] {
				c.CapableNodes[n.ID] = n.Incarnation
			}
		}
		return c, true
	case "delete":
		return DeleteData{Key: subject}, true
	}
	return nil, false
}

// parseReplicaCommand parses the following commands for partition p. It returns false for any other line.
//
//	reset 0 b
//	unpin 0
//	promote 0 [b]
//	mark 0 b in|out [epoch=2] [session=5]
//	lag 0 b [epoch=2] [session=5]
func parseReplicaCommand(p *topology.Partition, words []string, number func(string, uint64) uint64) (Command, bool) {
	switch words[0] {
	case "reset":
		return ResetReplica{Partition: p.Index, Node: words[2]}, true
	case "unpin":
		return Unpin{Partition: p.Index}, true
	case "promote":
		return PromoteReplica{Partition: p.Index, Node: strings.Join(words[2:], "")}, true
	case "lag":
		return MarkLagging{
			Partition: p.Index, Epoch: number("epoch", p.Epoch), Node: words[2],
			LogSession: number("session", p.Replica(words[2]).LogSession()), Transient: true,
		}, true
	case "mark":
		session := uint64(0)
		if r := p.Replica(words[2]); r != nil && slices.Contains(words, "in") {
			session = r.LogSession()
		} else if r != nil {
			session = r.Session
		}
		return MarkReplica{
			Partition: p.Index, Epoch: number("epoch", p.Epoch), Node: words[2],
			Session: number("session", session), InSync: slices.Contains(words, "in"),
		}, true
	}
	return nil, false
}

// formatOverrides renders the fields of a node that operators and the leader set.
func formatOverrides(n *topology.Node) string {
	var overrides []string
	if n.Intent != topology.IntentNone {
		overrides = append(overrides, string(n.Intent))
	}
	if n.WeightSet {
		overrides = append(overrides, fmt.Sprint("weight ", n.Weight))
	}
	if n.RestartTTL > 0 {
		overrides = append(overrides, "restarts within "+n.RestartTTL.String())
	}
	if n.Suspension.Reason == topology.SuspendedFlapping {
		overrides = append(overrides, "flapping")
	}
	if overrides == nil {
		return ""
	}
	return "(" + strings.Join(overrides, ", ") + ")"
}

// formatClusterState renders the pause, a finished rebalance, and the custom data.
func formatClusterState(t *topology.Topology) string {
	var b strings.Builder
	if p := t.Pause; p != nil {
		fmt.Fprintf(&b, "paused %d: %s", p.Session, p.Reason)
		if p.TTL > 0 {
			fmt.Fprintf(&b, " for %s", p.TTL)
		}
		if p.Note != "" {
			fmt.Fprintf(&b, ", %s", p.Note)
		}
		b.WriteString("\n")
	} else if t.ResumedAt > 0 {
		fmt.Fprintf(&b, "resumed %d\n", t.ResumedAt)
	}
	if r := t.Rebalance; r != nil && r.Done {
		fmt.Fprintf(&b, "rebalance %d: done after %d moves for %s, %d copies, %d aborted\n",
			r.Session, r.Moves, r.Trigger, r.Copies, r.Aborted)
	}
	for _, d := range t.Data {
		fmt.Fprintf(&b, "data %s: %s, %d\n", d.Key, d.Value, d.Version)
	}
	return b.String()
}
