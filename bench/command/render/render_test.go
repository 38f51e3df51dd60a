package render

import (
	"encoding/xml"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func sampleReport() *report.Report {
	r := report.New("bench <script>")
	r.Headlines = []string{"writes"}
	r.Load = &report.MachineLoad{OtherCPU: 80}
	r.Add("ours", report.Metric{Name: "writes"}.AtLeast(10), 7)
	r.Check("peer", "round 1", errors.New("the server has exited"))
	latency := report.Plot{Title: "Latency: a < b", X: "load", Y: "ms", LogX: true, LogY: true}
	r.AddCurve(report.Curve{Plot: latency, System: "ours", Label: "p99", Points: [][2]float64{{1, 0}, {9, 3}, {90, 4}}})
	r.AddCurve(report.Curve{Plot: latency, System: "peer", Points: [][2]float64{{5, 5}}})
	r.AddCurve(report.Curve{Plot: report.Plot{Title: "Flat"}, System: "ours", Points: [][2]float64{{0, 0}}})
	invisible := report.Plot{Title: "Invisible", LogY: true}
	r.AddCurve(report.Curve{Plot: invisible, System: "ours", Points: [][2]float64{{1, 0}}})
	return r
}

func TestSaveHTML_IsSelfContained(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "report.html")
	if err := SaveHTML(sampleReport(), path); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	page := string(content)
	for _, want := range []string{"The machine was busy", "MISSED", "the server has exited", "ours p99", "a &lt; b"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if count := strings.Count(page, "<svg"); count != 2 {
		t.Errorf("the page has %d plots, want the 2 that have visible points", count)
	}
	if match := regexp.MustCompile(`<script|<link|src=|href=|url\(|NaN`).FindString(page); match != "" {
		t.Errorf("the page contains %q", match)
	}
}

func TestDrawPlot_ShadesOnlyOnRequest(t *testing.T) {
	for until, want := range map[float64]bool{0: false, 2: true} {
		r, plot := report.New("bench"), report.Plot{ShadeUntil: until}
		r.AddCurve(report.Curve{Plot: plot, Points: [][2]float64{{-1, 5}, {3, 4}}})
		svg, err := drawPlot(r, plot)
		if got := strings.Contains(svg, "fill-opacity"); err != nil || got != want {
			t.Errorf("with ShadeUntil %v, got a shade: %v, and the error %v", until, got, err)
		}
	}
}

func TestDrawPlot_ColorsByLabelOnlyOnRequest(t *testing.T) {
	const secondColor = "#D55E00"
	for _, want := range []bool{false, true} {
		r, plot := report.New("bench"), report.Plot{ColorByLabel: want}
		for _, label := range []string{"node-1", "node-2"} {
			r.AddCurve(report.Curve{Plot: plot, Label: label, Points: [][2]float64{{0, 5}, {3, 4}}})
		}
		svg, err := drawPlot(r, plot)
		if got := strings.Contains(svg, secondColor); err != nil || got != want {
			t.Errorf("with ColorByLabel %v, got a second color: %v, and the error %v", want, got, err)
		}
	}
}

func TestSavePlots_WritesValidXML(t *testing.T) {
	dir := t.TempDir()
	if err := SavePlots(sampleReport(), dir); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(filepath.Join(dir, "latency-a-b.svg"))
	if err != nil {
		t.Fatal(err)
	}
	var root struct {
		XMLName xml.Name `xml:"http://www.w3.org/2000/svg svg"`
	}
	if err := xml.Unmarshal(content, &root); err != nil {
		t.Error(err)
	}
}
