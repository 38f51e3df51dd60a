// Package report is internal to ClusterKit, and may change with any release. It collects the
// results of a benchmark, stores them as JSON, renders them as tables, and compares two runs.
package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// Metric describes a measured quantity.
type Metric struct {
	Name           string `json:"metric"`
	Unit           string `json:"unit,omitempty"`
	HigherIsBetter bool   `json:"higher_is_better,omitempty"`
	// IsTail marks a metric that one stall or one compaction can decide. Regressions ignores it.
	IsTail bool `json:"tail,omitempty"`
	// Target, if set, is the worst acceptable median.
	Target *float64 `json:"target,omitempty"`
}

// AtMost returns the metric with an upper limit on its median.
func (m Metric) AtMost(limit float64) Metric {
	m.HigherIsBetter = false
	m.Target = &limit
	return m
}

// AtLeast returns the metric with a lower limit on its median.
func (m Metric) AtLeast(limit float64) Metric {
	m.HigherIsBetter = true
	m.Target = &limit
	return m
}

// Series holds the samples of one metric of one system. It has at least one sample.
type Series struct {
	System string `json:"system"`
	Metric
	Samples []float64 `json:"samples"`
}

// Median returns the median of the samples.
func (s Series) Median() float64 {
	sorted := slices.Sorted(slices.Values(s.Samples))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// Percentile returns the nearest-rank percentile of the samples. Percentile(100) is the maximum.
func (s Series) Percentile(percent float64) float64 {
	rank := int(math.Ceil(percent * float64(len(s.Samples)) / 100))
	return slices.Sorted(slices.Values(s.Samples))[min(max(rank, 1), len(s.Samples))-1]
}

// Missed reports whether the median is worse than the target.
func (s Series) Missed() bool {
	if s.Target == nil {
		return false
	}
	if s.HigherIsBetter {
		return s.Median() < *s.Target
	}
	return s.Median() > *s.Target
}

// Check is the outcome of a pass-or-fail test.
type Check struct {
	System string `json:"system"`
	Name   string `json:"check"`
	// Error is empty if the check passed.
	Error string `json:"error,omitempty"`
}

// Plot describes a chart.
type Plot struct {
	Title string `json:"title"`
	// X and Y label the axes, including their units.
	X string `json:"x"`
	Y string `json:"y"`
	// LogX and LogY select logarithmic axes, which omit the points that are not positive.
	LogX bool `json:"log_x,omitempty"`
	LogY bool `json:"log_y,omitempty"`
	// ShadeUntil, if positive, shades the background from x = 0 to this value, such as the time of a fault.
	ShadeUntil float64 `json:"shade_until,omitempty"`
	// ColorByLabel gives each curve its own color, for a plot that compares the parts of one system, such as its nodes.
	ColorByLabel bool `json:"color_by_label,omitempty"`
}

// FileName returns the name of the plot's SVG file, such as "latency-against-load.svg".
func (p Plot) FileName() string {
	return regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(p.Title), "-") + ".svg"
}

// Curve is one line of a plot.
type Curve struct {
	Plot
	System string `json:"system"`
	// Label tells the curves of one system apart. It may be empty.
	Label string `json:"label,omitempty"`
	// Points holds pairs of x and y.
	Points [][2]float64 `json:"points"`
}

// Report is the result of a run. Add, AddDuration, AddCurve, Check, Note and SetDurability may be called
// concurrently. Use the fields and the other methods only when no such call is in progress.
type Report struct {
	Command string    `json:"command"`
	Date    time.Time `json:"date"`
	Machine string    `json:"machine"`
	// Load is nil before Finish, after a very short run, and on systems other than Linux.
	Load *MachineLoad `json:"load,omitempty"`
	// Headlines, if set, names the metrics to which String limits its table.
	Headlines []string `json:"headlines,omitempty"`
	Series    []Series `json:"series,omitempty"`
	Curves    []Curve  `json:"curves,omitempty"`
	Checks    []Check  `json:"checks,omitempty"`
	Notes     []string `json:"notes,omitempty"`
	// Durability maps the name of a system to the place where it stores an acknowledged write.
	Durability map[string]string `json:"durability,omitempty"`
	// Baseline, if set, holds the results of the same command on an earlier commit.
	// MissedTargets and FailedChecks ignore it.
	Baseline *Report `json:"baseline,omitempty"`

	mu    sync.Mutex
	start cpuSample
}

// New returns an empty report for a run that starts now on this machine.
func New(command string) *Report {
	date := time.Now().UTC().Truncate(time.Second)
	return &Report{Command: command, Date: date, Machine: describeMachine(), start: sampleCPU()}
}

// Finish sets Load. Call it after all child processes have ended, because a running child counts as another program.
func (r *Report) Finish() { r.Load = loadBetween(r.start, sampleCPU()) }

// Add appends samples to a series. A sample that is not finite is recorded as a failed check.
func (r *Report) Add(system string, metric Metric, samples ...float64) {
	for _, sample := range samples {
		if math.IsNaN(sample) || math.IsInf(sample, 0) {
			r.Check(system, metric.Name, fmt.Errorf("the measurement is %v", sample))
			continue
		}
		r.mu.Lock()
		if r.Find(system, metric.Name) == nil {
			r.Series = append(r.Series, Series{System: system, Metric: metric})
		}
		series := r.Find(system, metric.Name)
		series.Samples = append(series.Samples, sample)
		r.mu.Unlock()
	}
}

// AddGrowth adds samples from the second half of a run, in order of time, as one series for each quarter. The target of
// the last quarter is at most maxFactor times the median of the third. It needs two samples or more.
func (r *Report) AddGrowth(system string, metric Metric, samples []float64, maxFactor float64) {
	third, last := metric, metric
	third.Name += " in the third quarter"
	last.Name += " in the last quarter"
	earlier := Series{Samples: samples[:len(samples)/2]}
	r.Add(system, third, earlier.Samples...)
	r.Add(system, last.AtMost(maxFactor*earlier.Median()), samples[len(samples)/2:]...)
}

// AddDuration appends a sample in milliseconds, and sets the metric's unit accordingly.
func (r *Report) AddDuration(system string, metric Metric, d time.Duration) {
	metric.Unit = "ms"
	r.Add(system, metric, float64(d)/float64(time.Millisecond))
}

// AddCurve adds a curve, unless the plot already has one with that system and label. Plots thus show the first round.
func (r *Report) AddCurve(c Curve) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isSame := func(other Curve) bool {
		return other.Title == c.Title && other.System == c.System && other.Label == c.Label
	}
	if !slices.ContainsFunc(r.Curves, isSame) {
		r.Curves = append(r.Curves, c)
	}
}

// Check records the outcome of a check. A nil error means that it passed.
func (r *Report) Check(system, name string, err error) {
	check := Check{System: system, Name: name}
	if err != nil {
		check.Error = err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Checks = append(r.Checks, check)
}

// Note records a remark, such as a version or a skipped scenario. Duplicates are dropped.
func (r *Report) Note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.Notes, note) {
		r.Notes = append(r.Notes, note)
	}
}

// SetDurability records where a system stores an acknowledged write. String prints it next to each figure.
func (r *Report) SetDurability(system, durability string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Durability == nil {
		r.Durability = make(map[string]string)
	}
	r.Durability[system] = durability
}

// Find returns a series, or nil. The pointer is valid until the next Add.
func (r *Report) Find(system, metric string) *Series {
	for i, s := range r.Series {
		if s.System == system && s.Name == metric {
			return &r.Series[i]
		}
	}
	return nil
}

// Merge adds the samples, curves, checks, notes and durabilities of another run.
func (r *Report) Merge(other *Report) {
	for system, durability := range other.Durability {
		r.SetDurability(system, durability)
	}
	for _, s := range other.Series {
		r.Add(s.System, s.Metric, s.Samples...)
	}
	for _, c := range other.Curves {
		r.AddCurve(c)
	}
	r.Checks = append(r.Checks, other.Checks...)
	for _, note := range other.Notes {
		r.Note("%s", note)
	}
}

// MissedTargets returns an error that lists the missed targets, or nil.
func (r *Report) MissedTargets() error {
	var errs []error
	for _, s := range r.Series {
		if s.Missed() {
			errs = append(errs, fmt.Errorf("%s: %s is %s, want %s", s.System, s.Name, Number(s.Median()), s.target()))
		}
	}
	return errors.Join(errs...)
}

// FailedChecks returns an error that lists the failed checks, or nil.
func (r *Report) FailedChecks() error {
	var errs []error
	for _, c := range r.Checks {
		if c.Error != "" {
			errs = append(errs, fmt.Errorf("%s: %s: %s", c.System, c.Name, c.Error))
		}
	}
	return errors.Join(errs...)
}

// Save writes the report as JSON.
func (r *Report) Save(path string) error {
	encoded, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(encoded, '\n'), 0o644) //#nosec G306 -- results are not secret
}

// Load reads a report that Save has written.
func Load(path string) (*Report, error) {
	encoded, err := os.ReadFile(path) //#nosec G304 -- the caller chooses the file
	if err != nil {
		return nil, err
	}
	var r Report
	if err := json.Unmarshal(encoded, &r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if slices.ContainsFunc(r.Series, func(s Series) bool { return len(s.Samples) == 0 }) {
		return nil, fmt.Errorf("%s: a series has no samples", path)
	}
	return &r, nil
}
