package join

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
)

func TestIsFromEarlierCluster(t *testing.T) {
	t.Parallel()
	self, other := peer.NewMemberTag("kv", "node-1"), peer.NewMemberTag("kv", "node-2")
	bootstrappedAt := func(at uint64) *topology.Topology {
		return &topology.Topology{Offsets: topology.Offsets{Revision: at}}
	}
	for _, tc := range []struct {
		name             string
		recalled         peer.MemberTag
		isFirstRun, want bool
	}{
		{"no date, first run", self, true, true},
		{"no date, after a restart", self, false, false},
		{"earlier cluster", datedTag(self, bootstrappedAt(99)), false, true},
		{"later cluster", datedTag(self, bootstrappedAt(101)), false, false},
		{"another node", other, true, false},
		{"another node of an earlier cluster", datedTag(other, bootstrappedAt(99)), false, false},
		{"a call that is no recall", peer.MemberTag{}, true, false},
	} {
		if got := isFromEarlierCluster(tc.recalled, self, bootstrappedAt(100), tc.isFirstRun); got != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, got, tc.want)
		}
	}
}
