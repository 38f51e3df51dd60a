package http

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

func TestMetricsAreWellFormed(t *testing.T) {
	t.Parallel()
	h := handler(newFake())
	get(h, "/cluster")
	do(h, "BREW", "/cluster", "")
	get(h, "/nothing")
	do(h, "GET", "/cluster", strings.Repeat("x", 5000))
	get(h, "/partitions/key?key=panic")
	body := get(h, "/metrics").Body.String()
	for _, want := range []string{
		`clusterkit_members{state="active"} 2`,
		`clusterkit_members{state="down"} 0`,
		`clusterkit_partitions{state="degraded"} 1`,
		`clusterkit_partitions_unassigned 0`,
		`clusterkit_node_partitions{role="primary"} 1`,
		`clusterkit_node_partitions{role="learner"} 1`,
		`clusterkit_topology_version 4`,
		`clusterkit_hook_failures_total 1`,
		`clusterkit_raft_is_leader 1`,
		`clusterkit_raft_state{state="leader"} 1`,
		`clusterkit_raft_peers{suffrage="nonvoter"} 2`,
		`clusterkit_ready{check="member"} 1`,
		`clusterkit_watch_subscribers 0`,
		`clusterkit_imbalance_ratio{of="primaries"} 1`,
		`clusterkit_http_requests_total{code="200",method="GET",route="/cluster"} 1`,
		`clusterkit_http_requests_total{code="405",method="other",route="/cluster"} 1`,
		`clusterkit_http_requests_total{code="404",method="GET",route="(unknown)"} 1`,
		`clusterkit_http_requests_total{code="413",method="GET",route="(refused)"} 1`,
		`clusterkit_http_requests_total{code="500",method="GET",route="/partitions/key"} 1`,
	} {
		if !strings.Contains(body, want+"\n") {
			t.Errorf("no %s in\n%s", want, body)
		}
	}
	problems, err := testutil.GatherAndLint(h.metrics.registry)
	if err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
	for line := range strings.Lines(body) {
		if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "clusterkit_") {
			t.Errorf("a foreign metric: %s", line)
		}
	}
}

// TestMetricsBeforeThereIsACluster: a scrape never fails.
func TestMetricsBeforeThereIsACluster(t *testing.T) {
	t.Parallel()
	f := unfounded()
	f.ready = []Check{{Name: "member"}, {Name: "member"}}
	if w := get(handler(f), "/metrics"); w.Code != 200 ||
		!strings.Contains(w.Body.String(), "clusterkit_topology_version 0") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// TestMonitoringAsksForWhatThereIs: a rule over a metric that does not exist never fires.
func TestMonitoringAsksForWhatThereIs(t *testing.T) {
	t.Parallel()
	f := newFake()
	f.certs = map[string]time.Duration{"node.pem": time.Hour}
	h := handler(f)
	get(h, "/cluster")
	strangers.New("HTTPAddr", 1, slog.New(slog.DiscardHandler))
	there := get(h, "/metrics").Body.String()
	name := regexp.MustCompile(`[a-z:]*clusterkit_[a-z_]+`) // with a colon it is a rule's
	files, err := filepath.Glob("../deploy/monitoring/*.[yj]*")
	if err != nil || len(files) < 4 {
		t.Fatalf("%v, %v", files, err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, metric := range name.FindAllString(string(b), -1) {
			if !strings.Contains(metric, ":") && !strings.Contains(there, "\n"+metric) {
				t.Errorf("%s asks for %s, which /metrics does not have", file, metric)
			}
		}
	}
}

// TestStrangersHaveMetricsOfNow: they may share what is gathered (strangers.Shared), and
// nobody is told what was so before he asked.
func TestStrangersHaveMetricsOfNow(t *testing.T) {
	t.Parallel()
	f := newFake()
	gathered := 0
	f.lease = func() Lease { gathered++; return Lease{} }
	h := handler(f)
	for range 3 {
		before := gathered
		p := h.metrics.shared.Answer(new(http.Request))
		if p.Status != 200 || !strings.HasPrefix(p.Header().Get("Content-Type"), "text/plain") ||
			!strings.Contains(string(p.Body), "\nclusterkit_lease_valid 0\n") {
			t.Errorf("%d %v: %.300s", p.Status, p.Header(), p.Body)
		}
		if gathered == before {
			t.Error("an answer is older than the question")
		}
	}
}

// TestWithoutAQuorum: what was known of others is not shown as what is.
func TestWithoutAQuorum(t *testing.T) {
	t.Parallel()
	f := newFake()
	f.lease = func() Lease { return Lease{} }
	h := handler(f)
	for path, wants := range map[string][]string{
		"/metrics": {
			`clusterkit_members{state="active"} 0`, `clusterkit_members{state="unknown"} 2`,
			`clusterkit_partitions{state="unknown"} 2`,
		},
		"/health/detailed": {
			`"nodes":{"active":0,"down":0,"known":2,"unknown":2}`, `"partitions":{"unknown":2}`,
			`"status":"no_quorum"`,
		},
	} {
		for _, want := range wants {
			if body := get(h, path).Body.String(); !strings.Contains(body, want) {
				t.Errorf("%s: no %s in\n%s", path, want, body)
			}
		}
	}
}
