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
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const adapterImport = "package main\n\nimport _ \"" + modulePath + "/adapters/limiterstore\"\n"

// The pages of the adapters and the examples assume the module of getting started, so one newcomer reads all three.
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
	user.checkFetched(t, modulePath)

	user.save(t, "adapter.go", adapterImport)
	user.follow(t, "adapters/README.md")
	user.run(t, "go build")
	user.checkFetched(t, modulePath, modulePath+"/adapters")

	user.save(t, "main.go", readText(t, "examples/sessions/main.go"))
	binary, variables = user.follow(t, "examples/README.md")
	postWhenReady(t, startNodes(t, binary, variables)[0], "/login?user=ann")
	user.run(t, findText(t, "examples/README.md", `(?m)^go get .*`))
	user.checkFetched(t, modulePath, modulePath+"/examples")
	user.checkRaft(t)
}

// A user who names only a nested module gets the version of the library that it requires. If that is too old for this
// test, require a later commit of main.
func TestInstall_NestedModulesBuildAlone(t *testing.T) {
	t.Parallel()
	for _, module := range []string{modulePath + "/adapters", modulePath + "/examples"} {
		t.Run(filepath.Base(module), func(t *testing.T) {
			t.Parallel()
			user := newNewcomer(t)
			user.run(t, "go mod init app")
			user.run(t, fmt.Sprintf("go get %[1]s/...@%[2]s && go build %[1]s/...", module, user.commit))
			user.checkFetched(t, module)
			user.checkRaft(t)
		})
	}
}

func TestInstall_CloneIsAnAlternative(t *testing.T) {
	t.Parallel()
	const page = "docs/getting-started.md"
	user := newNewcomer(t)
	user.run(t, findText(t, page, `(?m)^mkdir .*\ngo mod init .*`))
	user.run(t, findText(t, page, "(?m)^git clone [^`]*"))
	user.save(t, "main.go", goBlock.FindStringSubmatch(readText(t, page))[1])
	user.save(t, "adapter.go", adapterImport)
	user.run(t, findText(t, "adapters/README.md", "go mod edit [^`]*"))
	user.run(t, "go mod tidy")
	user.checkRaft(t)
	for _, module := range []string{modulePath, modulePath + "/adapters"} {
		if got := user.output(t, "go list -m "+module); !strings.Contains(got, " => ../clusterkit") {
			t.Errorf("the module uses %s, want the clone", got)
		}
	}

	nodes := startNodes(t, user.binaryOf(t, "go run ."), []string{"NODE_ID=node-1 HTTP_ADDR=127.0.0.1:8080"})
	postWhenReady(t, nodes[0], "/visits/home")
	user.checkCLI(t, nodes)
}

// findText returns the first match of a pattern in a page.
func findText(t *testing.T, page, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindString(readText(t, page))
	if match == "" {
		t.Fatalf("%s has nothing that matches %s", page, pattern)
	}
	return match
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
