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

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

const resultsPath = "bench/results"

var pages = []string{"README.md", "docs/benchmarks.md", "docs/scale.md"}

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

// renderTable returns a declared table, or one of the two that list all steps.
func (r results) renderTable(name string) (_ report.Table, ok bool) {
	switch name {
	case "steps":
		return r.listSteps(), true
	case "targets":
		return r.listTargets(), true
	}
	declared, ok := tables[name]
	rendered, _ := declared.render(r)
	return rendered, ok
}

// listSteps says when, where and how each step was measured.
func (r results) listSteps() report.Table {
	list := report.Table{{"step", "date", "machine", "CPU time of other programs", "command"}}
	for _, step := range slices.Sorted(maps.Keys(r)) {
		run, others := r[step], ""
		if run.Load != nil {
			others = fmt.Sprintf("%.0f %%", run.Load.OtherCPU)
		}
		command, _, _ := strings.Cut(run.Command, " -o ")
		list = append(list, []string{code(step), run.Date.Format("2006-01-02"), run.Machine, others, code(command)})
	}
	return list
}

// listTargets judges every ratio that has a target. It lists the other targets only if they are missed.
func (r results) listTargets() report.Table {
	list := report.Table{{"step", "system", "figure", "median", "target", "result"}}
	for _, step := range slices.Sorted(maps.Keys(r)) {
		for _, s := range r[step].Series {
			if s.Target == nil || s.Unit != "×" && !s.Missed() {
				continue
			}
			bound, outcome := "≤ ", "met"
			if s.HigherIsBetter {
				bound = "≥ "
			}
			if s.Missed() {
				outcome = "**missed**"
			}
			figure, target := number(s.Median())+" "+s.Unit, bound+number(*s.Target)
			list = append(list, []string{code(step), code(s.System), s.Name, figure, target, outcome})
		}
	}
	return list
}

func code(text string) string { return "`" + text + "`" }
