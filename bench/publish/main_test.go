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
	for name, declared := range tables {
		if _, omitted := declared.render(measured); len(omitted) > 0 {
			t.Errorf("the table %s lacks %q: run its step of bench/report.sh", name, omitted)
		}
	}
}

// twoRounds returns one run with two samples of each system.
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
			{title: "ratio of one run", step: "loads", show: advantageOver("peer")},
			{title: "later", step: "not-measured"},
		},
	}
	got, omitted := declared.render(results{"loads": twoRounds()})
	want := report.Table{{"load", "rate"}, {"writes", "27,300 (24,700–30,000)"}}
	if !reflect.DeepEqual(got, want) || !slices.Equal(omitted, []string{"reads", "ratio of one run", "later"}) {
		t.Errorf("got this table without %q:\n%s\nwant:\n%s", omitted, got, want)
	}
}

// runOf returns a run in which both systems have the same figure as a rate and as an outage.
func runOf(ours, peer float64) *report.Report {
	run := report.New("bench")
	for _, metric := range []report.Metric{{Name: "rate", HigherIsBetter: true}, {Name: "outage"}} {
		run.Add("ours", metric, ours-1, ours, ours+100)
		run.Add("peer", metric, peer)
	}
	return run
}

func TestFormats_ShowEveryRun(t *testing.T) {
	three := runs{runOf(40, 20), runOf(15, 10), runOf(24, 30)}
	for _, c := range []struct {
		name         string
		show         format
		runs         runs
		metric, want string
	}{
		{"medians", rangeOfMedians, three, "rate", "15–40"},
		{"rates", advantageOver("peer"), three, "rate", "0.8–2"},
		{"durations", advantageOver("peer"), three, "outage", "0.5–1.25"},
		{"two runs", advantageOver("peer"), three[:2], "rate", ""},
		{"a run without the figure", advantageOver("peer"), append(runs{report.New("bench")}, three...), "rate", ""},
		{"a target that all reach", againstTarget(15), three, "rate", "15–40; every run reaches 15"},
		{"a target that one misses", againstTarget(16), three, "rate", "15–40; the slowest run **misses** 16"},
	} {
		if got := c.show(c.runs, "ours", c.metric); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestSentence_UsesAllRunsOfItsStep(t *testing.T) {
	measured := results{"a.1": runOf(40, 20), "a.2": runOf(15, 10), "a.3": runOf(54, 30), "a-512": runOf(9, 1)}
	declared := sentence{
		text:    "It is %s times as fast.",
		figures: []line{{step: "a", system: "ours", metric: "rate", show: advantageOver("peer")}},
	}
	if got, err := declared.render(measured); err != nil || got != "It is 1.5–2 times as fast.\n" {
		t.Errorf("got %q and error %v, want the range 1.5–2", got, err)
	}
	if _, err := declared.render(results{}); err == nil || !strings.Contains(err.Error(), "report.sh a") {
		t.Errorf("without results: got %v, want an error that names the step", err)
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
