package node

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestElector: when a node campaigns, and when it must leave the cluster alone.
func TestElector(t *testing.T) {
	t.Parallel()
	voters := []string{"a", "b", "c", "d", "e"}
	members := func(dead map[string]topology.Evidence) []topology.Member {
		var out []topology.Member
		for _, v := range voters {
			m := topology.Member{UUID: v, State: topology.MemberAlive}
			if e := dead[v]; e != topology.EvidenceNone {
				m.State, m.Evidence = topology.MemberDead, e
			}
			out = append(out, m)
		}
		return out
	}
	crash, silence := topology.EvidenceCrash, topology.EvidenceSilence
	only := func(id string, e topology.Evidence) []topology.Member {
		return members(map[string]topology.Evidence{id: e})
	}
	deaf := members(map[string]topology.Evidence{"a": silence, "c": silence, "d": silence, "e": silence})
	type look struct {
		after   time.Duration // since the first look
		leader  string
		members []topology.Member
		want    electAct
		again   time.Duration
		quiet   bool
	}
	ms := time.Millisecond
	for name, looks := range map[string][]look{
		"a sound leader": {{0, "a", members(nil), electWait, 0, false}},
		"nobody yet": {
			{0, "", members(nil), electWait, vacancy + electStagger, false},
			{vacancy, "", members(nil), electWait, electStagger, false},
			{vacancy + electStagger, "", members(nil), electPreVote, vacantAgain + electStagger, false},
		},
		"nobody yet, and a majority comes late": {
			{0, "", deaf, electWait, 0, false},
			{time.Hour, "", members(nil), electWait, vacancy + electStagger, false},
			{time.Hour + vacancy + electStagger, "", members(nil), electPreVote, vacantAgain + electStagger, false},
		},
		"a leader makes itself known": {
			{0, "", members(nil), electWait, vacancy + electStagger, false},
			{ms, "c", members(nil), electWait, 0, false}, {time.Hour, "c", members(nil), electWait, 0, false},
		},
		"a crash": {{0, "a", only("a", crash), electCampaign, 5 * electStagger, false}},
		"a lost election": {
			{0, "a", only("a", crash), electCampaign, 5 * electStagger, false},
			{50 * ms, "", only("a", crash), electWait, vacancy, false},
			{time.Second, "", only("a", crash), electPreVote, vacantAgain, false},
		},
		"its turn comes": {
			{0, "e", only("e", crash), electWait, electStagger, false},
			{electStagger, "e", only("e", crash), electCampaign, 6 * electStagger, false},
		},
		"silence on gossip alone":             {{0, "a", only("a", silence), electWait, 0, false}},
		"silence on gossip and of its leases": {{0, "a", only("a", silence), electPreVote, preVoteAgain, true}},
		"a restart that nobody saw": {
			{0, "a", members(nil), electWait, 0, false}, {ms, "e", members(nil), electWait, electStagger, true},
			{ms + electStagger, "e", members(nil), electPreVote, preVoteAgain, true},
			{2 * time.Second, "c", members(nil), electWait, 0, false},
		},
		"a leader that hangs": {{0, "a", members(nil), electPreVote, preVoteAgain, true},
			{preVoteAgain, "a", members(nil), electWait, 0, false}},
		"a leader that hangs, and its turn": {{0, "e", members(nil), electWait, electStagger, true},
			{electStagger, "e", members(nil), electPreVote, preVoteAgain, true}},
		"a node that hears nobody, and no leader": {{0, "a", deaf, electWait, 0, true}},
		"a node that hears nobody":                {{0, "a", deaf, electWait, 0, false}},
		"deposed, and another one wins": {
			{0, "b", members(nil), electWait, 0, false},
			{50 * ms, "", members(nil), electWait, vacancy + electStagger, false},
			{100 * ms, "c", members(nil), electWait, 0, false},
			{time.Second, "", members(nil), electWait, vacancy + electStagger, false},
		},
		"deposed by nobody": {
			{0, "b", members(nil), electWait, 0, false}, {50 * ms, "", members(nil), electWait, vacancy +
				electStagger, false}, {350 * ms, "", members(nil), electPreVote, vacantAgain + electStagger, false},
		},
		"deposed where no majority is": {
			{0, "b", deaf, electWait, 0, false}, {50 * ms, "", deaf, electWait, 0, false},
			{250 * ms, "", deaf, electWait, 0, false},
		},
	} {
		e := elector{self: "b"}
		start := time.Now()
		for i, l := range looks {
			got, again := e.next(start.Add(l.after), l.leader, l.quiet, voters, l.members)
			if got != l.want || again.Round(ms) != l.again {
				t.Errorf("%s, look %d: campaigns %v, again in %v; want %v, %v", name, i, got, again, l.want, l.again)
			}
		}
	}
}
