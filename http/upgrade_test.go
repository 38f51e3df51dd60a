package http

import (
	"strings"
	"testing"
)

// newUpgradedNode returns a cluster of version 3 whose nodes all run a release that also supports version 4.
func newUpgradedNode() *fakeNode {
	f := newFakeNode()
	for _, number := range []int{1, 2} {
		registration := registerNode(number)
		registration.Node.Release = "0.2.0"
		registration.Node.MaxClusterVersion = 4
		f.commit(registration)
	}
	return f
}

func TestUpgrade_ReportsHighestClusterVersion(t *testing.T) {
	t.Parallel()
	h := newTestHandler(newUpgradedNode())
	for _, tc := range []struct{ path, want string }{
		{"/status", `"cluster_version":3,"highest_cluster_version":4`},
		{"/nodes", `"release":"0.2.0","min_cluster_version":3,"max_cluster_version":4`},
		{"/metrics", "clusterkit_cluster_version 3\n"},
		{"/metrics", "clusterkit_cluster_version_highest 4\n"},
	} {
		if body := get(h, tc.path).Body.String(); !strings.Contains(body, tc.want) {
			t.Errorf("%s: got %.600s, want %s", tc.path, body, tc.want)
		}
	}
}
