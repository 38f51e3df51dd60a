package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestPage_ShowsThePublishedResults(t *testing.T) {
	const root = "../.."
	want, renderErr := renderPage(root)
	got, readErr := os.ReadFile(filepath.Join(root, pagePath))
	if err := errors.Join(renderErr, readErr); err != nil {
		t.Fatal(err)
	}
	if string(got) != want {
		t.Errorf("%s differs from %s: run make bench-report ONLY=publish", pagePath, resultsPath)
	}
}

func TestRender_LinksEachPlotOnce(t *testing.T) {
	results := report.New("bench")
	for _, node := range []string{"node-1", "node-2"} {
		results.AddCurve(report.Curve{Plot: report.Plot{Title: "Load per node, ours"}, System: "ours", Label: node})
	}
	const want = "![Load per node, ours](load-per-node-ours.svg)"
	if text, err := (section{step: "balance"}).render(results); err != nil || strings.Count(text, want) != 1 {
		t.Errorf("got %v and a text that does not have %q once:\n%s", err, want, text)
	}
}

func TestRender_JudgesTargetsAndRefusesFailedRuns(t *testing.T) {
	s := section{"step", []column{{"commands/s", "rate"}}}
	results := report.New("bench")
	rate := report.Metric{Name: "rate", HigherIsBetter: true}
	results.Add("ours", rate, 100, 300, 900)
	results.Add("slow", rate, 100)
	results.Add("fast", rate, 200)
	results.AddAdvantage("ours", "slow", "rate", 2)
	results.AddAdvantage("ours", "fast", "rate", 2)
	text, err := s.render(results)
	for _, want := range []string{
		"300 (100–900)",
		"over slow: 3.00. The target of at least 2.00 is met.",
		"over fast: 1.50. The target of at least 2.00 is **missed**.",
	} {
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("got %v and a text without %q:\n%s", err, want, text)
		}
	}
	results.Check("ours", "no lost writes", errors.New("one was lost"))
	if _, err := s.render(results); err == nil {
		t.Error("a run with a failed check was rendered")
	}
}
