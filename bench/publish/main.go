// Command publish writes the tables about state machines and balancing in docs/benchmarks.md from the files in
// bench/results. report.sh runs it in the root of the repository.
package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

const (
	pagePath    = "docs/benchmarks.md"
	resultsPath = "bench/results"
	endMarker   = "<!-- end of the results -->"
)

// column shows one metric.
type column struct{ title, metric string }

// section is the table of one step of report.sh. It has a row for each system.
type section struct {
	step    string
	columns []column
}

var sections = []section{
	{"machine-map", loadColumns("overwrite, 64 callers")},
	{"machine-ledger", loadColumns("deposit, 64 callers")},
	{"machine-failover", []column{
		{"outage in ms, a Raft follower is killed", "outage, kill-follower"},
		{"outage in ms, the Raft leader is killed", "outage, kill-leader"},
	}},
	{"machine-catch-up", []column{
		{"missed, MB", "missed by all nodes"},
		{"received, MB", "received by all nodes"},
		{"received / missed", "received / missed"},
	}},
	{"balance", []column{
		{"requests/s before a node saturates", "rate before saturation"},
		{"of these, on the hottest node", "rate of the hottest node"},
		{"hottest node / mean", "hottest node / mean"},
		{"moved primaries", "moved primaries"},
	}},
}

// stepsWithPlots copy their plots to the directory of the page.
var stepsWithPlots = []string{"balance"}

func loadColumns(load string) []column {
	return []column{
		{"commands/s", load + ": throughput"},
		{"p50, ms", load + ": p50"},
		{"p99, ms", load + ": p99"},
		{"CPU per command, µs", load + ": CPU per operation"},
	}
}

func main() {
	page, err := renderPage(".")
	if err == nil {
		err = os.WriteFile(pagePath, []byte(page), 0o600)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// renderPage returns the page of a checkout, with new text between the markers of each section.
func renderPage(root string) (string, error) {
	content, err := os.ReadFile(filepath.Join(root, pagePath)) //#nosec G304 -- a file of the repository
	if err != nil {
		return "", err
	}
	page := string(content)
	for _, s := range sections {
		marker := "<!-- bench/publish writes the results of " + s.step + " -->"
		before, rest, _ := strings.Cut(page, marker)
		_, after, found := strings.Cut(rest, endMarker)
		if !found {
			return "", fmt.Errorf("%s has no place for %s: add %s and %s", pagePath, s.step, marker, endMarker)
		}
		text := fmt.Sprintf("This step has no published results. `make bench-report ONLY=%s` measures them.\n", s.step)
		results, err := report.Load(filepath.Join(root, resultsPath, s.step+".json"))
		if err == nil {
			text, err = s.render(results)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("step %s: %w", s.step, err)
		}
		page = before + marker + "\n\n" + text + "\n" + endMarker + after
	}
	return page, nil
}

// render returns the table, followed by a list of the targets that concern it.
func (s section) render(results *report.Report) (string, error) {
	if err := results.FailedChecks(); err != nil {
		return "", fmt.Errorf("a failed run cannot be published: repeat it: %w", err)
	}
	table := report.Table{{"system"}}
	for _, c := range s.columns {
		table[0] = append(table[0], c.title)
	}
	for _, system := range results.Systems() {
		row := []string{fmt.Sprintf("`%s` (%s)", system, results.Durability[system])}
		for _, c := range s.columns {
			series := results.Find(system, c.metric)
			if series == nil {
				return "", fmt.Errorf("%s lacks the metric %q: repeat the step", system, c.metric)
			}
			row = append(row, series.Summary())
		}
		table = append(table, row)
	}
	text := table.String() + "\n"
	for _, series := range results.Series {
		if series.Unit == "×" && series.Target != nil {
			text += describeTarget(series)
		}
	}
	text += "- Measured on " + results.Date.Format("2 January 2006") + "."
	if results.Load != nil {
		text += fmt.Sprintf(" Other programs used %.0f %% of the CPU time.", results.Load.OtherCPU)
	}
	text += "\n"
	if slices.Contains(stepsWithPlots, s.step) {
		text += linkPlots(results)
	}
	return text, nil
}

// linkPlots returns an image for each plot.
func linkPlots(results *report.Report) (text string) {
	for _, curve := range results.Curves {
		if image := fmt.Sprintf("\n![%s](%s)\n", curve.Title, curve.FileName()); !strings.Contains(text, image) {
			text += image
		}
	}
	return text
}

func describeTarget(ratio report.Series) string {
	bound, outcome := "at most", "met"
	if ratio.HigherIsBetter {
		bound = "at least"
	}
	if ratio.Missed() {
		outcome = "**missed**"
	}
	return fmt.Sprintf("- `%s`, %s: %.2f. The target of %s %.2f is %s.\n",
		ratio.System, ratio.Name, ratio.Median(), bound, *ratio.Target, outcome)
}
