package repotest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// goBlock matches a Go code block in Markdown, and captures the code.
var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// originalCommands has the variables with which the original ClusterKit starts three nodes.
var originalCommands = []string{
	"NODE_ID=node-1 NODE_NAME=Server-1 HTTP_ADDR=:8080 RAFT_ADDR=127.0.0.1:9001 BOOTSTRAP=true DATA_DIR=./data/node1",
	"NODE_ID=node-2 NODE_NAME=Server-2 HTTP_ADDR=:8081 RAFT_ADDR=127.0.0.1:9002 JOIN_ADDR=localhost:8080 " +
		"DATA_DIR=./data/node2",
	"NODE_ID=node-3 NODE_NAME=Server-3 HTTP_ADDR=:8082 RAFT_ADDR=127.0.0.1:9003 JOIN_ADDR=localhost:8080 " +
		"DATA_DIR=./data/node3",
}

// TestReadme_ProgramFormsACluster follows README.md from an empty directory. It starts the program three times, sends
// each node the request that the README shows, runs the CLI, and checks that SIGTERM stops the nodes gracefully.
func TestReadme_ProgramFormsACluster(t *testing.T) {
	t.Parallel()
	readme := readText(t, "README.md")
	request := regexp.MustCompile("`curl localhost:8080(/.*?)` prints `(.*?)`").FindStringSubmatch(readme)
	user := newNewcomer(t)
	binary, readmeCommands := user.follow(t, "README.md")
	if request == nil || len(readmeCommands) != 3 {
		t.Fatal("README.md lacks the three commands that start its program, or the request for it")
	}
	for name, commands := range map[string][]string{"readme": readmeCommands, "original": originalCommands} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := startNodes(t, binary, commands)
			waitForOneOwner(t, nodes, request[1], request[2])
			user.checkCLI(t, nodes)
			if runtime.GOOS == "windows" { // It has no SIGTERM.
				return
			}
			for _, n := range slices.Backward(nodes) {
				if err := errors.Join(n.Stop(), n.ExitErr()); err != nil {
					t.Errorf("%s did not stop gracefully: %v", n.ID, err)
				}
			}
		})
	}
}

func TestReadme_StartsWithTheTwoCommands(t *testing.T) {
	t.Parallel()
	introduction, _, _ := strings.Cut(readText(t, "README.md"), "\n## ")
	for _, command := range []string{"make demo", "make test"} {
		if !strings.Contains(introduction, "\n"+command+" ") {
			t.Errorf("README.md does not show %q before its first section", command)
		}
	}
}

func TestReadme_StaysShort(t *testing.T) {
	t.Parallel()
	const maxLines = 150
	if lines := strings.Count(readText(t, "README.md"), "\n"); lines > maxLines {
		t.Errorf("README.md has %d lines, want at most %d: move details to the manual", lines, maxLines)
	}
}

// The package comment has no test of its own, so its program must be one that the test above runs.
func TestReadme_HasTheProgramOfThePackageComment(t *testing.T) {
	t.Parallel()
	var program strings.Builder
	for line := range strings.Lines(readText(t, "doc.go")) {
		if code, ok := strings.CutPrefix(line, "//\t"); ok {
			program.WriteString(code)
		}
	}
	if program.Len() == 0 || !strings.Contains(readText(t, "README.md"), program.String()) {
		t.Errorf("README.md does not have this program of doc.go:\n%s", &program)
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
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

// waitForOneOwner waits until the nodes have shared the partitions, and only one gives the owner's response to path.
func waitForOneOwner(t *testing.T, nodes []*cluster.Node, path, ownerResponse string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watcher := cluster.Watch(ctx, nodes)
	defer watcher.Stop()
	if err := watcher.Wait(ctx, "one cluster", cluster.Views.Settled); err != nil {
		t.Fatal(err)
	}
	otherResponse := strings.Replace(ownerResponse, "true", "false", 1)
	want := []string{otherResponse, otherResponse, ownerResponse}
	err := cluster.Poll(ctx, "one owner", func() error {
		var got []string
		for _, n := range nodes {
			got = append(got, getText(t, n.URL(cluster.HTTP, path)))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("GET %s = %q, want %q", path, got, want)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func getText(t *testing.T, url string) string {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(body))
}
