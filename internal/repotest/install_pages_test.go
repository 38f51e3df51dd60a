//go:build install

package repotest

// Go compiles ClusterKit again for each new module, so every run of the tests can afford only that of the README.
// "scripts/test.sh install" runs this file.

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// The pages of the adapters and the examples assume the clone of getting started, so one newcomer reads all three.
// TestReadme_ValueSurvivesAKill follows the README.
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

// startNodes runs the binary once for each list of variables. Other programs may use the ports in these lists, so
// each node gets free ones instead.
func startNodes(t *testing.T, binary string, commands []string) (nodes []*cluster.Node) {
	t.Helper()
	if len(commands) == 0 {
		t.Fatal("the page has no command that starts a node")
	}
	dir := t.TempDir()
	var replacements []string
	for i, command := range commands {
		n, err := cluster.NewNode(cluster.Spec{Dir: dir}, i+1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			n.Close()
			t.Logf("the log of %s:\n%s", n.ID, n.Output())
		})
		replacements = append(replacements, fmt.Sprint(":", 8080+i), fmt.Sprint(":", n.Ports[cluster.HTTP]))
		n.Setenv("DATA_DIR", n.DataPath()) // The default would be in this checkout.
		for variable := range strings.FieldsSeq(command) {
			name, value, _ := strings.Cut(variable, "=")
			if name == "DATA_DIR" {
				value = filepath.Join(dir, value)
			}
			n.Setenv(name, strings.NewReplacer(replacements...).Replace(value))
		}
		n.Setenv("RAFT_ADDR", n.Addr(cluster.Raft))
		n.Setenv("GOSSIP_ADDR", n.Addr(cluster.Gossip))
		n.Setenv("APP_ADDR", n.Addr(cluster.KV))
		n.Args = []string{binary}
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, n)
	}
	return nodes
}

// checkCLI checks that the newcomer has installed the CLI, and that it lists the nodes.
func (u *newcomer) checkCLI(t *testing.T, nodes []*cluster.Node) {
	t.Helper()
	cli := filepath.Join(u.bin, "clusterkit")
	status := exec.CommandContext(t.Context(), cli, "status", "--addr", nodes[0].Addr(cluster.HTTP))
	output, err := status.CombinedOutput()
	for _, n := range nodes {
		if err != nil || !strings.Contains(string(output), n.ID) {
			t.Fatalf("clusterkit status does not list %s; error: %v\n%s", n.ID, err, output)
		}
	}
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
