package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func member(uuid string, incarnation uint64, state topology.MemberState) topology.Member {
	return topology.Member{NodeID: "node-" + uuid, UUID: uuid, Incarnation: incarnation, State: state}
}

// tableOf returns the table of node a, in which the other nodes are alive at incarnation 1.
func tableOf(others ...string) *table {
	t := newTable(member("a", 1, topology.MemberAlive))
	for _, uuid := range others {
		t.observe(member(uuid, 1, topology.MemberAlive))
	}
	return t
}

// describe formats a row as "incarnation state evidence". It appends the last exited incarnation if that
// is a different one.
func (t *table) describe(uuid string) string {
	for _, m := range t.members() {
		if m.UUID == uuid {
			text := fmt.Sprintf("%d %s %s", m.Incarnation, m.State, cmp.Or(m.Evidence, "none"))
			if m.LastExited != 0 && m.LastExited != m.Incarnation {
				text += fmt.Sprintf(", %d is gone", m.LastExited)
			}
			return text
		}
	}
	return "unknown"
}

func TestTable_Transitions(t *testing.T) {
	t.Parallel()
	report := func(uuid, witness string) topology.CrashReport {
		return topology.CrashReport{UUID: uuid, Incarnation: 1, Witness: witness, Link: 1}
	}
	secondLink := topology.CrashReport{UUID: "b", Incarnation: 1, Witness: "a", Link: 2}
	for _, tc := range []struct {
		name  string
		apply func(*table)
		want  string // row of b
	}{
		{"one link is not enough", func(t *table) { t.recordCrash(report("b", "a"), 0) }, "1 alive none"},
		{"two local links confirm a crash", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(secondLink, 0)
		}, "1 dead crash"},
		{"two links of one remote witness are not enough", func(t *table) {
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 1, Witness: "c", Link: 1}, 0)
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 1, Witness: "c", Link: 2}, 0)
		}, "1 alive none"},
		{"two witnesses confirm a crash", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
		}, "1 dead crash"},
		{"a duplicate report counts once", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "a"), 1)
		}, "1 alive none"},
		{"an unknown witness is ignored", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "x"), 0)
		}, "1 alive none"},
		{"a report about the witness itself is ignored", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "b"), 0)
		}, "1 alive none"},
		{"verification overrides gossip", func(t *table) {
			t.observe(member("b", 9, topology.MemberAlive))
			t.observe(member("b", 1, topology.MemberDead))
			t.observe(member("b", 9, topology.MemberDead))
			t.recordVerified(member("b", 1, topology.MemberAlive))
		}, "1 alive none"},
		{"verification refutes a crash", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(secondLink, 0)
			t.recordVerified(member("b", 1, topology.MemberAlive))
		}, "1 alive none"},
		{"verification does not undo a leave", func(t *table) {
			t.recordLeave("b", 1)
			t.recordVerified(member("b", 1, topology.MemberAlive))
		}, "1 left none"},
		{"expired reports do not count", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), reportTTL+time.Millisecond)
		}, "1 alive none"},
		{"one link is not enough even with only two live nodes", func(t *table) {
			t.observe(member("c", 1, topology.MemberDead))
			t.observe(member("d", 1, topology.MemberDead))
			t.recordCrash(report("b", "a"), 0)
		}, "1 alive none"},
		{"reports apply only to their incarnation", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
		}, "2 alive none, 1 is gone"},
		{"silence", func(t *table) { t.observe(member("b", 1, topology.MemberDead)) }, "1 dead silence"},
		{"silence does not replace a crash", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
			t.observe(member("b", 1, topology.MemberDead))
		}, "1 dead crash"},
		{"a handshake refutes a crash", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
			t.recordHandshake("b", 1)
		}, "1 alive none"},
		{"a handshake discards earlier reports", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordHandshake("b", 1)
			t.recordCrash(report("b", "c"), 0)
		}, "1 alive none"},
		{"a handshake of another incarnation refutes nothing", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
			t.recordHandshake("b", 2)
		}, "1 dead crash"},
		{"leave", func(t *table) { t.recordLeave("b", 1) }, "1 left none"},
		{"silence after a leave", func(t *table) {
			t.recordLeave("b", 1)
			t.observe(member("b", 1, topology.MemberDead))
		}, "1 left none"},
		{"crash reports after a leave", func(t *table) {
			t.recordLeave("b", 1)
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
		}, "1 left none"},
		{"a restart", func(t *table) {
			t.observe(member("b", 1, topology.MemberDead))
			t.observe(member("b", 2, topology.MemberAlive))
		}, "2 alive none"},
		{"reports before and after a restart add up", func(t *table) {
			t.recordCrash(report("b", "a"), 0)
			t.observe(member("b", 2, topology.MemberAlive))
			t.recordCrash(report("b", "c"), 0)
		}, "2 alive none, 1 is gone"},
		{"an earlier incarnation leaves", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.recordLeave("b", 1)
		}, "2 alive none, 1 is gone"},
		{"an earlier incarnation refutes its crash", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.recordCrash(report("b", "a"), 0)
			t.recordCrash(report("b", "c"), 0)
			t.recordHandshake("b", 1)
		}, "2 alive none"},
		{"a new incarnation waits while the old one is alive", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
		}, "1 alive none"},
		{"a new incarnation replaces a dead one", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.observe(member("b", 1, topology.MemberDead))
		}, "2 alive none"},
		{"an earlier incarnation that gossip still lists does not hide a crash", func(t *table) {
			t.recordVerified(member("b", 2, topology.MemberAlive))
			t.observe(member("b", 1, topology.MemberAlive))
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 2, Witness: "a"}, 0)
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 2, Witness: "c"}, 0)
			t.observe(member("b", 1, topology.MemberAlive))
		}, "2 dead crash"},
		{"an earlier incarnation from a restored DataDir replaces a crashed one when it is committed", func(t *table) {
			t.recordVerified(member("b", 2, topology.MemberAlive))
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 2, Witness: "a"}, 0)
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 2, Witness: "c"}, 0)
			t.observe(member("b", 1, topology.MemberAlive))
			t.setActive(map[string]uint64{"b": 1})
		}, "1 alive none, 2 is gone"},
		{"an earlier incarnation does not displace the waiting one", func(t *table) {
			t.observe(member("b", 3, topology.MemberAlive))
			t.observe(member("b", 2, topology.MemberAlive))
			t.setActive(map[string]uint64{"b": 3})
		}, "3 alive none"},
		{"a committed incarnation displaces a later waiting one", func(t *table) {
			t.setActive(map[string]uint64{"b": 2})
			t.observe(member("b", 3, topology.MemberAlive))
			t.observe(member("b", 2, topology.MemberAlive))
		}, "2 alive none"},
		{"a crashed incarnation does not wait after a committed one has replaced it", func(t *table) {
			t.recordVerified(member("b", 5, topology.MemberAlive))
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 5, Witness: "a"}, 0)
			t.recordCrash(topology.CrashReport{UUID: "b", Incarnation: 5, Witness: "c"}, 0)
			t.setActive(map[string]uint64{"b": 2})
			t.observe(member("b", 2, topology.MemberAlive))
			t.observe(member("b", 3, topology.MemberAlive))
			t.observe(member("b", 2, topology.MemberDead))
		}, "3 alive none, 5 is gone"},
		{"a dead waiting incarnation is not promoted", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.observe(member("b", 2, topology.MemberDead))
			t.observe(member("b", 1, topology.MemberDead))
		}, "1 dead silence"},
		{"a committed incarnation is preferred", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.setActive(map[string]uint64{"b": 2})
		}, "2 alive none"},
		{"an incarnation is committed before gossip sees it", func(t *table) {
			t.setActive(map[string]uint64{"b": 2})
			t.observe(member("b", 2, topology.MemberAlive))
		}, "2 alive none"},
		{"the death of an old incarnation does not affect the new one", func(t *table) {
			t.observe(member("b", 2, topology.MemberAlive))
			t.observe(member("b", 1, topology.MemberDead))
		}, "2 alive none"},
		{"pruned when dead and not wanted", func(t *table) {
			t.observe(member("b", 1, topology.MemberDead))
			t.prune(func(string) bool { return false })
		}, "unknown"},
		{"not pruned while alive", func(t *table) { t.prune(func(string) bool { return false }) }, "1 alive none"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			members := tableOf("b", "c", "d")
			tc.apply(members)
			if got := members.describe("b"); got != tc.want {
				t.Errorf("b is %q, want %q", got, tc.want)
			}
		})
	}
}

// After any sequence of events, this node is alive, a live incarnation is replaced only by an event
// about itself, and every crash has a report about that incarnation.
func TestTable_Invariants(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		members := tableOf()
		uuids := []string{"a", "b", "c", "d", "e"}
		before := make(map[string]topology.Member)
		witnesses := make(map[string]map[string]bool) // witnesses by member name
		now := time.Duration(0)
		for range rapid.IntRange(1, 200).Draw(t, "events") {
			uuid := rapid.SampledFrom(uuids).Draw(t, "uuid")
			incarnation := rapid.Uint64Range(1, 3).Draw(t, "incarnation")
			now += time.Duration(rapid.IntRange(0, 3000).Draw(t, "ms")) * time.Millisecond
			switch rapid.IntRange(0, 3).Draw(t, "event") {
			case 0:
				states := []topology.MemberState{topology.MemberAlive, topology.MemberDead}
				state := rapid.SampledFrom(states).Draw(t, "state")
				members.observe(member(uuid, incarnation, state))
			case 1:
				witness := rapid.SampledFrom(uuids).Draw(t, "witness")
				key := memberName(uuid, incarnation)
				if witnesses[key] == nil {
					witnesses[key] = make(map[string]bool)
				}
				witnesses[key][witness] = true
				members.recordCrash(topology.CrashReport{UUID: uuid, Incarnation: incarnation, Witness: witness}, now)
			case 2:
				members.recordHandshake(uuid, incarnation)
			case 3:
				members.recordLeave(uuid, incarnation)
			}
			rows := members.members()
			if !slices.IsSortedFunc(rows, func(a, b topology.Member) int { return cmpString(a.UUID, b.UUID) }) {
				t.Fatalf("members are not sorted by UUID: %v", rows)
			}
			for _, m := range rows {
				if m.UUID == "a" && (m.State != topology.MemberAlive || m.Incarnation != 1) {
					t.Fatalf("the local node is %+v, want alive at incarnation 1", m)
				}
				was := before[m.UUID]
				if was.State == topology.MemberAlive && m.Incarnation != was.Incarnation &&
					incarnation != was.Incarnation {
					t.Fatalf("live member %+v was replaced by %+v", was, m)
				}
				before[m.UUID] = m
				if m.Evidence == topology.EvidenceCrash && len(witnesses[memberName(m.UUID, m.Incarnation)]) == 0 {
					t.Fatalf("%+v: a crash without a witness", m)
				}
				if (m.State == topology.MemberDead) != (m.Evidence != topology.EvidenceNone) {
					t.Fatalf("%+v: evidence and state disagree", m)
				}
			}
		}
	})
}

func cmpString(a, b string) int {
	switch {
	case a < b:
		return -1
	case a > b:
		return 1
	}
	return 0
}

func TestLinkTargets(t *testing.T) {
	t.Parallel()
	var peers []Peer
	for _, uuid := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		peers = append(peers, Peer{UUID: uuid, Active: uuid != "e"})
	}
	got := linkTargets("c", peers, "h", []string{"a", "c", "e"})
	// Expect the leader, the other active voter, and the three active successors of c.
	for _, want := range []string{"h", "a", "d", "f", "g"} {
		if _, ok := got[want]; !ok {
			t.Errorf("no link to %s: %v", want, got)
		}
	}
	if len(got) != 5 {
		t.Errorf("linkTargets = %v, want 5 peers", got)
	}
	if got := linkTargets("a", []Peer{{UUID: "a", Active: true}}, "a", nil); len(got) != 0 {
		t.Errorf("linkTargets for a single node = %v, want none", got)
	}
}

// Verification does not add a node that gossip has never seen, unless the table is full.
func TestTable_VerifiedUnknownNode(t *testing.T) {
	t.Parallel()
	table := tableOf()
	if table.recordVerified(member("b", 1, topology.MemberAlive)) {
		t.Error("added a node that gossip has never seen")
	}
	for i := range maxRows {
		table.observe(member(fmt.Sprint("x", i), 1, topology.MemberAlive))
	}
	if !table.recordVerified(member("b", 1, topology.MemberAlive)) || table.describe("b") != "1 alive none" {
		t.Errorf("row in a full table = %s, want alive", table.describe("b"))
	}
}

func TestTable_KeepsTheBuildOfAVerifiedProcess(t *testing.T) {
	t.Parallel()
	for incarnation, want := range map[uint64]string{1: "current", 2: "next", 3: ""} {
		table := tableOf()
		for i, build := range []string{"current", "next"} {
			m := member("b", uint64(i+1), topology.MemberAlive)
			m.Build, m.HasLoopbackServer = build, true
			table.observe(m)
		}
		table.recordVerified(member("b", incarnation, topology.MemberAlive))
		if got := table.rows["b"].member.Build; got != want {
			t.Errorf("incarnation %d has the build %q, want %q", incarnation, got, want)
		}
		if got := table.rows["b"].member.HasLoopbackServer; got != (want != "") {
			t.Errorf("incarnation %d has HasLoopbackServer %t", incarnation, got)
		}
	}
}
