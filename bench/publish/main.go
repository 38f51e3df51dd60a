// Command publish writes the measured figures of the pages from the files in bench/results. report.sh runs it in the
// root of the repository.
//
// A page asks for the table "loads" with these two lines, and publish replaces what is between them:
//
//	<!-- bench/publish: loads -->
//	<!-- end -->
//
// tables.go declares what each table shows, and sentences.go does the same for single sentences. formats.go turns the
// runs of a step into the text of a cell.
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

var pages = []string{"README.md", "docs/benchmarks.md", resultsPath + "/README.md"}

// place matches a pair of markers and its content. It captures the first marker, the name in it, and the last marker.
var place = regexp.MustCompile(`(?s)(<!-- bench/publish: (\S+) -->\n).*?(<!-- end -->)`)

// results holds each run of the harness under the name of its file. That is the name of a step of report.sh, such as
// "failover". A step with several runs numbers them: "loads.1", "loads.2".
type results map[string]*report.Report

// step returns the runs of a step, or nil if it has not been measured.
func (r results) step(name string) (found runs) {
	for _, run := range slices.Sorted(maps.Keys(r)) {
		if stepOf(run) == name {
			found = append(found, r[run])
		}
	}
	return found
}

func stepOf(run string) string {
	step, _, _ := strings.Cut(run, ".")
	return step
}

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
		run := strings.TrimSuffix(filepath.Base(file), ".json")
		if measured[run], err = report.Load(file); err != nil {
			return nil, err
		}
		if err := measured[run].FailedChecks(); err != nil {
			return nil, fmt.Errorf("a failed run cannot be published: run bench/report.sh %s: %w", stepOf(run), err)
		}
	}
	return measured, nil
}

// renderPage returns the text of a file, with the current figures in each place.
func (r results) renderPage(path string) (string, error) {
	content, err := os.ReadFile(path) //#nosec G304 -- a file of the repository
	text := place.ReplaceAllStringFunc(string(content), func(old string) string {
		parts := place.FindStringSubmatch(old)
		rendered, renderErr := r.render(parts[2])
		if renderErr != nil {
			err = errors.Join(err, fmt.Errorf("%s asks for %q: %w", path, parts[2], renderErr))
		}
		return parts[1] + rendered + parts[3]
	})
	return text, err
}

// render returns a declared table or sentence, or one of the two tables that have their own code.
func (r results) render(name string) (string, error) {
	switch name {
	case "steps":
		return r.listSteps().String(), nil
	case "regressions":
		return r.listRegressionChecks().String(), nil
	}
	if declared, ok := tables[name]; ok {
		rendered, _ := declared.render(r)
		return rendered.String(), nil
	}
	if declared, ok := sentences[name]; ok {
		return declared.render(r)
	}
	return "", errors.New("no table or sentence has that name: declare it in bench/publish")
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
		if name := code(stepOf(step)); !slices.Contains(steps[conditions], name) {
			steps[conditions] = append(steps[conditions], name)
		}
	}
	list := report.Table{{"measured on", "steps"}}
	for _, conditions := range slices.Sorted(maps.Keys(steps)) {
		list = append(list, []string{conditions, strings.Join(steps[conditions], ", ")})
	}
	return list
}

// listRegressionChecks shows each check with its minimum, and its verdict on the samples of all published runs.
func (r results) listRegressionChecks() report.Table {
	list := report.Table{{"check", "peer", "fails below", "the published runs"}}
	for _, c := range regressions.Checks {
		verdict := "pass"
		if c.Verify(r.step(c.Step).merged()) != nil {
			verdict = "**fail**"
		}
		list = append(list, []string{c.Title, code(c.Peer), number(c.Minimum), verdict})
	}
	return list
}

func code(text string) string { return "`" + text + "`" }
