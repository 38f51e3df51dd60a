package rows

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// TestMain lets the test binary act as the node program.
func TestMain(m *testing.M) {
	if os.Getenv(cluster.ServeVariable) != "" {
		command.Main(nil, append(system.All(), System))
	}
	m.Run()
}

// measure runs one round of the rows, with samples that are as short as possible.
func measure(t *testing.T, rows []Row, peers ...Store) *report.Report {
	t.Helper()
	t.Setenv("TMPDIR", t.TempDir())
	env := &command.Env{Report: report.New("bench rows"), Logf: t.Logf}
	o := options{rows: rows, peers: peers, rounds: 1, duration: time.Millisecond}
	if err := o.run(t.Context(), env); err != nil {
		t.Fatal(err)
	}
	return env.Report
}

func TestRows_MeasureEveryFeatureThroughEveryInterface(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the CLI, and starts real clusters; make test-long runs it")
	}
	names := "get20/http/3map/2 set20/cli/3map/1 get20/cli/3map/1 scan20/client/3map/1 getmany1/http/100KB/1"
	for _, f := range features {
		count, size := "20", "100KB"
		if f.count == "" {
			count = ""
		}
		if f.hasNoValue {
			size = "0B"
		}
		for _, through := range f.interfaces {
			names += " " + f.name + count + "/" + through + "/" + size + "/1"
		}
	}
	rows := parseAll(t, names)
	results := measure(t, rows)
	if err := results.FailedChecks(); err != nil {
		t.Fatal(err)
	}
	for _, r := range rows {
		if results.Find(ourName, r.Name) == nil {
			t.Errorf("%s has no result", r.Name)
		}
	}
}

func TestRows_ReportNoRateOfCallsThatDoNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the CLI, and starts real clusters; make test-long runs it")
	}
	rows := parseAll(t, `backup5/cli/9B/1 dump5/cli/9B/1 restore5/cli/9B/1 copy5/cli/9B/1 load5/http/9B/1
		import5/cli/9B/1 delete5/http/9B/1`)
	lazy := ourStore(rows[0])
	lazy.System.Name = "lazy"
	lazy.Open = func(ctx context.Context, trial *command.Trial, r Row) (Calls, error) {
		if r.Interface == Client {
			return openTables(ctx, trial, r)
		}
		skip := func(context.Context, string) error { return nil }
		findNone := func(context.Context, string) (int, error) { return 0, nil }
		return Calls{
			Dump: skip, Restore: skip, Import: skip, DeletePrefix: skip, Scan: findNone, Copy: findNone,
			Backup:     func(_ context.Context, path string) error { return os.WriteFile(path, nil, 0o600) },
			SetMany:    func(context.Context, []string, func() Value) error { return nil },
			DeleteCopy: func(context.Context) error { return nil },
		}, nil
	}
	results := measure(t, rows, lazy)
	for _, r := range rows {
		if results.Find(ourName, r.Name) == nil || results.Find("lazy", r.Name) != nil {
			t.Errorf("%s must have a result of ClusterKit, and none of the peer", r.Name)
		}
		if err := results.FailedChecks(); err == nil || !strings.Contains(err.Error(), "lazy: "+r.Name) {
			t.Errorf("%s has no failed check of the peer: %v", r.Name, err)
		}
	}
}

func TestAddAdvantage_IsAboveOneIfClusterKitIsBetter(t *testing.T) {
	for higherIsBetter, want := range map[bool]float64{true: 4, false: 0.25} {
		results, metric := report.New("bench rows"), report.Metric{Name: "row", HigherIsBetter: higherIsBetter}
		results.Add(ourName, metric, 8, 4, 60)
		results.Add("peer", metric, 2, 2, 10)
		addAdvantage(results, "peer", metric)
		if got := results.Find(ourName, "row, advantage over peer").Median(); got != want {
			t.Errorf("higher is better: %t: got %v, want %v", higherIsBetter, got, want)
		}
	}
}
