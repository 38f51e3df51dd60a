package repotest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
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

// TestReadme_ValueSurvivesAKill follows README.md from an empty directory. A shell runs its last commands, which start
// three nodes, store a value, kill a node and read the value. It does so again with the variables of originalCommands.
func TestReadme_ValueSurvivesAKill(t *testing.T) {
	t.Parallel()
	user := newNewcomer(t)
	binary, readmeCommands := user.follow(t, "README.md")
	session := regexp.MustCompile("(?m)^NODE_ID=[^`]*").FindString(readText(t, "README.md"))
	response := regexp.MustCompile(`(?m)^kill -9 .*\ncurl .* # (.+)`).FindStringSubmatch(session)
	if response == nil || len(readmeCommands) != 3 {
		t.Fatal("README.md lacks the three commands that start its program, or the response to a read after kill -9")
	}
	user.run(t, `"$GOBIN/clusterkit" version`)
	user.checkFetched(t, modulePath)
	user.checkRaft(t)
	user.checkNestedModules(t)

	for name, commands := range map[string][]string{"readme": readmeCommands, "original": originalCommands} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			script := session
			for i, command := range commands {
				script = strings.Replace(script, readmeCommands[i], command, 1)
			}
			script = withFreePorts(t, script, commands)
			if runtime.GOOS != "windows" { // It has no SIGTERM, so its nodes cannot stop gracefully.
				script = regexp.MustCompile(`(?m) &$`).ReplaceAllLiteralString(script, " & pids+=($!)")
				script += "wait ${pids[1]}\nwait ${pids[2]}\n"
			}
			if got, want := runSession(t, binary, script), response[1]+"\n"; got != want {
				t.Errorf("the commands printed %q, want %q", got, want)
			}
		})
	}
}

// withFreePorts changes the ports in a script that starts a node with each list of variables, because other programs
// may use them. It adds variables for the two ports that a node would derive.
func withFreePorts(t *testing.T, script string, commands []string) string {
	t.Helper()
	var ports []string
	for i, command := range commands {
		n, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, i+1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.Close)
		derived := fmt.Sprintf(" RAFT_ADDR=%s GOSSIP_ADDR=%s", n.Addr(cluster.Raft), n.Addr(cluster.Gossip))
		script = strings.Replace(script, command, command+derived, 1)
		ports = append(ports, strconv.Itoa(8080+i), strconv.Itoa(n.Ports[cluster.HTTP]))
	}
	replacer := strings.NewReplacer(ports...)
	return regexp.MustCompile(`\b808\d\b`).ReplaceAllStringFunc(script, replacer.Replace)
}

// runSession runs a script in a new directory that has only the binary, and returns its standard output. Every command
// must succeed. No job of the shell outlives it.
func runSession(t *testing.T, binary, script string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	const prepare = `trap 'kill -9 $(jobs -p) 2>/dev/null || true; tail -n 100 *.log >&2' EXIT; cp "$1" .` + "\n"
	var trace strings.Builder
	cmd := exec.CommandContext(ctx, "bash", "-exc", prepare+script, "bash", filepath.ToSlash(binary))
	cmd.Dir, cmd.Stderr = t.TempDir(), &trace
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // SIGKILL would skip the trap.
	cmd.WaitDelay = 10 * time.Second
	output, err := cmd.Output()
	t.Logf("the commands, and the logs of the nodes:\n%s", &trace)
	if err != nil {
		t.Fatalf("a command failed: %v; the output was %q", err, output)
	}
	return string(output)
}

// The example runs, so it shows that the lookups work immediately after Start.
func TestReadme_FirstSnippetIsAnExample(t *testing.T) {
	t.Parallel()
	snippet := goBlock.FindStringSubmatch(readText(t, "README.md"))[1]
	_, example, _ := strings.Cut(readText(t, "example_test.go"), "\nfunc Example() {\n")
	example, _, _ = strings.Cut(example, "\n}\n")
	example = regexp.MustCompile(`\tif err != nil {\n.*\n\t}\n`).ReplaceAllString(example, "")
	_, calls, _ := strings.Cut(snippet, "\n") // The example creates its node on a network in memory.
	if missing := missingParagraph(example, strings.ReplaceAll(calls, "\n\n", "\n")); missing != "" {
		t.Errorf("Example of example_test.go lacks this code of README.md; make the same change in both:\n%s", missing)
	}
}

func TestReadme_FirstScreenHasTheCommandsAndTheAPI(t *testing.T) {
	t.Parallel()
	const screenLines = 35
	introduction, sections, _ := strings.Cut(readText(t, "README.md"), "\n## ")
	for _, want := range []string{
		"\nmake demo ", "\nmake test ", "OnPartitionChange(", "GetPartition(", "GetPrimary(", "GetReplicas(",
		"GetNodes(", "IsPrimary(", "IsReplica(", "GetMyNodeID(",
	} {
		if !strings.Contains(introduction, want) {
			t.Errorf("README.md does not show %q before its first section", want)
		}
	}
	if lines := strings.Count(introduction, "\n"); lines > screenLines || !strings.HasPrefix(sections, "Limits\n") {
		t.Errorf("README.md has %d lines before its first section, want at most %d and then the limits",
			lines, screenLines)
	}
}

func TestReadme_ListsEveryPageOfTheManual(t *testing.T) {
	t.Parallel()
	_, table, _ := strings.Cut(readText(t, "README.md"), "\n## The manual\n")
	for _, page := range manualPages(t) {
		if !strings.Contains(table, "]("+page+") |") {
			t.Errorf("the table in README.md lacks %s", page)
		}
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
	readme := strings.ReplaceAll(readText(t, "README.md"), "\n\n", "\n") // The loop has skipped the blank lines too.
	if program.Len() == 0 || !strings.Contains(readme, program.String()) {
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
