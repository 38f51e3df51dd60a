package monitoring

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var buildsReleases = flag.Bool("releases", false, "run the tests that build earlier releases from Git")

const operationsPage, upgradeHeading = "operations.md", "Upgrade ClusterKit"

// The test follows "Upgrade ClusterKit" of docs/operations.md on the hosts of docs/three-hosts.md, while visitors use
// the balancer. It changes only addresses and paths, and has a stand-in for ssh.
func TestUpgrade_PrintedStepsFailNoWrite(t *testing.T) {
	release := cluster.LastRelease()
	u := newUpgrader(t, release, *haproxy)
	u.run(u.script(u.old, u.find("three-hosts.md", "3. Check the cluster", "(clusterkit keys show ca .*)")))
	lb := startBalancer(u.reader, u.codeBlock("three-hosts.md", "4. Add a load balancer"))
	u.awaitStatus(u.old, release.ClusterVersion, release.Version)
	lb.awaitAllUp()
	lb.visitPages("before the upgrade")

	u.run(u.script(u.old, u.find(operationsPage, upgradeHeading, "(?s)take a backup:\n\n```sh\n(.*?)\n```")))
	for _, next := range []struct {
		build   build
		release string
	}{{u.current, version.Release}, {u.old, release.Version}, {u.current, version.Release}} {
		u.deploy(next.build, lb)
		u.awaitStatus(u.old, release.ClusterVersion, next.release)
	}

	u.run(u.script(u.current, u.find(operationsPage, upgradeHeading, "(?s)finish:\n\n```sh\n(.*?)\n```")))
	u.awaitStatus(u.current, version.Cluster().Max, version.Release)
	lb.visitPages("after the upgrade")

	// Only the backup leads back, without the later writes.
	u.stopAll()
	u.nodes = u.startNodes(u.old.program, u.variables)
	u.awaitStatus(u.old, release.ClusterVersion, release.Version)
	u.run(u.script(u.old, "clusterkit restore before-upgrade.backup"))
	lb.awaitAllUp()
	lb.visits = 1
	lb.visitPages("after the restore")
}

// The test follows the paragraph on version 11.
func TestUpgrade_Version11NeedsAStopOfAllNodes(t *testing.T) {
	const page = "three-hosts.md"
	releases := cluster.Releases()
	release := releases[slices.IndexFunc(releases, func(r cluster.Release) bool { return r.ClusterVersion == 11 })]
	u := newUpgrader(t, release)
	u.find(operationsPage, upgradeHeading, "(The changelog has its steps)")
	step := "- For a cluster of commit " + release.Name()
	if !strings.Contains(readFile(t, "../../CHANGELOG.md"), step) {
		t.Fatalf("the changelog lacks the step %q", step)
	}
	u.awaitOutput(u.script(u.old, "clusterkit status"), healthy)
	visit := u.codeBlock(page, "3. Check the cluster")
	u.run(u.script(u.old, visit))

	u.stopAll()
	for _, n := range u.nodes {
		n.Args[0] = u.current.program
		must(t, n.Start())
	}
	u.awaitStatus(u.current, 13, version.Release)
	if output := u.run(u.script(u.current, visit)); !strings.HasSuffix(output, "\n2\n") {
		t.Errorf("curl has not counted a second visit:\n%s", output)
	}
}

// A build is the program of getting started and the CLI, as one commit has them.
type build struct{ program, cli string }

// upgrader operates three hosts that start with an old build.
type upgrader struct {
	*reader
	old, current build
	variables    []string
	nodes        []*cluster.Process
}

func newUpgrader(t *testing.T, release cluster.Release, programs ...string) *upgrader {
	const page = "three-hosts.md"
	if !*buildsReleases {
		t.Skip("`scripts/test.sh rollout` runs this: it builds an earlier release")
	}
	u := &upgrader{reader: newReader(t, needPrograms(t, 20*time.Minute, programs...))}
	u.old = buildRelease(t, u.ctx, release)
	cli, err := cluster.Build(u.ctx, cluster.CLIProgram)
	must(t, err)
	u.current = build{program: u.buildProgram(strings.NewReplacer()), cli: cli}

	u.run(u.script(u.old, u.codeBlock(page, "1. Create the secret")))
	withdraw := u.find(page, "4. Add a load balancer", "`(WITHDRAW=.*?)`")
	u.variables = append(strings.Fields(u.codeBlock(page, "2. Start the nodes")), withdraw)
	u.nodes = u.startNodes(u.old.program, u.variables)
	return u
}

func buildRelease(t *testing.T, ctx context.Context, release cluster.Release) build {
	tree := t.TempDir()
	must(t, cluster.Export(ctx, release.Commit, tree))
	_, source, _ := strings.Cut(readFile(t, filepath.Join(tree, "docs", "getting-started.md")), "```go\n")
	source, _, _ = strings.Cut(source, "```")
	must(t, os.Mkdir(filepath.Join(tree, "visits"), 0o700))
	must(t, os.WriteFile(filepath.Join(tree, "visits", "main.go"), []byte(source), 0o600))
	program, programErr := cluster.BuildExported(ctx, tree, "visits")
	cli, cliErr := cluster.BuildExported(ctx, tree, cluster.CLIProgram)
	must(t, errors.Join(programErr, cliErr))
	return build{program: program, cli: cli}
}

// script gives commands the operator's credentials, and the CLI of a build.
func (u *upgrader) script(b build, commands string) string {
	exports, _, _ := strings.Cut(u.codeBlock("three-hosts.md", "3. Check the cluster"), "\n")
	return fmt.Sprintf("PATH=%s:$PATH\n%s\n%s", filepath.Dir(b.cli), exports, commands)
}

// awaitStatus waits until the CLI of a build shows a healthy cluster with a version, whose nodes all run a release.
func (u *upgrader) awaitStatus(b build, clusterVersion int, release string) {
	u.t.Helper()
	u.awaitOutput(u.script(b, "clusterkit status"), regexp.MustCompile(fmt.Sprintf(
		`(?s)health +healthy\n.*cluster version %d\b[^\n]*\nrelease +%s [^\n]* on every node\n`,
		clusterVersion, regexp.QuoteMeta(release))))
}

// deploy runs the loop of "Deploy a build" with the old CLI, and visits pages until that has ended.
func (u *upgrader) deploy(b build, lb *balancer) {
	u.t.Helper()
	supervisor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := u.restart(r.PostFormValue("command"), b); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}))
	defer supervisor.Close()
	ssh := fmt.Sprintf(`ssh() { curl -sS --fail-with-body --data-urlencode "command=$*" %s; }`, supervisor.URL)
	script := u.script(u.old, ssh+"\n"+u.codeBlock(operationsPage, "Deploy a build"))

	var output string
	ended := make(chan error, 1)
	go func() {
		var err error
		output, err = u.try(script)
		ended <- err
	}()
	for len(ended) == 0 {
		lb.visitPages("during a deployment")
	}
	must(u.t, <-ended)
	if slices.ContainsFunc(u.nodes, func(n *cluster.Process) bool { return n.Args[0] != b.program }) {
		u.t.Fatalf("the loop has stopped early:\n%s", output)
	}
}

// restart stands for ssh and systemctl, on a host on which a build has been installed.
func (u *upgrader) restart(command string, b build) error {
	host, action, _ := strings.Cut(command, " ")
	i := slices.Index(u.hosts, host)
	if i < 0 || action != "sudo systemctl restart app" {
		return fmt.Errorf("the test has no stand-in for ssh %s", command)
	}
	n := u.nodes[i]
	if err := errors.Join(n.Stop(), n.ExitErr()); err != nil {
		return err
	}
	n.Args[0] = b.program
	return n.Start()
}

// stopAll signals all nodes together.
func (u *upgrader) stopAll() {
	u.t.Helper()
	for _, n := range u.nodes {
		must(u.t, n.Signal(syscall.SIGTERM))
	}
	for _, n := range u.nodes {
		must(u.t, errors.Join(n.WaitExit(u.ctx), n.ExitErr()))
	}
}
