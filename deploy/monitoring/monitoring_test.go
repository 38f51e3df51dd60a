// Package monitoring tests the Prometheus configuration and alert rules in this directory, which
// docs/monitoring.md describes. The tests run a real Prometheus against a cluster and kill nodes. Run them
// with `scripts/test.sh alerts monitoring`.
package monitoring

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var (
	node       = flag.String("node", "", "path of the node binary (examples/tableserver)")
	prometheus = flag.String("prometheus", "", "path of the prometheus binary")
	haproxy    = flag.String("haproxy", "", "path of the haproxy binary")
)

// promServer is a Prometheus process that scrapes a cluster.
type promServer struct {
	t          *testing.T
	ctx        context.Context
	url        string
	process    *os.Process
	configFile string
}

// pages selects the alerts that page. ClusterKitCallsFail needs longer than these tests run.
const pages = `ALERTS{severity="critical", alertstate="firing"}`

// TestAlerts_FireAndResolve follows a cluster through the loss of a node, a power failure after which one node returns,
// and its recovery. It also checks the metrics of a table under load, and the queries of the dashboard.
func TestAlerts_FireAndResolve(t *testing.T) {
	c, prom := startMonitoredCluster(t)
	nodes := c.Nodes()
	startLoad(t, prom.ctx, nodes[0])
	prom.checkTables()

	must(t, nodes[2].Kill())
	prom.awaitQuery(`job_kind_name_severity:clusterkit_problems:max{severity="degraded", kind="node_down"}`)
	for _, expr := range prom.dashboardQueries() {
		if strings.Contains(expr, "clusterkit_failover") {
			prom.awaitQuery("(" + expr + ") > 0")
		}
	}
	must(t, nodes[1].Kill())
	prom.awaitQuery(`ALERTS{alertname="ClusterKitCallsFail", table="kv"}`)
	must(t, nodes[0].Kill())
	must(t, nodes[0].Start())
	prom.awaitPage("ClusterKitDown")

	must(t, nodes[1].Start())
	must(t, nodes[2].Start())
	prom.awaitQuery(`absent(ALERTS{alertname=~"ClusterKit(Down|Critical|Degraded|NodeMissing|DataLost)"})`)
}

// Prometheus 2.42 keeps the last values of a target that exceeds its sample_limit. They always say "healthy".
func TestAlerts_StaleValuesHideNothing(t *testing.T) {
	c, prom := startMonitoredCluster(t)
	prom.limitSamples()
	startLoad(t, prom.ctx, c.Nodes()[0]) // The first requests to a table add series on all nodes.
	prom.awaitPage("ClusterKitDown")
	if prom.query("count_over_time(clusterkit_build_info[2m])", "") == "" {
		t.Error("the page came over two minutes after the last scrape")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// needPrograms skips the test unless flags have named all programs. It returns a context that limits the test.
func needPrograms(t *testing.T, timeout time.Duration, programs ...string) context.Context {
	if slices.Contains(programs, "") {
		t.Skip("`scripts/test.sh alerts monitoring` runs this: it needs other programs, such as Prometheus")
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(name)
	must(t, err)
	return string(content)
}

// startMonitoredCluster returns when Prometheus has scraped three healthy nodes, with the configuration in this
// directory.
func startMonitoredCluster(t *testing.T) (*cluster.Cluster, *promServer) {
	ctx := needPrograms(t, 5*time.Minute, *node, *prometheus)
	c, err := cluster.New(ctx, *node, cluster.Spec{Dir: t.TempDir(), Nodes: 3, Partitions: 16, Secret: true})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	must(t, c.Form(ctx))
	config := strings.Replace(readFile(t, "prometheus.yml"), "clusterkit-ca.pem", c.CAFile(), 1)
	for i, n := range c.Nodes() {
		config = strings.Replace(config, fmt.Sprintf("10.0.0.%d:8080", i+1), n.Addr(cluster.HTTP), 1)
	}
	prom := startPrometheus(t, ctx, t.TempDir(), config)
	prom.awaitQuery(`job:clusterkit_quorum:bool == 1 and on () sum(up) == 3 unless on () ALERTS`)
	return c, prom
}

// reservePorts returns a node that is never started. No other test gets its ports.
func reservePorts(t *testing.T) *cluster.Node {
	t.Helper()
	reserved, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, 1)
	must(t, err)
	t.Cleanup(reserved.Close)
	return reserved
}

// startPrometheus writes a configuration and our rules into dir, and starts Prometheus. Their intervals become 1 s.
func startPrometheus(t *testing.T, ctx context.Context, dir, config string) *promServer {
	t.Helper()
	for name, text := range map[string]string{"prometheus.yml": config, "alerts.yml": readFile(t, "alerts.yml")} {
		text = strings.ReplaceAll(text, "interval: 15s", "interval: 1s")
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	reserved := reservePorts(t)
	configFile := filepath.Join(dir, "prometheus.yml")
	cmd := exec.CommandContext(ctx, *prometheus, "--config.file="+configFile,
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+reserved.Addr(cluster.HTTP))
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
		_ = log.Close()
		if b, err := os.ReadFile(log.Name()); t.Failed() && err == nil {
			t.Logf("Prometheus log:\n%s", b)
		}
	})
	return &promServer{
		t: t, ctx: ctx, url: "http://" + reserved.Addr(cluster.HTTP), process: cmd.Process, configFile: configFile,
	}
}

// limitSamples sets a sample_limit that the nodes just meet.
func (prom *promServer) limitSamples() {
	config, err := os.ReadFile(prom.configFile)
	must(prom.t, err)
	config = fmt.Appendf(config, "    sample_limit: %s\n", prom.query("max(scrape_samples_scraped)", ""))
	must(prom.t, os.WriteFile(prom.configFile, config, 0o600))
	must(prom.t, prom.process.Signal(syscall.SIGHUP))
}

// awaitQuery polls Prometheus until the result of a query is not empty.
func (prom *promServer) awaitQuery(expr string) {
	prom.t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for prom.query(expr, "") == "" {
		alerts := prom.query("ALERTS", "alertname")
		select {
		case <-tick.C:
		case <-prom.ctx.Done():
			prom.t.Fatalf("timed out waiting for a result of %s; the alerts are %q", expr, alerts)
		}
	}
}

// awaitPage waits until an alert pages, and checks that it is the only one.
func (prom *promServer) awaitPage(want string) {
	prom.t.Helper()
	prom.awaitQuery(pages)
	if got := prom.query(pages, "alertname"); got != want {
		prom.t.Errorf("got the pages %q, want %s", got, want)
	}
}

// query evaluates a PromQL expression and returns the sample values, separated by spaces. If label is
// not empty, it returns that label's values instead.
func (prom *promServer) query(expr, label string) string {
	req, err := http.NewRequestWithContext(prom.ctx, http.MethodGet,
		prom.url+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		prom.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "" // Prometheus is still starting
	}
	defer func() { _ = resp.Body.Close() }()
	var response struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&response); err != nil {
		return ""
	}
	var out []string
	for _, r := range response.Data.Result {
		if label != "" {
			out = append(out, r.Metric[label])
		} else {
			out = append(out, fmt.Sprint(r.Value[1]))
		}
	}
	return strings.Join(out, " ")
}
