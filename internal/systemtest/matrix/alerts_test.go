package matrix

import (
	"context"
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

var promtoolFlag = flag.String("promtool", "", "the path of promtool, which TestAlerts needs")

const (
	// pageLimit is how long calls may keep failing without a page: the minute of the rules, one scrape, and the time
	// that a node needs to notice.
	pageLimit = 90 * time.Second
	// resolveLimit is how long a page may last after the last failed call. The rules look back two minutes.
	resolveLimit = 2*time.Minute + 2*scrapeInterval
	probePeriod  = 4 * time.Second
	// outageGap is the longest time between two failed calls of one outage.
	outageGap = probePeriod + callLimit
)

// The queries have a result if the alerts are wrong.
const (
	pages       = `ALERTS{severity="critical", alertstate="firing", alertname!="ClusterKitDataLost"}`
	doesNotPage = `absent(` + pages + `)`
	reportsLoss = `ALERTS{alertstate="firing", alertname="ClusterKitDataLost"}`
	missesLoss  = `absent(` + reportsLoss + `)`
	// mayPage includes what would page if it lasted. Most events are over within a minute, but not in a large cluster.
	// ClusterKitCallsFail also counts requests that were retried, and one burst of those keeps it pending for 2 min.
	mayPage = `ALERTS{severity="critical", alertname!~"ClusterKitDataLost|ClusterKitCallsFail"}
		or count_over_time(ALERTS{alertname="ClusterKitCallsFail"}[3m]) > 9
		or job_kind_name_severity:clusterkit_problems:max{severity="critical"}`
)

// shortAlertCells are the cells of TestAlerts in the short run, and whether their calls keep failing.
var shortAlertCells = map[string]bool{
	"tables/kill-leader/3-nodes":                  false,
	"tables/rolling-restart/3-nodes":              false,
	"routes/blue-green/3-nodes":                   false,
	"memory-machines/rollout-opens-less/3-nodes":  false,
	"tables/lost-quorum/3-nodes":                  true,
	"tables/older-than-learner/3-nodes":           true,
	"volatile-hooks/power-failure/3-nodes":        true,
	"durable-hooks/all-stores-down/3-nodes":       true,
	"durable-hooks/all-promotions-hang/3-nodes":   true,
	"routes/follower-delay-grows/3-nodes":         true,
	"routes/hang-follower/3-nodes":                true,
	"routes/cut-between-followers/3-nodes":        true,
	"memory-machines/rollout-cannot-open/1-nodes": true,
}

// TestAlerts gives the metrics of each cell to the rules in deploy/monitoring. The events of TestMatrix repair a fault
// within seconds. Here the operator does nothing while calls fail, until a page is due.
func TestAlerts(t *testing.T) {
	if *promtoolFlag == "" {
		t.Skip("`scripts/test.sh alerts` runs this: it needs promtool")
	}
	for _, f := range features {
		for _, e := range events {
			for _, size := range clusterSizes {
				name := cellName(f, e, size)
				hasOutage, isShort := shortAlertCells[name]
				if e.whyNot(f, size) != "" || !isShort && (testing.Short() || size != e.shortSize) {
					continue
				}
				t.Run(name, func(cell *testing.T) {
					cell.Parallel()
					m := playWithMonitor(cell, f, size, e)
					if got := slices.ContainsFunc(m.scrapes, scrape.isPageDue); isShort && got != hasOutage {
						cell.Errorf("calls keep failing: got %t, want %t", got, hasOutage)
					}
					// promtool runs after all cells. A new process shares our file locks for a moment, and that can
					// be seconds for a node that restarts in virtual time.
					t.Cleanup(func() { m.expectNoResult(t, name, wrongAlerts(m.scrapes, e.isPlanned)) })
				})
			}
		}
	}
}

// After a loss, a restart of all nodes and a split must not look like another one.
func TestAlerts_OldLossStaysOld(t *testing.T) {
	if *promtoolFlag == "" {
		t.Skip("`scripts/test.sh alerts` runs this: it needs promtool")
	}
	m := newMonitor(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, featureNamed("tables"), 3, 1, *leaseFlag)
		w.play(eventNamed("promote"))
		defer m.watch(w)()
		w.play(eventNamed("power-failure"))
		w.play(eventNamed("split"))
	})
	if m.scrapes[0].losses == 0 {
		t.Fatal("the first event has lost nothing")
	}
	m.expectNoResult(t, "an old loss", wrongAlerts(m.scrapes, false))
}

// A node that leaves gives up its lease before its last requests end. The scrapes of TestAlerts rarely hit that time.
func TestLeave_DoesNotLookLikeACut(t *testing.T) {
	t.Parallel()
	m := newMonitor(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, featureNamed("routes"), 5, 1, *leaseFlag)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			for wakeup.Sleep(ctx, 100*time.Millisecond) {
				m.scrape(w)
			}
		}()
		w.leave(w.followers()[0])
	})
	for _, s := range m.scrapes {
		for series, value := range s.samples {
			target, found := strings.CutPrefix(strings.TrimSuffix(series, "}"), "clusterkit_expects_calls")
			noQuorum := "clusterkit_problems" + target + `kind="no_quorum",name="",severity="critical"}`
			if found && value == "1" && s.samples[noQuorum] != "0" {
				t.Fatalf("%s is 1, although the node has no quorum", series)
			}
		}
	}
}

func playWithMonitor(t *testing.T, f feature, size int, e event) *monitor {
	m := newMonitor(t)
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t, f, size, 1, *leaseFlag)
		defer m.watch(w)()
		w.play(e)
	})
	return m
}

// wrongAlerts returns the queries that must have no result, for each scrape.
func wrongAlerts(scrapes []scrape, isPlanned bool) (queries [][]string) {
	for _, s := range scrapes {
		wrong := []string{reportsLoss}
		if s.losses > scrapes[0].losses {
			wrong = []string{missesLoss}
		}
		switch {
		case s.isPageDue():
			wrong = append(wrong, doesNotPage)
		case s.isInOutage: // A page may come early, and take a moment to end.
		case isPlanned && !s.mayFail:
			wrong = append(wrong, mayPage)
		default:
			wrong = append(wrong, pages)
		}
		queries = append(queries, wrong)
	}
	return queries
}
