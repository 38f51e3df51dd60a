package scenario

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

func TestShares_FollowTheCounters(t *testing.T) {
	var scraped scrapes
	for second, served := range []map[string]float64{
		{"old": 1000},
		{"old": 1100},
		{"old": 1175, "new": 25},
		{"new": 75}, // The old node does not respond.
		{"old": 1275, "new": 125},
		{"old": 1275, "new": 125}, // No request completes.
	} {
		scraped = append(scraped, scrape{at: time.Unix(int64(second), 0), served: served})
	}
	slow := scrape{at: time.Unix(6, 0), took: time.Second, served: map[string]float64{"old": 1325, "new": 225}}
	scraped = append(scraped, slow)
	for id, want := range map[string][][2]float64{
		"old": {{-0.5, 100}, {0.5, 75}, {2, 50}},
		"new": {{-0.5, 0}, {0.5, 25}, {2, 50}},
	} {
		if got := scraped.shares(id, time.Unix(1, 0)); !slices.Equal(got, want) {
			t.Errorf("%s node: got %v, want %v", id, got, want)
		}
	}
}

func TestSuspensions_FailTheJoinEvenIfTheyHaveEnded(t *testing.T) {
	for want, gauge := range map[float64][]float64{0: {0, 0}, 1: {0, 1, 1, 0}, 3: {0, 2, 1, 2, 0}} {
		var scraped scrapes
		for _, suspended := range gauge {
			scraped = append(scraped, scrape{suspended: suspended})
		}
		run, got := report.New("join"), scraped.countSuspensions()
		reportSuspensions(&command.Trial{Env: &command.Env{Report: run}}, got)
		if err := run.FailedChecks(); got != want || (err != nil) != (want > 0) {
			t.Errorf("%v: got %v suspensions and the error %v, want %v", gauge, got, err, want)
		}
	}
}
