// Package monitoring tests the Prometheus configuration and alert rules in this directory, which
// docs/monitoring.md describes. The test runs a real Prometheus against a cluster and kills nodes. Run it
// with `scripts/test.sh monitoring`.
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
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var (
	node       = flag.String("node", "", "path of the node binary (examples/tableserver)")
	prometheus = flag.String("prometheus", "", "path of the prometheus binary")
)

// promServer is a Prometheus process that scrapes a cluster.
type promServer struct {
	t   *testing.T
	ctx context.Context
	url string
}

// TestAlerts_FireAndResolve checks that a healthy cluster raises no alert, that alerts appear when a
// node dies and when the quorum is lost, and that they resolve after recovery. It also checks the metrics of a
// table under load, and the queries of the dashboard.
func TestAlerts_FireAndResolve(t *testing.T) {
	if *node == "" || *prometheus == "" {
		t.Skip("`scripts/test.sh monitoring` runs this: it needs a node program and Prometheus")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c, err := cluster.New(ctx, *node, cluster.Spec{Dir: t.TempDir(), Nodes: 3, Partitions: 16, Replicas: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Form(ctx); err != nil {
		t.Fatal(err)
	}
	prom := startPrometheus(t, ctx, c)
	prom.await("all partitions to be served", func(served string, alerts []string) bool {
		return served == "1" && len(alerts) == 0
	})
	startLoad(t, ctx, c.Nodes()[0])
	prom.checkTables()

	for i, want := range []string{"ClusterKitNodeDown", "ClusterKitPartitionsNotServed"} {
		if err := c.Nodes()[2-i].Kill(); err != nil {
			t.Fatal(err)
		}
		prom.await(want, func(_ string, alerts []string) bool { return slices.Contains(alerts, want) })
	}
	for _, expr := range prom.dashboardQueries() {
		if strings.Contains(expr, "clusterkit_failover") {
			prom.awaitQuery("(" + expr + ") > 0")
		}
	}
	prom.awaitQuery(`ALERTS{alertname="ClusterKitTableCallsFail", table="kv"}`)
	for _, n := range c.Nodes()[1:] {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	prom.await("the alerts to resolve", func(served string, alerts []string) bool {
		return served == "1" && len(alerts) == 0
	})
}

// startPrometheus starts Prometheus with the configuration in this directory, modified to scrape the
// nodes of c every second.
func startPrometheus(t *testing.T, ctx context.Context, c *cluster.Cluster) *promServer {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"prometheus.yml", "alerts.yml"} {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.ReplaceAll(string(b), "_interval: 15s", "_interval: 1s")
		for i, n := range c.Nodes() {
			text = strings.Replace(text, fmt.Sprintf("10.0.0.%d:8080", i+1), n.Addr(cluster.HTTP), 1)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	spare, err := c.AddNode(ctx) // never started; Prometheus uses its free HTTP address
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, *prometheus, "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+spare.Addr(cluster.HTTP))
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
	return &promServer{t: t, ctx: ctx, url: "http://" + spare.Addr(cluster.HTTP)}
}

// await polls Prometheus until ok returns true. ok receives the fraction of partitions that are
// served, and the names of the pending and firing alerts. It omits the alerts about tables, which depend on the
// speed of the machine and on the last minutes.
func (prom *promServer) await(what string, ok func(served string, alerts []string) bool) {
	prom.t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		served := prom.query("job:clusterkit_partitions_served:ratio", "")
		alerts := strings.Fields(prom.query(`ALERTS{alertname!~"ClusterKit(Table|Replica|Storage).*"}`, "alertname"))
		if ok(served, alerts) {
			return
		}
		select {
		case <-tick.C:
		case <-prom.ctx.Done():
			prom.t.Fatalf("timed out waiting for %s: served ratio %s, alerts %v", what, served, alerts)
		}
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
