package main

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestPages_ShowThePublishedResults(t *testing.T) {
	const root = "../.."
	measured, err := loadResults(root)
	must(t, err)
	var all string
	for _, page := range pages {
		want, renderErr := measured.renderPage(filepath.Join(root, page))
		got, readErr := os.ReadFile(filepath.Join(root, page))
		must(t, errors.Join(renderErr, readErr))
		if string(got) != want {
			t.Errorf("%s differs from %s: run bench/report.sh publish", page, resultsPath)
		}
		all += want
	}
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(tables)), maps.Keys(sentences)) {
		if !strings.Contains(all, "<!-- bench/publish: "+name+" -->") {
			t.Errorf("no page shows %s: add its markers to a page, or delete it", name)
		}
	}
}

// twoRounds has a system that is twice as fast as its peer in one round, and three times in the other.
func twoRounds() *report.Report {
	run := report.New("bench")
	rate := report.Metric{Name: "write: rate", HigherIsBetter: true}
	run.Add("ours", rate, 24_680, 30_000)
	run.Add("peer", rate, 12_340, 10_000)
	return run
}

func TestRender_ShowsOnlyWhatWasMeasured(t *testing.T) {
	declared := table{
		all:  line{title: "load", system: "ours", metric: ": rate"},
		rows: []line{{title: "writes", metric: "write"}, {title: "reads", metric: "read"}},
		columns: []line{
			{title: "rate", step: "loads"},
			{title: "ratio", step: "loads", show: ratioTo("peer")},
			{title: "later", step: "not-measured"},
		},
	}
	got, omitted := declared.render(results{"loads": twoRounds()})
	want := report.Table{{"load", "rate", "ratio"}, {"writes", "27,300 (24,700–30,000)", "2.5 (2–3)"}}
	if !reflect.DeepEqual(got, want) || !slices.Equal(omitted, []string{"reads", "later"}) {
		t.Errorf("got this table without %q:\n%s\nwant:\n%s", omitted, got, want)
	}
}

func TestSentence_GivesTheRangeOfAllRunsOfAStep(t *testing.T) {
	run := func(ours, peer float64) *report.Report {
		run := report.New("bench")
		run.Add("ours", report.Metric{Name: "rate"}, ours)
		run.Add("peer", report.Metric{Name: "rate"}, peer)
		return run
	}
	measured := results{"loads.1": run(40, 20), "loads.2": run(15, 10), "loads.3": run(54, 30), "loads-512": run(9, 1)}
	declared := sentence{
		text:    "It is %s times as fast.",
		figures: []line{{step: "loads", system: "ours", metric: "rate", show: rangeOfRatiosTo("peer")}},
	}
	if got, err := declared.render(measured); err != nil || got != "It is 1.5–2 times as fast.\n" {
		t.Errorf("got %q and error %v, want the range 1.5–2", got, err)
	}
	if _, err := declared.render(results{}); err == nil || !strings.Contains(err.Error(), "report.sh loads") {
		t.Errorf("without results: got %v, want an error that names the step", err)
	}
}

func TestGainOver_IsAboveOneForTheBetterSystem(t *testing.T) {
	run := twoRounds()
	run.Add("ours", report.Metric{Name: "restart"}, 2)
	run.Add("peer", report.Metric{Name: "restart"}, 80)
	for metric, want := range map[string]string{"write: rate": "2.5 (2–3)", "restart": "40"} {
		if got := gainOver("peer")(run, "ours", metric); got != want {
			t.Errorf("%s: got %q, want %q", metric, got, want)
		}
	}
}

func TestListSteps_SetsABusyMachineApart(t *testing.T) {
	idle := twoRounds()
	busy := &report.Report{Date: idle.Date, Machine: idle.Machine, Load: &report.MachineLoad{OtherCPU: 90}}
	list := results{"a": idle, "b": busy, "c": idle}.listSteps()
	if len(list) != 3 || list[1][1] != "`a`, `c`" || !strings.Contains(list[2][0], "busy") {
		t.Errorf("want a row for a and c, and a busy one for b, got:\n%s", list)
	}
}

func TestLoadResults_RefusesAFailedRun(t *testing.T) {
	root, run := t.TempDir(), twoRounds()
	run.Check("ours", "no lost writes", errors.New("one was lost"))
	must(t, os.MkdirAll(filepath.Join(root, resultsPath), 0o700))
	must(t, run.Save(filepath.Join(root, resultsPath, "loads.json")))
	if _, err := loadResults(root); err == nil || !strings.Contains(err.Error(), "one was lost") {
		t.Errorf("got %v, want the failed check", err)
	}
}

func TestRenderPage_RefusesAnUnknownTable(t *testing.T) {
	page := filepath.Join(t.TempDir(), "page.md")
	must(t, os.WriteFile(page, []byte("<!-- bench/publish: laods -->\n<!-- end -->\n"), 0o600))
	if _, err := (results{}).renderPage(page); err == nil {
		t.Error("a page with a misspelled table was rendered")
	}
}
