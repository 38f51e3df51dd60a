package scenario

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// runStoreCommand builds the harness and runs one command line, with additional environment variables.
func runStoreCommand(t *testing.T, args string, env ...string) (output string, err error) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	program, err := cluster.Build(t.Context(), "bench")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, strings.Fields(args)...)
	cmd.Env = append(append(os.Environ(), "TMPDIR="+t.TempDir()), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestStoreCommands_Pass(t *testing.T) {
	for args, want := range map[string]string{
		"tour -system tableserver -nodes 4 -keys 150":                                "node-2 has returned",
		"jepsen -histories 5 -broken 0 -duration 4s -fault mixed":                    "linearizability",
		"jepsen -system tableserver -histories 1 -broken 0 -duration 4s -fault wipe": "linearizability",
		"jepsen -histories 0 -broken 8 -duration 6s -fault pause,partition,kill":     "stale reads are caught",
		"demo -limit 200": "restarted, and none of the",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			if output, err := runStoreCommand(t, args); err != nil || !strings.Contains(output, want) {
				t.Errorf("got error %v, want success and %q:\n%s", err, want, output)
			}
		})
	}
}

func TestStoreCommands_RejectBadArguments(t *testing.T) {
	for args, want := range map[string]string{
		"jepsen -fault meteor":              "use one of none, kill",
		"jepsen -clusters 17":               "1 to 16 -clusters",
		"jepsen -budget 0":                  "1ns or more",
		"jepsen -system sync":               "not linearizable",
		"tour -system paper":                `unknown system "paper"`,
		"tour -nodes 1":                     "use 3 or more",
		"tour -system table":                "not an example",
		"form -kill":                        "use -system plain",
		"join -partitions 3":                "more -partitions than -nodes",
		"demo -nodes 3":                     "use 5 or more",
		"faults -only stop,typo":            `unknown name "typo"`,
		"run -callers 0":                    "not a positive integer",
		"run -table kv":                     "add -addr",
		"run -addr 127.0.0.1:1 -fault kill": "remove it or -addr",
		"run -addr 127.0.0.1:1":             "check -addr",
		"run -margin 5s":                    "less than half",
	} {
		if output, err := runStoreCommand(t, args); err == nil || !strings.Contains(output, want) {
			t.Errorf("%s: got error %v, want a failure and %q:\n%s", args, err, want, output)
		}
	}
}

func TestJepsenPlan_FavorsTable(t *testing.T) {
	batches, err := (&jepsen{histories: 200, broken: 8, clusters: 3}).plan()
	got := make(map[string]int)
	for _, batch := range batches {
		got[batch.system.Name] += batch.end - batch.first
	}
	want := map[string]int{
		"table": 125, "machine-snapshot": 25, "machine-journal": 25, "tableserver": 25, "table-stale": 8,
	}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestJepsenPlan_StartsWithEverySystem(t *testing.T) {
	batches, err := (&jepsen{histories: 200, broken: 8, clusters: 3}).plan()
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"table-stale", "table", "machine-snapshot", "machine-journal", "tableserver", "table"}
	var got []string
	for _, batch := range batches[:len(want)] {
		got = append(got, batch.system.Name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the first batches are %v, want %v", got, want)
	}
}

func TestJepsenSummary_CountsOnlyPassedHistories(t *testing.T) {
	for _, test := range []struct {
		name             string
		passed           []int // by batch
		summary, failure string
	}{
		{"complete", []int{1, 12, 8}, "20 histories passed. table: 20.", ""},
		{"out of time", []int{1, 12, 3}, "table: 15. The budget of 1m0s left no time for the other 5.", ""},
		{"broken client not caught", []int{0, 12, 8}, "20 histories passed.", "was not caught"},
		{"no history", []int{1, 0, 0}, "0 histories passed.", "before the first history"},
	} {
		j := &jepsen{system: system.Table, histories: 20, broken: 8, budget: time.Minute}
		batches, err := j.plan()
		if err != nil {
			t.Fatal(err)
		}
		for i, passed := range test.passed {
			batches[i].passed = passed
		}
		summary, err := j.summarize(batches)
		if !strings.Contains(summary, test.summary) {
			t.Errorf("%s: got the summary %q, want %q", test.name, summary, test.summary)
		}
		if (err != nil) != (test.failure != "") || !strings.Contains(fmt.Sprint(err), test.failure) {
			t.Errorf("%s: got error %v, want %q", test.name, err, test.failure)
		}
	}
}
