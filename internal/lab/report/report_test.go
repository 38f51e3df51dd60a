package report

import (
	"errors"
	"math"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

func TestReport_Errors(t *testing.T) {
	metric := Metric{Name: "m"}
	for name, test := range map[string]struct {
		fill          func(*Report)
		misses, fails bool
	}{
		"median meets limit": {func(r *Report) { r.Add("s", metric.AtMost(2), 1, 2, 9) }, false, false},
		"above upper limit":  {func(r *Report) { r.Add("s", metric.AtMost(0), 1) }, true, false},
		"below lower limit":  {func(r *Report) { r.Add("s", metric.AtLeast(2), 1) }, true, false},
		"not a number":       {func(r *Report) { r.Add("s", metric, math.NaN()) }, false, true},
		"passed check":       {func(r *Report) { r.Check("s", "c", nil) }, false, false},
		"failed check":       {func(r *Report) { r.Check("s", "c", errors.New("no")) }, false, true},
	} {
		r := New("test")
		test.fill(r)
		path := filepath.Join(t.TempDir(), "report.json")
		if err := r.Save(path); err != nil {
			t.Fatal(err)
		}
		loaded, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		merged := New("test")
		merged.Merge(loaded)
		missed, failed := merged.MissedTargets(), merged.FailedChecks()
		if (missed != nil) != test.misses || (failed != nil) != test.fails || merged.String() != r.String() {
			t.Errorf("%s: missed %v, failed %v\n%s", name, missed, failed, merged)
		}
	}
}

func TestNumber(t *testing.T) {
	for value, want := range map[float64]string{0: "0", 0.01234: "0.0123", 12.34: "12.3", -123456.7: "-123,457"} {
		if got := Number(value); got != want {
			t.Errorf("Number(%v) = %q, want %q", value, got, want)
		}
	}
}

func TestRegressions_AreRelativeToReference(t *testing.T) {
	run := func(ours, reference float64) *Report {
		r := New("test")
		r.Add("ours", Metric{Name: "latency"}, ours)
		r.Add("reference", Metric{Name: "latency"}, reference)
		return r
	}
	if err := Regressions(run(1, 10), run(3, 30), "reference"); err != nil {
		t.Errorf("a slower machine counts as a regression: %v", err)
	}
	if Regressions(run(1, 10), run(2, 10), "reference") == nil {
		t.Error("a doubled latency was accepted")
	}
	if Regressions(run(1, 10), run(1, 10), "absent") == nil {
		t.Error("an empty comparison was accepted")
	}
	if table := Compare(run(1, 10), run(2, 10)).String(); !strings.Contains(table, "2.00") {
		t.Errorf("the ratio is missing:\n%s", table)
	}
}

func TestRegressions_IgnoreTailMetrics(t *testing.T) {
	run := func(slowest float64, isTail bool) *Report {
		r := New("test")
		r.Add("ours", Metric{Name: "median"}, 1)
		r.Add("reference", Metric{Name: "median"}, 1)
		r.Add("ours", Metric{Name: "slowest", IsTail: isTail}, slowest)
		r.Add("reference", Metric{Name: "slowest", IsTail: isTail}, 1)
		return r
	}
	if err := Regressions(run(1, true), run(10, true), "reference"); err != nil {
		t.Errorf("a tail metric counts as a regression: %v", err)
	}
	if Regressions(run(1, false), run(10, false), "reference") == nil {
		t.Error("the same change of an ordinary metric was accepted")
	}
}

func TestSeries_Percentile(t *testing.T) {
	series := Series{Samples: []float64{40, 10, 30, 20}}
	for percent, want := range map[float64]float64{0: 10, 50: 20, 51: 30, 99: 40, 100: 40} {
		if got := series.Percentile(percent); got != want {
			t.Errorf("Percentile(%v) = %v, want %v", percent, got, want)
		}
	}
}

func TestAddCurve_KeepsTheFirstRoundEvenIfTheShadeDiffers(t *testing.T) {
	var r Report
	r.AddCurve(Curve{Plot: Plot{Title: "Join", ShadeUntil: 3}})
	r.AddCurve(Curve{Plot: Plot{Title: "Join", ShadeUntil: 4}})
	if len(r.Curves) != 1 || r.Curves[0].ShadeUntil != 3 {
		t.Errorf("got %v, want only the first curve", r.Curves)
	}
}

func TestAddAdvantage(t *testing.T) {
	var r Report
	throughput := Metric{Name: "throughput", HigherIsBetter: true}
	r.Add("ours", throughput, 30)
	r.Add("peer", throughput, 10)
	r.Add("ours", Metric{Name: "outage"}, 40)
	r.Add("peer", Metric{Name: "outage"}, 20)
	r.AddAdvantage("ours", "peer", "throughput", 2)
	r.AddAdvantage("ours", "peer", "outage", 2)
	r.AddAdvantage("ours", "absent", "outage", 2)
	if len(r.Series) != 6 {
		t.Fatalf("got %d series, want 6", len(r.Series))
	}
	if s := r.Find("ours", "throughput, advantage over peer"); s.Median() != 3 || s.Missed() {
		t.Errorf("throughput: got %v, want a factor of 3 that meets the target", s)
	}
	if s := r.Find("ours", "outage, advantage over peer"); s.Median() != 0.5 || !s.Missed() {
		t.Errorf("outage: got %v, want a factor of 0.5 that misses the target", s)
	}
}

func TestString_PrintsDurabilityNextToFigures(t *testing.T) {
	var r Report
	r.SetDurability("store", "2 of 3 disks")
	r.Add("store", Metric{Name: "writes"}, 7)
	_, row, _ := strings.Cut(r.String(), "| store ")
	if !strings.Contains(row, "| 7 ") || !strings.Contains(row, "| 2 of 3 disks ") {
		t.Errorf("the report is:\n%s", &r)
	}
}

func TestString_ShowsOnlyHeadlines(t *testing.T) {
	r := Report{Headlines: []string{"writes", "lookup"}}
	r.SetDurability("ours", "3 disks")
	r.Add("ours", Metric{Name: "lookup", Unit: "ns"}, 30)
	r.Add("ours", Metric{Name: "detail"}, 1)
	r.Add("ours", Metric{Name: "writes", Unit: "ops/s"}, 1000, 2000, 9000)
	r.Add("peer", Metric{Name: "writes", Unit: "ops/s"}, 500)
	want := Table{
		{"median", "ours", "peer"},
		{"writes", "2,000 ops/s", "500 ops/s"},
		{"lookup", "30 ns", ""},
		{"an acknowledged write is on", "3 disks", ""},
	}
	if !strings.HasSuffix(r.String(), want.String()) {
		t.Errorf("got\n%s\nwant\n%s", &r, want)
	}
}

func TestLoad_WarnsOnlyAboutOtherPrograms(t *testing.T) {
	start := cpuSample{total: 5000, busy: 4000, own: 10, loadAverage: 1.5}
	for name, test := range map[string]struct {
		end  cpuSample
		want string
	}{
		"busy with the benchmark":  {cpuSample{total: 6000, busy: 4950, own: 940}, "other programs used 2 %"},
		"busy with other programs": {cpuSample{total: 6000, busy: 4950, own: 460}, "50 % of the CPU time. WARNING"},
	} {
		r := Report{Load: loadBetween(start, test.end)}
		text := r.String()
		wantWarning := strings.Contains(test.want, "WARNING")
		if !strings.Contains(text, test.want) || strings.Contains(text, "WARNING") != wantWarning {
			t.Errorf("%s: got %q, want %q", name, text, test.want)
		}
	}
	if load := loadBetween(cpuSample{}, cpuSample{}); load != nil {
		t.Errorf("a system without /proc has the load %v", load)
	}
}

func TestSampleCPU_CountsThisProcess(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc")
	}
	start := sampleCPU()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if now := sampleCPU(); now.own > start.own && now.busy > start.busy && now.total > start.total {
			return
		}
	}
	t.Errorf("the counters went from %+v to %+v", start, sampleCPU())
}
