// Command publish writes the tables of measured figures in the manual from the files in bench/results. report.sh runs
// it in the root of the repository.
//
// A page asks for the table "loads" with these two lines, and publish replaces what is between them:
//
//	<!-- bench/publish: loads -->
//	<!-- end -->
//
// tables.go declares what each table shows.
package main

import (
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/scenario/regressions"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

const resultsPath = "bench/results"

var pages = []string{"README.md", "docs/benchmarks.md"}

// place matches a table with its markers. It captures the first marker, the name in it, and the last marker.
var place = regexp.MustCompile(`(?s)(<!-- bench/publish: (\S+) -->\n).*?(<!-- end -->)`)

// results holds the report of each step of report.sh that has been measured.
type results map[string]*report.Report

func main() {
	log.SetFlags(0)
	measured, err := loadResults(".")
	if err != nil {
		log.Fatal(err)
	}
	for _, page := range pages {
		text, err := measured.renderPage(page)
		if err == nil {
			err = os.WriteFile(page, []byte(text), 0o600)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		if _, omitted := tables[name].render(measured); len(omitted) > 0 {
			log.Printf("table %s omits %q, because %s has no figure for them", name, omitted, resultsPath)
		}
	}
}

// loadResults reads the results of a checkout. It refuses a run with a failed check.
func loadResults(root string) (results, error) {
	files, err := filepath.Glob(filepath.Join(root, resultsPath, "*.json"))
	if len(files) == 0 {
		return nil, errors.Join(err, fmt.Errorf("%s has no results: run this in the root of a clone", resultsPath))
	}
	measured := make(results)
	for _, file := range files {
		step := strings.TrimSuffix(filepath.Base(file), ".json")
		if measured[step], err = report.Load(file); err != nil {
			return nil, err
		}
		if err := measured[step].FailedChecks(); err != nil {
			return nil, fmt.Errorf("a failed run cannot be published: run bench/report.sh %s: %w", step, err)
		}
	}
	return measured, nil
}

// renderPage returns the text of a file, with the current table in each place.
func (r results) renderPage(path string) (string, error) {
	content, err := os.ReadFile(path) //#nosec G304 -- a file of the repository
	text := place.ReplaceAllStringFunc(string(content), func(old string) string {
		parts := place.FindStringSubmatch(old)
		rendered, ok := r.renderTable(parts[2])
		if !ok {
			err = fmt.Errorf("%s asks for the unknown table %q: declare it in bench/publish/tables.go", path, parts[2])
		}
		return parts[1] + rendered.String() + parts[3]
	})
	return text, err
}

// renderTable returns a declared table, or one of the two that have their own code.
func (r results) renderTable(name string) (_ report.Table, ok bool) {
	switch name {
	case "steps":
		return r.listSteps(), true
	case "regressions":
		return r.listRegressionChecks(), true
	}
	declared, ok := tables[name]
	rendered, _ := declared.render(r)
	return rendered, ok
}

// listSteps says when and where the steps were measured. Those of one day and one machine share a row.
func (r results) listSteps() report.Table {
	steps := make(map[string][]string)
	for _, step := range slices.Sorted(maps.Keys(r)) {
		run := r[step]
		conditions := run.Date.Format("2006-01-02") + ", " + run.Machine
		if run.Load != nil && run.Load.Busy() {
			conditions += ", **busy with other programs**"
		}
		steps[conditions] = append(steps[conditions], code(step))
	}
	list := report.Table{{"measured on", "steps"}}
	for _, conditions := range slices.Sorted(maps.Keys(steps)) {
		list = append(list, []string{conditions, strings.Join(steps[conditions], ", ")})
	}
	return list
}

// listRegressionChecks shows each check alongside the advantage in the published results.
func (r results) listRegressionChecks() report.Table {
	list := report.Table{{"check", "peer", "former target", "measured advantage", "fails below"}}
	for _, c := range regressions.Checks {
		measured := ""
		if run := r[c.Step]; run != nil {
			if advantage, ok := run.Advantage(c.System, c.Peer, c.Metric); ok {
				measured = number(advantage)
			}
		}
		list = append(list, []string{c.Title, code(c.Peer), number(c.FormerTarget), measured, number(c.Minimum)})
	}
	return list
}

func code(text string) string { return "`" + text + "`" }
