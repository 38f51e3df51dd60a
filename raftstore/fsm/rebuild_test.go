package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// newRebuildScript returns a cluster with in-sync replicas on a, b and c, after lines that semicolons separate.
func newRebuildScript(t *testing.T, lines string) *script {
	s := &script{t: t, topo: &topology.Topology{}}
	const setup = "bootstrap;register a b c;place 0 a b c;ack 0 b copied;ack 0 c copied;"
	for line := range strings.SplitSeq(setup+lines, ";") {
		s.run(line)
	}
	return s
}

// requestRebuild applies the request of the second process of c.
func (s *script) requestRebuild(responders map[string]uint64) Outcome {
	s.index++
	request := RebuildTables{Node: "c", UUID: "u-c", Incarnation: 2, Responders: responders}
	next, outcomes := Apply(s.topo, s.index, Entry{Commands: []Command{request}})
	s.topo = next
	return outcomes[0]
}

func TestRebuildTables_NeedsAnOpenIntactReplica(t *testing.T) {
	type responders = map[string]uint64
	for name, test := range map[string]struct {
		lines      string
		responders responders
		want       OutcomeKind
	}{
		"a follower responds":         {"fail c", responders{"b": 1}, OutcomeChanged},
		"still active":                {"register c", responders{"a": 1, "b": 1}, OutcomeConflict},
		"active nodes do not respond": {"fail c", nil, OutcomeConflict},
		"responders not registered":   {"fail c", responders{"a": 2, "b": 2}, OutcomeConflict},
		"only a learner responds":     {"fail c;register b inc=2", responders{"b": 2}, OutcomeConflict},
		"the election would wait forever": {
			"fail-together a b c;register a inc=2 positions", responders{"a": 2}, OutcomeChanged,
		},
		"the election could choose a node that does not respond": {
			"fail-together a b c;register a b inc=2 positions", responders{"a": 2}, OutcomeConflict,
		},
		"it has reported newer writes": {
			"fail-together a b c;register a inc=2 positions;register c positions;position a 5;" +
				"position c 9 committed=9;fail c",
			responders{"a": 2}, OutcomeConflict,
		},
		"after the election":   {"fail-together a b c;register a inc=2", responders{"a": 2}, OutcomeChanged},
		"last in-sync replica": {"fail a;fail b;fail c;register a inc=2", responders{"a": 2}, OutcomeInvalid},
		"late duplicate":       {"register c inc=2;fail c", responders{"a": 1}, OutcomeInvalid},
		"removed":              {"fail c;remove c force", responders{"a": 1}, OutcomeChanged},
		"removed, no source":   {"fail c;remove c force", nil, OutcomeConflict},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRebuildScript(t, test.lines)
			if got := s.requestRebuild(test.responders); got.Kind != test.want {
				t.Errorf("got %+v, want %q", got, test.want)
			}
		})
	}
}

func TestRebuildTables_RefusesADamagedSource(t *testing.T) {
	s := newRebuildScript(t, "fail b;fail c")
	s.topo.Partitions[0].Replica("a").Integrity = topology.IntegrityDamaged
	if got := s.requestRebuild(map[string]uint64{"a": 1}); got.Kind != OutcomeConflict {
		t.Errorf("got %+v, want a conflict", got)
	}
}

func TestRebuildTables_ExcludesTheReplicaFromUncleanElections(t *testing.T) {
	newOfflineScript := func() *script {
		s := newRebuildScript(t, "fail c")
		for _, want := range []OutcomeKind{OutcomeChanged, OutcomeUnchanged} {
			if got := s.requestRebuild(map[string]uint64{"a": 1}); got.Kind != want {
				t.Fatalf("got %+v, want %q", got, want)
			}
		}
		for _, line := range []string{"register c inc=2", "fail-together a b", "register c inc=3"} {
			s.run(line)
		}
		return s
	}
	s := newOfflineScript()
	s.run("remove a force")
	s.run("remove b force")
	if primary := s.topo.Partitions[0].Primary; primary != "" {
		t.Fatalf("%s is the primary", primary)
	}

	s = newOfflineScript()
	for _, line := range []string{"register a inc=2", "ack 0 c copied", "fail a"} {
		s.run(line)
	}
	if primary := s.topo.Partitions[0].Primary; primary != "c" {
		t.Errorf("got the primary %q after the copy, want c", primary)
	}
}

// randomRebuild returns a request that usually comes from the next process of a node that is down.
func (h *history) randomRebuild(id string) Command {
	c := RebuildTables{Node: id, UUID: id + "-0", Incarnation: 2, Responders: map[string]uint64{}}
	for _, n := range h.topo.Nodes {
		c.Responders[n.ID] = n.Incarnation + uint64(h.pick(4)/3)
		if n.State == topology.NodeDown && h.pick(4) != 0 {
			c.Node, c.UUID, c.Incarnation = n.ID, n.UUID, n.Incarnation+1
		}
	}
	return c
}

// checkRebuilds verifies that a rebuild starts only with a source, and that no election promotes an emptied replica.
func checkRebuilds(before *topology.Topology, prev, next *topology.Partition, c Command) error {
	request, _ := c.(RebuildTables)
	isSource := func(r topology.Replica) bool {
		return r.Node != request.Node && r.Intact() && request.Responders[r.Node] == before.Node(r.Node).Incarnation
	}
	for _, old := range prev.Replicas {
		r := next.Replica(old.Node)
		started := r != nil && r.Rebuilding() && !old.Rebuilding()
		if started && !slices.ContainsFunc(prev.Replicas, isSource) {
			return fmt.Errorf("%s: %s discards what may be the last copy", prev.ID, old.Node)
		}
		if old.Rebuilding() && next.Primary == old.Node {
			return fmt.Errorf("%s: the emptied replica on %s has won an election", prev.ID, old.Node)
		}
	}
	return nil
}

// Node c has copied the partition again, but its primary fails before it can record that.
func TestRebuildTables_CopiedReplicaWinsIfItIsTheNewest(t *testing.T) {
	for position, want := range map[string]string{"60": "c", "0": "b"} {
		const program = " positions tables"
		s := &script{t: t, topo: &topology.Topology{}}
		for _, line := range []string{
			"bootstrap", "register a b c" + program, "place 0 a b c", "ack 0 b copied", "ack 0 c copied",
			"fail b", "fail c",
		} {
			s.run(line)
		}
		s.requestRebuild(map[string]uint64{"a": 1})
		for _, line := range []string{
			"register c inc=2" + program, "fail a", "register b inc=2" + program,
			"position b 10", "position c " + position, "remove a force",
		} {
			s.run(line)
		}
		if got := s.topo.Partitions[0].Primary; got != want {
			t.Errorf("with c at %s, want %s as the primary:\n%s", position, want, formatTopology(s.topo))
		}
	}
}
