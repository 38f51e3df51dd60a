//go:build install

package repotest

// Go compiles ClusterKit again for a new module, and with tables that takes too long for every run of the tests.
// "scripts/test.sh install" runs this file.

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The pages of the adapters and the examples assume the clone of getting started, so one newcomer reads all three.
// TestReadme_ProgramFormsACluster follows the README.
func TestInstall_PagesLeadToWorkingPrograms(t *testing.T) {
	t.Parallel()
	user := newNewcomer(t)

	binary, variables := user.follow(t, "docs/getting-started.md")
	nodes := startNodes(t, binary, variables)
	for i, n := range nodes {
		if got, want := postWhenReady(t, n, "/visits/home"), fmt.Sprintln(i+1); got != want {
			t.Errorf("%s counted %q visits, want %q", n.ID, got, want)
		}
	}
	user.checkCLI(t, nodes)

	user.save(t, "adapter.go", fmt.Sprintf("package main\n\nimport _ %q\n", modulePath+"/adapters/limiterstore"))
	user.follow(t, "adapters/README.md")
	user.run(t, "go list -deps .") // This finds every import. The tests of the adapters compile them.

	user.dir = filepath.Join(user.home, "clusterkit")
	binary, variables = user.follow(t, "examples/README.md")
	postWhenReady(t, startNodes(t, binary, variables)[0], "/login?user=ann")
}

// postWhenReady sends one request to the program's own server, and returns the body of its successful response.
func postWhenReady(t *testing.T, n *cluster.Node, path string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	var body []byte
	if err := n.Do(ctx, http.MethodPost, cluster.KV, path, nil, &body); err != nil {
		t.Fatal(err)
	}
	return string(body)
}
