package http

import (
	"strings"
	"testing"
)

// newUpgradedNode returns a cluster of version 13 whose nodes all run a release that also supports version 14.
func newUpgradedNode() *fakeNode {
	f := newFakeNode()
	for _, number := range []int{1, 2} {
		registration := registerNode(number)
		registration.Node.Release = "0.2.0"
		registration.Node.MaxClusterVersion = 14
		f.commit(registration)
	}
	return f
}

func TestUpgrade_ReportsHighestClusterVersion(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newUpgradedNode())
	for _, tc := range []struct{ path, want string }{
		{"/status", `"cluster_version":13,"highest_cluster_version":14`},
		{"/nodes", `"release":"0.2.0","min_cluster_version":13,"max_cluster_version":14`},
		{"/metrics", "clusterkit_cluster_version 13\n"},
		{"/metrics", "clusterkit_cluster_version_highest 14\n"},
	} {
		if body := get(h, tc.path).Body.String(); !strings.Contains(body, tc.want) {
			t.Errorf("%s: got %.600s, want %s", tc.path, body, tc.want)
		}
	}
}
