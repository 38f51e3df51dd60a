package main

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

func TestStatus_ShowsProgressOfUpgrade(t *testing.T) {
	t.Parallel()
	const oldRelease = `"release":"0.1.0","min_cluster_version":1,"max_cluster_version":1`
	const newRelease = `"release":"0.2.0","min_cluster_version":1,"max_cluster_version":2`
	for _, tc := range []struct {
		secondNode string
		highest    int
		want       string
	}{
		{oldRelease, 1, "formats     cluster version 1\n" +
			"release     0.2.0 (supports 1 to 2) on a, c\nrelease     0.1.0 (supports 1) on b\n"},
		{newRelease, 2, "formats     cluster version 1; ready for \"clusterkit upgrade 2\"\n" +
			"release     0.2.0 (supports 1 to 2) on every node\n"},
	} {
		nodes := fmt.Sprintf(`"nodes":[{"id":"a",%s},{"id":"b",%s},{"id":"c",%[1]s}]`, newRelease, tc.secondNode)
		versions := fmt.Sprintf(`"cluster_version":1,"highest_cluster_version":%d`, tc.highest)
		_, out, stderr := runCLI(t.Context(), "status", "--addr", startFakeNode(t, map[string]http.HandlerFunc{
			"/status": respondWithStatus(nodes + "," + versions),
		}))
		wantContains(t, "status", out+stderr, tc.want)
	}
}

func TestStatus_ShowsProgressOfRollout(t *testing.T) {
	t.Parallel()
	for builds, want := range map[[3]string]string{
		{"v1", "v1", "v1"}:      "build       v1 on every node\n",
		{"v2", "v1", "v2"}:      "build       v2 on a, c\nbuild       v1 on b\n",
		{`%s\u001b[2J`, "", ""}: "build       %s\\x1b[2J on a\nbuild       unknown on b, c\n",
	} {
		nodes := fmt.Sprintf(`"nodes":[{"id":"a","build":"%s"},{"id":"b","build":"%s"},{"id":"c","build":"%s"}]`,
			builds[0], builds[1], builds[2])
		_, out, stderr := runCLI(t.Context(), "status", "--addr", startFakeNode(t, map[string]http.HandlerFunc{
			"/status": respondWithStatus(nodes),
		}))
		wantContains(t, "status", out+stderr, want)
	}
}

func TestUpgrade_AcceptsOnlySupportedVersion(t *testing.T) {
	t.Parallel()
	addr := startNode(t, clusterkit.Options{NodeID: "node-1"}).Snapshot().Node("node-1").IP
	supported := version.Cluster()
	blocker := fmt.Sprintf("release %s, supports %v)", version.Release, supported)
	for _, tc := range []struct {
		version  int
		wantCode int
		want     string
	}{
		{supported.Max, exitOK, "Done"},
		{supported.Max + 1, exitFailed, blocker},
		{supported.Max - 1, exitFailed, "cannot go down"},
	} {
		code, out, stderr := runCLI(t.Context(), "upgrade", fmt.Sprint(tc.version), "--addr", addr)
		if code != tc.wantCode {
			t.Errorf("upgrade %d: got exit %d, want %d", tc.version, code, tc.wantCode)
		}
		wantContains(t, "upgrade", out+stderr, tc.want)
	}
}
