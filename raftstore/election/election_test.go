package election

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// TestElector_Next checks that a node campaigns or sends a pre-vote only when the leader is gone, and
// only after its stagger delay.
func TestElector_Next(t *testing.T) {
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
	withDead := func(id string, e topology.Evidence) []topology.Member {
		return members(map[string]topology.Evidence{id: e})
	}
	isolated := members(map[string]topology.Evidence{"a": silence, "c": silence, "d": silence, "e": silence})
	type observation struct {
		after        time.Duration // since the first observation
		leader       string
		members      []topology.Member
		want         Action
		retryAfter   time.Duration
		leaderSilent bool
	}
	const (
		ms          = time.Millisecond
		stagger     = campaignStagger
		retry       = leaderlessRetryInterval
		silentRetry = silentLeaderRetryInterval
	)
	for name, observations := range map[string][]observation{
		"healthy leader": {{0, "a", members(nil), Wait, 0, false}},
		"no leader yet": {
			{0, "", members(nil), Wait, leaderlessDelay + stagger, false},
			{leaderlessDelay, "", members(nil), Wait, stagger, false},
			{leaderlessDelay + stagger, "", members(nil), PreVote, retry + stagger, false},
		},
		"no leader yet, majority appears late": {
			{0, "", isolated, Wait, 0, false},
			{time.Hour, "", members(nil), Wait, leaderlessDelay + stagger, false},
			{time.Hour + leaderlessDelay + stagger, "", members(nil), PreVote, retry + stagger, false},
		},
		"no leader yet, an earlier voter appears": {
			{0, "", withDead("a", silence), Wait, leaderlessDelay, false},
			{20 * ms, "", members(nil), Wait, leaderlessDelay + stagger - 20*ms, false},
			{leaderlessDelay, "", members(nil), Wait, stagger, false},
			{leaderlessDelay + stagger, "", members(nil), PreVote, retry + stagger, false},
		},
		"leader appears": {
			{0, "", members(nil), Wait, leaderlessDelay + stagger, false},
			{ms, "c", members(nil), Wait, 0, false}, {time.Hour, "c", members(nil), Wait, 0, false},
		},
		"a crash": {{0, "a", withDead("a", crash), Campaign, 5 * stagger, false}},
		"a lost election": {
			{0, "a", withDead("a", crash), Campaign, 5 * stagger, false},
			{50 * ms, "", withDead("a", crash), Wait, leaderlessDelay, false},
			{time.Second, "", withDead("a", crash), PreVote, retry, false},
		},
		"campaigns after its stagger delay": {
			{0, "e", withDead("e", crash), Wait, stagger, false},
			{stagger, "e", withDead("e", crash), Campaign, 6 * stagger, false},
		},
		"gossip silent, leases still renewed": {{0, "a", withDead("a", silence), Wait, 0, false}},
		"gossip silent, no lease renewals":    {{0, "a", withDead("a", silence), PreVote, silentRetry, true}},
		"unnoticed leader restart": {
			{0, "a", members(nil), Wait, 0, false}, {ms, "e", members(nil), Wait, stagger, true},
			{ms + stagger, "e", members(nil), PreVote, silentRetry, true},
			{2 * time.Second, "c", members(nil), Wait, 0, false},
		},
		"a leader that hangs": {{0, "a", members(nil), PreVote, silentRetry, true},
			{silentRetry, "a", members(nil), Wait, 0, false}},
		"leader hangs, after the stagger delay": {{0, "e", members(nil), Wait, stagger, true},
			{stagger, "e", members(nil), PreVote, silentRetry, true}},
		"isolated, no lease renewals": {{0, "a", isolated, Wait, 0, true}},
		"isolated":                    {{0, "a", isolated, Wait, 0, false}},
		"deposed, another node wins": {
			{0, "b", members(nil), Wait, 0, false},
			{50 * ms, "", members(nil), Wait, leaderlessDelay + stagger, false},
			{100 * ms, "c", members(nil), Wait, 0, false},
			{time.Second, "", members(nil), Wait, leaderlessDelay + stagger, false},
		},
		"deposed, no successor": {
			{0, "b", members(nil), Wait, 0, false},
			{50 * ms, "", members(nil), Wait, leaderlessDelay + stagger, false},
			{350 * ms, "", members(nil), PreVote, retry + stagger, false},
		},
		"deposed in a minority": {
			{0, "b", isolated, Wait, 0, false}, {50 * ms, "", isolated, Wait, 0, false},
			{250 * ms, "", isolated, Wait, 0, false},
		},
	} {
		e := Elector{Self: "b"}
		for i, obs := range observations {
			got, retryAfter := e.Next(Observation{
				Now: obs.after, Leader: obs.leader, LeaderSilent: obs.leaderSilent,
				Voters: voters, Members: obs.members,
			})
			if got != obs.want || retryAfter.Round(ms) != obs.retryAfter {
				t.Errorf("%s, observation %d: got action %v, retry in %v; want %v, %v",
					name, i, got, retryAfter, obs.want, obs.retryAfter)
			}
		}
	}
}

// With a short lease, the voters replace a silent leader sooner. Their retries slow down if the silence lasts.
func TestElector_FollowsTheLease(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	o := Observation{Leader: "a", LeaderSilent: true, Lease: 20 * ms, Voters: []string{"a", "b", "c"}}
	for _, voter := range o.Voters {
		o.Members = append(o.Members, topology.Member{UUID: voter, State: topology.MemberAlive})
	}
	electors := map[string]*Elector{"b": {Self: "b"}, "c": {Self: "c"}}
	for _, step := range []struct {
		voter      string
		now        time.Duration
		want       Action
		retryAfter time.Duration
	}{
		{"b", 0, PreVote, 1250 * time.Microsecond},
		{"c", 0, Wait, minStagger},
		{"c", minStagger, PreVote, 1250 * time.Microsecond},
		{"b", 160 * ms, PreVote, 10 * ms},
		{"b", time.Hour, PreVote, silentLeaderRetryInterval},
	} {
		o.Now = step.now
		if got, retryAfter := electors[step.voter].Next(o); got != step.want || retryAfter != step.retryAfter {
			t.Errorf("%+v: got action %v, retry in %v", step, got, retryAfter)
		}
	}
}
