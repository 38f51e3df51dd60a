package fsm

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// TestScripts runs the data-driven tests in testdata/scripts. Each paragraph of a script has commands, a line "----",
// and the expected output: the commands that changed nothing, followed by the topology. Use -update to rewrite the
// output.
//
// Each command line is one log entry, and the first has index 1. An omitted session, version or incarnation defaults
// to the current value.
//
//	bootstrap partitions=2 rf=3 [version=14]
//	register a b [inc=2] [uuid=x] [weight=3]     one RegisterNode for each node
//	         [volatile] [leaving]                set StorageVolatile, RegisterNode.Leaving
//	         [tables] [on-disk]                  set Node.HasTables, Node.TablesOnDisk
//	         [positions]                         set Node.ReportsPositions
//	         [forwards] [nonvoter]               set Node.ForwardOnly, Node.NonVoter
//	         [generation=1]                      set Node.StoreGeneration
//	         [hook] [uses-write]                 set Node.Hooks to HookTransition, and also Node.StoreUsesWrite
//	         [stopped=1]                         set RegisterNode.StoppedIncarnation
//	position a 5 [committed=4] [epoch=1]         a reports sequence 5 for partition 0
//	fail a [reason] [inc=1]
//	fail-together a b                            FailNodes
//	place 0 a b c
//	start 0 a>d [version=7] [reason=drain]       move a replica; ">d" adds one, "a>" removes one
//	role 0 a>b [reason=drain]                    move the primary role
//	ack 0 d copied|revoked|failed [session=5] [inc=1] [detail=x]
//	settle 0 [session=5]
//	abort 0 [session=5]
//
// See parseAdminCommand and parseReplicaCommand for more commands.
//
// The output shows a primary as "a*" and another in-sync replica as "a". Other replicas appear with their state and
// session, as in "a(learner 5)" or "a(error 5: message)".
func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/scripts/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			script, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			golden.Check(t, file, []byte(runScript(t, string(script))))
		})
	}
}

// runScript runs a script, and returns its text with the expected outputs replaced by the actual ones.
func runScript(t *testing.T, text string) string {
	t.Helper()
	s := &script{t: t, topo: &topology.Topology{}}
	return golden.RunScript(text, s.run, func() string {
		defer s.rejections.Reset()
		return s.rejections.String() + formatTopology(s.topo)
	})
}

// script holds the state of a running script.
type script struct {
	t          *testing.T
	topo       *topology.Topology
	index      uint64
	rejections strings.Builder
}

// run applies one command line and checks the invariants.
func (s *script) run(line string) {
	s.t.Helper()
	s.index++
	before := s.topo
	after, outcomes := Apply(before, s.index, Entry{Commands: s.parse(line)})
	for _, o := range outcomes {
		if !o.Changed() {
			fmt.Fprintf(&s.rejections, "%s: %s: %s\n", line, cmp.Or(o.Kind, "unchanged"), o.Reason)
		}
	}
	if err := Check(after); err != nil {
		s.t.Fatalf("%s: %v", line, err)
	}
	if err := topologytest.CheckStep(before, after); err != nil {
		s.t.Fatalf("%s: %v", line, err)
	}
	s.topo = after
}

func (s *script) parse(line string) []Command {
	s.t.Helper()
	words, opts := golden.SplitCommand(line)
	number := func(key string, fallback uint64) uint64 {
		v, ok := opts[key]
		if !ok {
			return fallback
		}
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			s.t.Fatalf("%s: %v", line, err)
		}
		return n
	}
	switch words[0] {
	case "bootstrap":
		config := topology.Config{
			ClusterName: "test", PartitionCount: int(number("partitions", 1)), ReplicationFactor: int(number("rf", 3)),
		}
		return []Command{
			Bootstrap{ClusterID: "c", Hash: "xxhash64", ClusterVersion: int(number("version", 0)), Config: config},
		}
	case "register":
		var commands []Command
		for _, id := range words[1:] {
			n := topology.Node{
				ID: id, UUID: "u-" + id, Incarnation: number("inc", 1), Weight: int(number("weight", 1)),
				RaftAddr: id + ":9001", StoreGeneration: number("generation", 0),
			}
			if v := s.topo.ClusterVersion; v > version.FirstCluster {
				n.MinClusterVersion, n.MaxClusterVersion = v, v
			}
			if u, ok := opts["uuid"]; ok {
				n.UUID = u
			}
			n.HasTables = slices.Contains(words, "tables")
			n.TablesOnDisk = slices.Contains(words, "on-disk")
			if slices.Contains(words, "volatile") {
				n.Storage = topology.StorageVolatile
			}
			n.ReportsPositions = slices.Contains(words, "positions")
			n.ForwardOnly = slices.Contains(words, "forwards")
			n.NonVoter = slices.Contains(words, "nonvoter")
			if slices.Contains(words, "hook") {
				n.Hooks = topology.HookTransition
			}
			if slices.Contains(words, "uses-write") {
				n.Hooks, n.StoreUsesWrite = topology.HookTransition, true
			}
			flags := []string{
				"positions", "volatile", "leaving", "forwards", "nonvoter", "tables", "on-disk", "hook", "uses-write",
			}
			if !slices.Contains(flags, id) {
				commands = append(commands, RegisterNode{
					Node: n, Leaving: slices.Contains(words, "leaving"), StoppedIncarnation: number("stopped", 0),
				})
			}
		}
		return commands
	case "fail":
		n := s.node(words[1])
		c := FailNode{Node: n.ID, UUID: n.UUID, Incarnation: number("inc", n.Incarnation), Reason: topology.DownCrash}
		if len(words) > 2 {
			c.Reason = topology.DownReason(words[2])
		}
		return []Command{c}
	}
	if words[0] == "position" {
		sequence, _ := strconv.ParseUint(words[2], 10, 64)
		report := PositionReport{
			Epoch: number("epoch", s.topo.Partitions[0].Epoch), Last: topology.Position{Sequence: sequence},
		}
		if committed := number("committed", 0); committed > 0 {
			report.Committed = topology.Position{Known: true, Sequence: committed}
		}
		return []Command{ReportPositions{
			Node: words[1], Incarnation: s.node(words[1]).Incarnation, Reports: map[int]PositionReport{0: report},
		}}
	}
	if words[0] == "fail-together" {
		var c FailNodes
		for _, id := range words[1:] {
			n := s.node(id)
			c.Nodes = append(c.Nodes, FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence,
			})
		}
		return []Command{c}
	}
	if c, ok := s.parseAdminCommand(line, number); ok {
		return []Command{c}
	}
	i, err := strconv.Atoi(words[1])
	if err != nil || i >= len(s.topo.Partitions) {
		s.t.Fatalf("%s: no partition %s", line, words[1])
	}
	p := s.topo.Partitions[i]
	if c, ok := parseReplicaCommand(p, words, number); ok {
		return []Command{c}
	}
	return []Command{s.parseMove(p, words, opts, number)}
}

// parseMove parses the lines that place and move a partition.
func (s *script) parseMove(
	p *topology.Partition, words []string, opts map[string]string, number func(string, uint64) uint64,
) Command {
	s.t.Helper()
	i, moveSession := p.Index, uint64(0)
	if p.Move != nil {
		moveSession = p.Move.Session
	}
	switch words[0] {
	case "place":
		return Place{Partition: i, Replicas: words[2:]}
	case "start", "role":
		from, to, _ := strings.Cut(words[2], ">")
		c := MoveStart{
			Partition: i, Version: number("version", p.Version), From: from, To: to, RoleOnly: words[0] == "role",
			Reason: topology.ReasonBalance,
		}
		if r, ok := opts["reason"]; ok {
			c.Reason = topology.MoveReason(r)
		}
		return c
	case "settle":
		return MoveSettle{Partition: i, Session: number("session", moveSession)}
	case "abort":
		return MoveAbort{Partition: i, Session: number("session", moveSession)}
	case "ack":
		session := moveSession
		if r := p.Replica(words[2]); words[3] != "revoked" && r != nil {
			session = r.Session
		}
		return Ack{
			Partition: i, Node: words[2], Step: AckStep(words[3]), Detail: opts["detail"],
			Incarnation: number("inc", s.node(words[2]).Incarnation), Session: number("session", session),
		}
	}
	s.t.Fatalf("unknown command: %s", words)
	return nil
}

func (s *script) node(id string) topology.Node {
	if n := s.topo.Node(id); n != nil {
		return *n
	}
	return topology.Node{ID: id, UUID: "u-" + id, Incarnation: 1}
}

// formatTopology renders the topology in the output format of the scripts.
func formatTopology(t *topology.Topology) string {
	var b strings.Builder
	b.WriteString("nodes:")
	for _, n := range t.Nodes {
		fmt.Fprintf(&b, " %s@%d", n.ID, n.Incarnation)
		if n.State == topology.NodeDown {
			fmt.Fprintf(&b, "(down: %s)", n.Reason)
		}
		if n.Rollbacks > 0 {
			fmt.Fprintf(&b, "(%d rollbacks)", n.Rollbacks)
		}
		b.WriteString(formatOverrides(n))
	}
	b.WriteString("\n")
	for _, p := range t.Partitions {
		fmt.Fprintf(&b, "%d: epoch %d, %s:", p.Index, p.Epoch, p.State(t.Config.ReplicationFactor))
		for _, r := range p.Replicas {
			b.WriteString(" " + r.Node)
			switch {
			case r.Node == p.Primary:
				b.WriteString("*")
			case r.State == topology.ReplicaOut:
				fmt.Fprintf(&b, "(%s %d: %s)", r.State, r.Session, r.Problem)
			case r.State != topology.ReplicaInSync:
				fmt.Fprintf(&b, "(%s %d)", r.State, r.Session)
			}
			if isPinned(r) {
				fmt.Fprintf(&b, "(pinned %s)", r.Pin)
			}
			if r.Position.Known {
				fmt.Fprintf(&b, "(at %d)", r.Position.Sequence)
			}
			if r.Partial && p.Primary == "" {
				b.WriteString("(partial)")
			}
		}
		if m := p.Move; m != nil {
			what := "move"
			if m.RoleOnly {
				what = "role"
			}
			fmt.Fprintf(&b, "; %s %s>%s, %s %d", what, m.From, m.To, m.Stage, m.Session)
		}
		for _, absentee := range p.Absentees {
			fmt.Fprintf(&b, "; %s missed the election at %d", absentee.Node, absentee.Resumed.Sequence)
		}
		if p.FormerPrimary != "" {
			b.WriteString("; failing over from " + p.FormerPrimary)
		}
		if p.Lost {
			b.WriteString("; lost")
		}
		if p.Losses > 0 {
			fmt.Fprintf(&b, "; %d losses", p.Losses)
		}
		b.WriteString("\n")
	}
	for _, disk := range t.AbsentDisks {
		fmt.Fprintf(&b, "former replicas of %s:", disk.UUID)
		for _, r := range disk.Replicas {
			fmt.Fprint(&b, " ", r.Partition)
		}
		b.WriteString("\n")
	}
	return b.String() + formatClusterState(t)
}
