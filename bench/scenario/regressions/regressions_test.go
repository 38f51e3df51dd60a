package regressions

import (
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// halveSpeed makes every sample twice as bad.
func halveSpeed(series *report.Series) {
	for i := range series.Samples {
		if series.HigherIsBetter {
			series.Samples[i] /= 2
		} else {
			series.Samples[i] *= 2
		}
	}
}

// loadRuns returns the samples of all published runs of a step.
func loadRuns(t *testing.T, step string) *report.Report {
	t.Helper()
	files, err := filepath.Glob("../../results/" + step + ".*json")
	if err != nil {
		t.Fatal(err)
	}
	all := new(report.Report)
	for _, file := range files {
		run, err := report.Load(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Merge(run)
	}
	return all
}

func TestChecks_TellARegressionFromASlowerMachine(t *testing.T) {
	for _, c := range Checks {
		t.Run(c.Title, func(t *testing.T) {
			run := loadRuns(t, c.Step)
			if _, ok := run.Advantage(c.System, c.Peer, c.Metric); !ok {
				t.Fatalf("the results lack %q: run bench/report.sh %s", c.Metric, c.Step)
			}
			// The page shows this verdict. To demand a pass here would be to publish only the good runs.
			passes := c.Verify(run) == nil
			halveSpeed(run.Find(c.System, c.Metric))
			if c.Verify(run) == nil {
				t.Error("half of the published speed passes: raise the minimum")
			}
			halveSpeed(run.Find(c.Peer, c.Metric))
			if err := c.Verify(run); (err == nil) != passes {
				t.Errorf("a slower machine changes the verdict to %v", err)
			}
		})
	}
}

func TestVerify_FailsWithoutThePeer(t *testing.T) {
	c, run := Checks[0], report.New("bench")
	run.Add(c.System, report.Metric{Name: c.Metric}, 1)
	if c.Verify(run) == nil {
		t.Error("a run without the peer has passed")
	}
}
