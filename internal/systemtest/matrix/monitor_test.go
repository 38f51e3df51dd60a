package matrix

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	rulesFile      = "../../../deploy/monitoring/alerts.yml"
	scrapeInterval = 15 * time.Second
)

// monitor records what Prometheus would scrape, next to what the callers see. As on Kubernetes, each process has a new
// address, and its target vanishes when it ends. That leaves the rules the least to go by.
type monitor struct {
	rules   string
	scrapes []scrape

	mu sync.Mutex
	// firstFailure and lastFailure are the times of the first and the last failed call of the latest outage.
	firstFailure, lastFailure time.Time
}

// scrape is one moment of a world.
type scrape struct {
	// samples has the value of each series that the rules use.
	samples map[string]string
	// losses is the mean of Partition.Losses, or 0 without a quorum.
	losses float64
	// isInOutage means that a call has failed within resolveLimit, and mayFail that a planned event allows that.
	isInOutage, mayFail bool
	// outage is for how long calls have been failing, or 0 if no later call shows that they still do.
	outage time.Duration
	at     time.Time
}

func (s scrape) isPageDue() bool { return s.outage >= pageLimit }

func newMonitor(t *testing.T) *monitor {
	rules, err := os.ReadFile(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	return &monitor{rules: string(rules)}
}

// watch scrapes the processes of w. The result ends that after one more scrape.
func (m *monitor) watch(w *world) (stop func()) {
	w.monitor = m
	m.scrape(w)
	ctx, cancel := context.WithCancel(context.Background())
	var scraper sync.WaitGroup
	scraper.Go(func() {
		for wakeup.Sleep(ctx, scrapeInterval) {
			m.scrape(w)
		}
	})
	return func() {
		time.Sleep(scrapeInterval)
		cancel()
		scraper.Wait()
	}
}

// sampleLine matches the name, the labels and the value of a sample in the text format of Prometheus.
var sampleLine = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)

func (m *monitor) scrape(w *world) {
	s := scrape{samples: make(map[string]string), mayFail: w.load.mayFail.Load(), at: time.Now()}
	for key, address := range w.addresses.Range {
		node := key.(*clusterkit.ClusterKit)
		select {
		case <-node.Done():
			continue
		default:
		}
		response := httptest.NewRecorder()
		node.Handler().ServeHTTP(response,
			httptest.NewRequestWithContext(w.t.Context(), http.MethodGet, "http://localhost/metrics", nil))
		if response.Code != http.StatusOK {
			w.t.Errorf("GET /metrics of %s: status %d: %s", address, response.Code, response.Body)
		}
		target := fmt.Sprintf(`job="matrix",instance=%q`, address)
		s.samples["up{"+target+"}"] = "1"
		for _, match := range sampleLine.FindAllStringSubmatch(response.Body.String(), -1) {
			if name, labels, value := match[1], match[2], match[3]; strings.Contains(m.rules, name) {
				s.samples[name+"{"+target+","+labels+"}"] = value
			}
		}
		if !node.Health().Has(topology.ProblemNoQuorum) {
			s.losses = max(s.losses, meanLosses(node.Snapshot()))
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s.isInOutage = time.Since(m.lastFailure) <= resolveLimit
	m.scrapes = append(m.scrapes, s)
}

func meanLosses(t *clusterkit.Topology) float64 {
	var sum uint64
	for _, p := range t.Partitions {
		sum += p.Losses
	}
	return float64(sum) / float64(max(1, len(t.Partitions)))
}

// recordFailure notes that a call has failed which began at the given time. The monitor may be nil.
func (m *monitor) recordFailure(began time.Time) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.lastFailure) > outageGap {
		m.firstFailure = time.Now()
	}
	m.lastFailure = time.Now()
	for i, s := range m.scrapes {
		if s.at.After(m.firstFailure) && s.at.Before(began) {
			m.scrapes[i].outage = s.at.Sub(m.firstFailure)
		}
	}
}

// awaitPage returns when calls no longer fail, or when they have failed for so long that a page was due. The monitor
// may be nil.
func (m *monitor) awaitPage() {
	for m != nil && m.isOutageYoung() {
		time.Sleep(time.Second)
	}
}

func (m *monitor) isOutageYoung() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.lastFailure) <= outageGap &&
		m.lastFailure.Sub(m.firstFailure) <= pageLimit+scrapeInterval+callLimit
}

// series returns the values of each series in the notation of promtool.
func (m *monitor) series() map[string]string {
	all := make(map[string]string)
	for _, s := range m.scrapes {
		for name := range s.samples {
			all[name] = ""
		}
	}
	for name := range all {
		var values []string
		for _, s := range m.scrapes {
			values = append(values, cmp.Or(s.samples[name], "stale"))
		}
		all[name] = strings.Join(values, " ")
	}
	return all
}

// expectNoResult lets promtool evaluate the rules, and then queries[i] at the time of scrape i.
func (m *monitor) expectNoResult(t *testing.T, cell string, queries [][]string) {
	t.Helper()
	type object = map[string]any
	var input, checks []object
	var problems []string
	for name, values := range m.series() {
		input = append(input, object{"series": name, "values": values})
		if strings.HasPrefix(name, "clusterkit_problems") && strings.ContainsAny(values, "123456789") {
			problems = append(problems, name+" "+values)
		}
	}
	for i := range queries {
		for _, query := range queries[i] {
			checks = append(checks, object{"expr": query, "eval_time": (time.Duration(i) * scrapeInterval).String()})
		}
	}
	rules, err := filepath.Abs(rulesFile)
	panicOn(err)
	test, err := json.Marshal(object{ // JSON is valid YAML.
		"rule_files": []string{rules}, "evaluation_interval": scrapeInterval.String(),
		"tests": []object{{"interval": scrapeInterval.String(), "input_series": input, "promql_expr_test": checks}},
	})
	panicOn(err)
	path := filepath.Join(t.TempDir(), "test.yml")
	panicOn(os.WriteFile(path, test, 0o600))
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // That of t has ended in a cleanup.
	defer cancel()
	if out, err := exec.CommandContext(ctx, *promtoolFlag, "test", "rules", path).CombinedOutput(); err != nil {
		t.Errorf("%s: the alerts are wrong (times count from the start of the event): %v\n%s%s",
			cell, err, out, strings.Join(problems, "\n"))
	}
}
