package figures

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
)

func sample() *Report {
	r := &Report{Charts: []Chart{{Figure: "kill_ms", Logarithmic: true}, {Figure: "writes"}, {Figure: "nothing"}}}
	r.Add(Entry{Name: Ours, Setting: "table"}, map[string]float64{"kill_ms": 40, "writes": 20000, "lost": 0}, nil)
	r.Add(Entry{Name: Ours, Setting: "table"}, map[string]float64{"kill_ms": 60, "writes": 22000, "lost": 0}, nil)
	r.Add(Entry{Name: "peer", Setting: "fast"}, map[string]float64{"kill_ms": 4000, "lost": 3}, nil)
	r.Add(Entry{Name: "peer", Setting: "fast"}, map[string]float64{"lost": 2}, errors.New("it fell over"))
	return r
}

// TestReportSaysWhatHappened: medians and ranges, the sum of what was lost, and trials that failed.
func TestReportSaysWhatHappened(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	const page = `{{range .Systems}}{{.Name}} {{.Cell "kill_ms"}} {{.Cell "writes"}} {{.Sum "lost"}} {{.Failed}};{{end}}`
	if err := sample().Page(&b, page); err != nil {
		t.Fatal(err)
	}
	if want := "ClusterKit 50 (40–60) 21,000 (20,000–22,000) 0 [];peer 4,000 – 5 [it fell over];"; b.String() != want {
		t.Errorf("got  %s\nwant %s", &b, want)
	}
}

func TestLine(t *testing.T) {
	t.Parallel()
	r := &Report{}
	for _, n := range []float64{10, 30} {
		if got := r.Line("cost", "nodes", 1000); got != "–" {
			t.Errorf("a line through less than two points is at %s", got)
		}
		r.Add(Entry{Setting: number(n)}, map[string]float64{"nodes": n, "cost": 5 + n/2}, nil)
	}
	r.Add(Entry{Setting: "failed"}, map[string]float64{"nodes": 100}, nil)
	if got := r.Line("cost", "nodes", 1000); got != "505" {
		t.Errorf("5 + 1000/2 is %s", got)
	}
}

// TestPlotFits: it is XML, and no bar leaves its chart, whatever the figures.
func TestPlotFits(t *testing.T) {
	t.Parallel()
	r := sample()
	var b strings.Builder
	if err := r.Page(&b, plot); err != nil {
		t.Fatal(err)
	}
	for d := xml.NewDecoder(strings.NewReader(b.String())); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	kills := r.Panels()[0].Bars
	if kills[0].Width <= 0 || kills[0].Width >= kills[1].Width || kills[1].Width != barWidth {
		t.Errorf("50 ms has a bar of %d, 4 s one of %d, at most %d", kills[0].Width, kills[1].Width, barWidth)
	}
}

// TestCheck: a slower machine is no news, nor is noise; a ratio that leaves it is.
func TestCheck(t *testing.T) {
	t.Parallel()
	run := func(machine float64, costs, speeds []float64) *Report {
		r := &Report{}
		for i := range costs {
			r.Add(Entry{Name: "peer", Setting: "fast"},
				map[string]float64{"cost": 100 * machine, "speed": 1000 / machine}, nil)
			r.Add(Entry{Name: Ours, Setting: "table"},
				map[string]float64{"cost": costs[i] * machine, "speed": speeds[i] / machine}, nil)
		}
		return r
	}
	before := run(1, []float64{50, 55, 60}, []float64{4000, 4400, 4100})
	for _, c := range []struct {
		name string
		now  *Report
		ok   bool
	}{
		{"a machine of a third of the speed", run(3, []float64{50, 55, 60}, []float64{4000, 4400, 4100}), true},
		{"within the noise", run(1, []float64{63, 70, 75}, []float64{3600, 3700, 3800}), true},
		{"noise of its own", run(1, []float64{70, 90, 140}, []float64{4000, 4400, 4100}), true},
		{"better", run(1, []float64{10, 11, 12}, []float64{9000, 9100, 9000}), true},
		{"twice the cost", run(1, []float64{100, 110, 120}, []float64{4000, 4400, 4100}), false},
		{"half the speed", run(1, []float64{50, 55, 60}, []float64{2000, 2200, 2100}), false},
		{"nothing in common", &Report{}, false},
	} {
		var b strings.Builder
		if err := c.now.Check(&b, before, "peer, fast", []string{"cost"}, []string{"speed"}); (err == nil) != c.ok {
			t.Errorf("%s: %v\n%s", c.name, err, &b)
		}
	}
}
