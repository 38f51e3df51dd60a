package join

import (
	"fmt"
	"testing"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
)

func TestSurvey_FollowsOneValidReferralPerListedPeer(t *testing.T) {
	t.Parallel()
	for referral, want := range map[string]int{
		"127.0.0.2:1": 1, "": 0, "name:1": 0, "127.0.0.2:1/path": 0, "[::1%zone]:1": 0, "224.0.0.1:1": 0,
	} {
		body := fmt.Sprintf(`{"node_id":"b","ballot":{"cluster_name":"ours","referral":%q}}`, referral)
		j := newTestJoiner(t, config.Options{
			NodeID: "a", JoinAddr: "127.0.0.1:1", BootstrapExpect: 3, Network: cannedNetwork{response: okHeader + body},
		})
		j.config.Cluster.ClusterName = "ours"
		j.surveyPeers(t.Context())
		found := j.surveyPeers(t.Context())
		if len(found.freshNodes) != 1+want || len(j.discovery.referrals) != want {
			t.Errorf("%q: found %v with referrals %q, want %d referrals", referral, found, j.discovery.referrals, want)
		}
	}
}

func TestMustYield(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, clusterID          string
		members                  int
		wantWinner, wantFollower bool
	}{
		{"the same cluster", "m", 2, false, false},
		{"a cluster with members", "z", 1, true, true},
		{"a waiting cluster with a lower ID", "a", 0, true, false},
		{"a waiting cluster with a higher ID", "z", 0, false, false},
	} {
		info := ckhttp.JoinInfo{ClusterID: tc.clusterID, GossipAddrs: make([]string, 1+tc.members)}
		winner, follower := mustYield("m", true, info), mustYield("m", false, info)
		if winner != tc.wantWinner || follower != tc.wantFollower {
			t.Errorf("%s: the winner yields: %v, a follower yields: %v", tc.name, winner, follower)
		}
	}
}
