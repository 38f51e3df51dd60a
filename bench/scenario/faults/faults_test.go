package faults

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestScenarios_AreWellFormed(t *testing.T) {
	seen := make(map[string]bool)
	for _, s := range all() {
		if seen[s.name] || s.summary == "" || s.run == nil {
			t.Errorf("%q is a duplicate or incomplete", s.name)
		}
		seen[s.name] = true
		if !s.exclusive && (s.smallDisks || s.caughtBy != "") {
			t.Errorf("%s changes its cluster, so it must be exclusive", s.name)
		}
	}
}

func TestSelectScenarios(t *testing.T) {
	named := selectScenarios(all()[:2], false)
	quick := selectScenarios(nil, false)
	everything := selectScenarios(nil, true)
	if len(named) != 2 || len(quick) == 0 || len(quick) >= len(everything) || len(everything) != len(all()) {
		t.Errorf("selected %d by name, %d by default and %d with -all", len(named), len(quick), len(everything))
	}
}

func TestVerdict_MutantNeedsItsOwnCheck(t *testing.T) {
	agreeFailed := map[string]error{"agree": errors.New("timeout")}
	for _, test := range []struct {
		failures map[string]error
		caughtBy string
		passes   bool
	}{
		{nil, "", true},
		{agreeFailed, "", false},
		{agreeFailed, "agree", true},
		{agreeFailed, "history", false},
		{nil, "history", false},
	} {
		if err := verdict(test.failures, test.caughtBy); (err == nil) != test.passes {
			t.Errorf("verdict(%v, %q) = %v", test.failures, test.caughtBy, err)
		}
	}
}

func TestCheckExitLog(t *testing.T) {
	for log, passes := range map[string]bool{
		"starting\nraft.db: disk full\n":                true,
		"starting\nraft.db: closed\n":                   false,
		"raft.db: disk full\n1\n2\n3\n4\n":              false,
		"panic: oops\n1\n2\n3\n4\nraft.db: disk full\n": false,
	} {
		if err := checkExitLog(log, "raft.db", "disk full"); (err == nil) != passes {
			t.Errorf("checkExitLog(%q) = %v", log, err)
		}
	}
}

func TestReportLeaks(t *testing.T) {
	use := func(pid int, goroutines, sockets, files float64) usage {
		counts := map[string]float64{"goroutines": goroutines, "sockets": sockets, "files": files}
		return usage{pids: []int{pid}, counts: counts}
	}
	memory := func(last float64) []float64 { return []float64{200, 200, last, last} }
	baseline := use(1, 400, 150, 85)
	for _, test := range []struct {
		final  usage
		memory []float64
		want   string
	}{
		{use(1, 439, 164, 93), memory(219), ""},
		{use(2, 400, 150, 85), memory(200), "same processes"},
		{use(1, 441, 150, 85), memory(200), "goroutines"},
		{use(1, 400, 166, 85), memory(200), "sockets"},
		{use(1, 400, 150, 94), memory(200), "files"},
		{baseline, memory(221), "memory"},
		{baseline, slices.Repeat([]float64{200}, 3), "only 3 faults"},
	} {
		var r report.Report
		reportLeaks(&r, baseline, test.final, test.memory)
		err := r.FailedChecks()
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("usage %v and memory %v: got %v, want %q", test.final, test.memory, err, test.want)
		}
	}
}
