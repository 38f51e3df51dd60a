package membership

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
		want         ElectionAction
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
		"healthy leader": {{0, "a", members(nil), ElectionWait, 0, false}},
		"no leader yet": {
			{0, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
			{leaderlessDelay, "", members(nil), ElectionWait, stagger, false},
			{leaderlessDelay + stagger, "", members(nil), ElectionPreVote, retry + stagger, false},
		},
		"no leader yet, majority appears late": {
			{0, "", isolated, ElectionWait, 0, false},
			{time.Hour, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
			{time.Hour + leaderlessDelay + stagger, "", members(nil), ElectionPreVote, retry + stagger, false},
		},
		"no leader yet, an earlier voter appears": {
			{0, "", withDead("a", silence), ElectionWait, leaderlessDelay, false},
			{20 * ms, "", members(nil), ElectionWait, leaderlessDelay + stagger - 20*ms, false},
			{leaderlessDelay, "", members(nil), ElectionWait, stagger, false},
			{leaderlessDelay + stagger, "", members(nil), ElectionPreVote, retry + stagger, false},
		},
		"leader appears": {
			{0, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
			{ms, "c", members(nil), ElectionWait, 0, false}, {time.Hour, "c", members(nil), ElectionWait, 0, false},
		},
		"a crash": {{0, "a", withDead("a", crash), ElectionCampaign, 5 * stagger, false}},
		"a lost election": {
			{0, "a", withDead("a", crash), ElectionCampaign, 5 * stagger, false},
			{50 * ms, "", withDead("a", crash), ElectionWait, leaderlessDelay, false},
			{time.Second, "", withDead("a", crash), ElectionPreVote, retry, false},
		},
		"campaigns after its stagger delay": {
			{0, "e", withDead("e", crash), ElectionWait, stagger, false},
			{stagger, "e", withDead("e", crash), ElectionCampaign, 6 * stagger, false},
		},
		"gossip silent, leases still renewed": {{0, "a", withDead("a", silence), ElectionWait, 0, false}},
		"gossip silent, no lease renewals":    {{0, "a", withDead("a", silence), ElectionPreVote, silentRetry, true}},
		"unnoticed leader restart": {
			{0, "a", members(nil), ElectionWait, 0, false}, {ms, "e", members(nil), ElectionWait, stagger, true},
			{ms + stagger, "e", members(nil), ElectionPreVote, silentRetry, true},
			{2 * time.Second, "c", members(nil), ElectionWait, 0, false},
		},
		"a leader that hangs": {{0, "a", members(nil), ElectionPreVote, silentRetry, true},
			{silentRetry, "a", members(nil), ElectionWait, 0, false}},
		"leader hangs, after the stagger delay": {{0, "e", members(nil), ElectionWait, stagger, true},
			{stagger, "e", members(nil), ElectionPreVote, silentRetry, true}},
		"isolated, no lease renewals": {{0, "a", isolated, ElectionWait, 0, true}},
		"isolated":                    {{0, "a", isolated, ElectionWait, 0, false}},
		"deposed, another node wins": {
			{0, "b", members(nil), ElectionWait, 0, false},
			{50 * ms, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
			{100 * ms, "c", members(nil), ElectionWait, 0, false},
			{time.Second, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
		},
		"deposed, no successor": {
			{0, "b", members(nil), ElectionWait, 0, false},
			{50 * ms, "", members(nil), ElectionWait, leaderlessDelay + stagger, false},
			{350 * ms, "", members(nil), ElectionPreVote, retry + stagger, false},
		},
		"deposed in a minority": {
			{0, "b", isolated, ElectionWait, 0, false}, {50 * ms, "", isolated, ElectionWait, 0, false},
			{250 * ms, "", isolated, ElectionWait, 0, false},
		},
	} {
		e := Elector{Self: "b"}
		for i, obs := range observations {
			got, retryAfter := e.Next(ElectionObservation{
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
	o := ElectionObservation{Leader: "a", LeaderSilent: true, Lease: 20 * ms, Voters: []string{"a", "b", "c"}}
	for _, voter := range o.Voters {
		o.Members = append(o.Members, topology.Member{UUID: voter, State: topology.MemberAlive})
	}
	electors := map[string]*Elector{"b": {Self: "b"}, "c": {Self: "c"}}
	for _, step := range []struct {
		voter      string
		now        time.Duration
		want       ElectionAction
		retryAfter time.Duration
	}{
		{"b", 0, ElectionPreVote, 1250 * time.Microsecond},
		{"c", 0, ElectionWait, minStagger},
		{"c", minStagger, ElectionPreVote, 1250 * time.Microsecond},
		{"b", 160 * ms, ElectionPreVote, 10 * ms},
		{"b", time.Hour, ElectionPreVote, silentLeaderRetryInterval},
	} {
		o.Now = step.now
		if got, retryAfter := electors[step.voter].Next(o); got != step.want || retryAfter != step.retryAfter {
			t.Errorf("%+v: got action %v, retry in %v", step, got, retryAfter)
		}
	}
}
