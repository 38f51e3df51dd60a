// Package figures is internal to ClusterKit, and may change with any release. It keeps what a
// benchmark has measured: as JSON, as a page of Markdown and as bars, and holds it against an
// earlier run.
package figures

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"
)

// A Report is what a run has found out.
type Report struct {
	Command string    `json:"command"`
	Date    time.Time `json:"date"`
	Machine string    `json:"machine"`
	// Versions are those of the programs and libraries.
	Versions []string `json:"versions,omitempty"`
	Systems  []*Entry `json:"systems"`

	// Title and Charts are for the plot.
	Title  string  `json:"-"`
	Charts []Chart `json:"-"`
}

// Ours is the name of the systems that the plot shows in colour.
const Ours = "ClusterKit"

// An Entry has a system's figures, one of each trial.
type Entry struct {
	Name    string `json:"name"`
	Setting string `json:"setting"`
	// Writes and Reads say what those of a store promise.
	Writes  string               `json:"writes_are_on,omitempty"`
	Reads   string               `json:"reads_are,omitempty"`
	Figures map[string][]float64 `json:"figures"`
	Failed  []string             `json:"failed,omitempty"`
}

// New returns the report of a run that begins now, on this machine.
func New(command string, versions ...string) *Report {
	return &Report{
		Command: command, Date: time.Now().UTC().Truncate(time.Second), Machine: machine(), Versions: versions,
	}
}

// machine says what this is.
func machine() string {
	info, _ := os.ReadFile("/proc/cpuinfo") // without it, less is said
	_, model, _ := strings.Cut(string(info), "model name\t: ")
	model, _, _ = strings.Cut(model, "\n")
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	kernel, _, _ := strings.Cut(strings.TrimSpace(string(release)), "-")
	return fmt.Sprintf("%d cores (%s), %s %s, %s", runtime.NumCPU(), model, runtime.GOOS, kernel, runtime.Version())
}

// Add adds a trial of the system that e names. One that has failed has the figures of
// what it came to, and err says why.
func (r *Report) Add(e Entry, trial map[string]float64, err error) {
	of := r.find(e.Name, e.Setting)
	if of == nil {
		of, e.Figures = &e, make(map[string][]float64)
		r.Systems = append(r.Systems, of)
	}
	for name, value := range trial {
		of.Figures[name] = append(of.Figures[name], value)
	}
	if err != nil {
		of.Failed = append(of.Failed, err.Error())
	}
}

func (r *Report) find(name, setting string) *Entry {
	for _, e := range r.Systems {
		if e.Name == name && e.Setting == setting {
			return e
		}
	}
	return nil
}

// Median returns that of a figure, and whether there is one.
func (e *Entry) Median(figure string) (float64, bool) { return median(e.Figures[figure]) }

func median(values []float64) (float64, bool) {
	all := slices.Sorted(slices.Values(values))
	if len(all) == 0 {
		return 0, false
	}
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2, true
}

// Cell says a figure's median, and its range if there were several trials.
func (e *Entry) Cell(figure string) string {
	median, ok := e.Median(figure)
	if !ok {
		return "–"
	}
	all := e.Figures[figure]
	if len(all) == 1 || slices.Min(all) == slices.Max(all) {
		return number(median)
	}
	return fmt.Sprintf("%s (%s–%s)", number(median), number(slices.Min(all)), number(slices.Max(all)))
}

// number writes three digits that count, or all before the point.
func number(v float64) string {
	digits := 0
	for limit := 100.0; v != math.Trunc(v) && v < limit && digits < 2; limit /= 10 {
		digits++
	}
	text := strconv.FormatFloat(v, 'f', digits, 64)
	for i := len(text) - 3; digits == 0 && i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Sum returns what a figure comes to in all trials.
func (e *Entry) Sum(figure string) (sum float64) {
	for _, v := range e.Figures[figure] {
		sum += v
	}
	return sum
}

// Line returns where a figure is when another one, over which it is drawn, has a value: on
// the straight line that fits the medians of all systems best.
func (r *Report) Line(figure, over string, at float64) string {
	var n, sumX, sumY, sumXX, sumXY float64
	for _, e := range r.Systems {
		x, okX := e.Median(over)
		y, okY := e.Median(figure)
		if okX && okY {
			n, sumX, sumY, sumXX, sumXY = n+1, sumX+x, sumY+y, sumXX+x*x, sumXY+x*y
		}
	}
	if n*sumXX == sumX*sumX {
		return "–" // less than two points
	}
	slope := (n*sumXY - sumX*sumY) / (n*sumXX - sumX*sumX)
	return number((sumY-slope*sumX)/n + slope*at)
}

// Page writes the report by a template.
func (r *Report) Page(w io.Writer, page string) error {
	t, err := template.New("page").Parse(page)
	if err != nil {
		return err
	}
	return t.Execute(w, r)
}

// Save writes the report into a checkout of this repository: bench/results/NAME.json, and
// docs/NAME.md, by the template, with docs/NAME.svg.
func (r *Report) Save(root, name, page string) error {
	text, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	var md, svg strings.Builder
	err = errors.Join(r.Page(&md, page), r.Page(&svg, plot))
	for path, text := range map[string]string{
		"bench/results/" + name + ".json": string(text) + "\n", "docs/" + name + ".md": md.String(),
		"docs/" + name + ".svg": svg.String(),
	} {
		//#nosec G306 -- for everybody
		err = errors.Join(err, os.WriteFile(filepath.Join(root, path), []byte(text), 0o644))
	}
	return err
}
