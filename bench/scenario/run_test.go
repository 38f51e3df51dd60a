package scenario

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRun_DrivesADeployedCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and starts real clusters; make test-long runs it")
	}
	const token = "a-token-of-this-test-with-enough-characters"
	specs := map[string]cluster.Spec{"token": {}, "token and TLS": {TLS: true}, "token and secret": {Secret: true}}
	for name, spec := range specs {
		t.Run(name, func(t *testing.T) {
			spec.Dir, spec.Nodes, spec.Env = t.TempDir(), 3, map[string]string{"AUTH_TOKEN": token}
			d, err := system.TableServer.Start(t.Context(), spec)
			must(t, err)
			defer d.Close()
			client, err := system.DialExampleTable(cluster.Of(d))
			must(t, err)
			defer func() { _ = client.Close() }()
			// A cluster that the harness starts would get this key.
			must(t, client.Set(t.Context(), "key-0", "of the user"))

			results := filepath.Join(t.TempDir(), "results.json")
			addr := d.Nodes()[1].Addr(cluster.HTTP)
			args := "run -workload write,read,overwrite -keys 300 -duration 500ms -addr " + addr
			ca := "CLUSTERKIT_CA="
			if spec.IsSecure() {
				ca += cluster.Of(d).CAFile()
			}
			if output, err := runStoreCommand(t, args+" -o "+results, ca, "CLUSTERKIT_TOKEN="+token); err != nil {
				t.Fatalf("%v:\n%s", err, output)
			}
			saved, err := report.Load(results)
			must(t, err)
			if s := saved.Find("deployed", "write, 64 callers: throughput"); s == nil || s.Median() <= 0 {
				t.Errorf("the results lack the throughput:\n%s", saved)
			}
			interruptRun(t, addr, ca, "CLUSTERKIT_TOKEN="+token)
			var entries []string
			list := func(key, value string) { entries = append(entries, key+"="+value) }
			must(t, client.(cluster.Scanner).Scan(t.Context(), "", list))
			if len(entries) != 1 || entries[0] != "key-0=of the user" {
				t.Errorf("the table has %d entries, want only the one of the user: %.3q", len(entries), entries)
			}

			for want, wrong := range map[string]struct{ args, token string }{
				"denied":   {args, "another-token"},
				`"absent"`: {args + " -table absent", token},
			} {
				output, err := runStoreCommand(t, wrong.args, ca, "CLUSTERKIT_TOKEN="+wrong.token)
				if err == nil || !strings.Contains(output, want) {
					t.Errorf("got error %v, want a failure with %s:\n%s", err, want, output)
				}
			}
		})
	}
}

func TestHarness_IgnoresTheVariablesOfTheUsersCluster(t *testing.T) {
	var env []string
	for _, name := range cluster.Variables() {
		env = append(env, name+"=of-the-user")
	}
	for _, args := range []string{"demo -limit 20", "run -secret -workload write -rate 50 -keys 50 -duration 1s"} {
		if output, err := runStoreCommand(t, args, env...); err != nil || !strings.Contains(output, "ignore NODE_ID") {
			t.Errorf("%s: got error %v, want success and the names of the variables:\n%s", args, err, output)
		}
	}
}

// interruptRun does what Ctrl-C does to "bench run | tee": it closes the output, and interrupts the program.
func interruptRun(t *testing.T, addr string, env ...string) {
	if runtime.GOOS == "windows" {
		return // Windows cannot send the signal.
	}
	program, err := cluster.Build(t.Context(), "bench")
	must(t, err)
	cmd := exec.CommandContext(t.Context(), program, strings.Fields("run -keys 50 -callers 1,2,3 -duration 1s")...)
	cmd.Args = append(cmd.Args, "-addr", addr)
	cmd.Env = append(os.Environ(), env...)
	progress, err := cmd.StderrPipe()
	must(t, err)
	must(t, cmd.Start())
	lines := bufio.NewScanner(progress)
	for lines.Scan() {
		if strings.Contains(lines.Text(), "1 caller:") {
			break
		}
	}
	must(t, progress.Close())
	must(t, cmd.Process.Signal(os.Interrupt))
	if cmd.Wait() == nil {
		t.Error("the interrupted run has succeeded")
	}
}

// This test fails if a subcommand renames a flag or a metric that the suite uses.
func TestSuite_ReportsEveryHeadlineAndPlot(t *testing.T) {
	page := filepath.Join(t.TempDir(), "report.html")
	output, err := runStoreCommand(t, "-html "+page)
	if err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
	for _, metric := range suiteHeadlines {
		_, row, _ := strings.Cut(output, "\n| "+metric+" ")
		column := 1
		if strings.HasPrefix(metric, "join: ") || strings.HasPrefix(metric, "kill: ") {
			column = 2 // that of the system plain
		} else if strings.HasPrefix(metric, "own store: ") {
			column = 4 // that of the system store
		} else if strings.HasPrefix(metric, "shards: ") {
			column = 6 // that of the system functions
		}
		if cells := strings.Split(row, "|"); len(cells) <= column || strings.TrimSpace(cells[column]) == "" {
			t.Errorf("the table has no figure for %q:\n%s", metric, output)
		}
	}
	html, err := os.ReadFile(page)
	must(t, err)
	for _, title := range []string{
		"Throughput through a fault", "Latency through a fault", "Throughput through a fault: slow node",
		"Distribution of failover times", "Latency against load", "Requests through a join",
	} {
		if !strings.Contains(string(html), title) {
			t.Errorf("the report has no plot %q", title)
		}
	}
}

func TestMeasurements_ReportTheirMetrics(t *testing.T) {
	for _, test := range []struct{ args, want string }{
		{"run -workload mixed -fault kill -duration 4s", "kill: recovery"},
		{"run -workload overwrite -rate 50 -duration 1s", "overwrite, 50/s: p99"},
		{"run -workload write -rate 10000000 -duration 1s", "cannot sustain"},
		{"failover -kinds stop-leader,pause-leader -trials 1", "outage, stop-leader, return of the node"},
		{"failover -system table-certificates -kinds kill-follower -trials 1", "start until ready, kill-follower"},
		{"failover -system table-secret -kinds kill-follower -trials 1", "start until ready, kill-follower"},
		{"footprint -idle 1s", "| table  | idle memory"},
		{"form -nodes 1 -joins 3", "join, p99"},
		{"run -workload write -rate 200 -fault stall -duration 3s", "stall: p99"},
		{"failover -kinds kill-all -trials 1", "outage, kill-all"},
		{"scale -nodes 4 -kills 2 -idle 1s", "failover of a follower"},
		{"scale -virtual -nodes 4 -kills 2 -idle 1s", "failover of a follower: sent by the leader"},
		{"balance -nodes 3 -partitions 16 -rounds 1 -warmup 1s -stage 1s", "advantage over limited-by-count"},
	} {
		if output, err := runStoreCommand(t, test.args); err != nil || !strings.Contains(output, test.want) {
			t.Errorf("%s: got error %v, want success and %q:\n%s", test.args, err, test.want, output)
		}
	}
}
