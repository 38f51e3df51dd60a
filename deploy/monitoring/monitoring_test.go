// Package monitoring is a test of what lies beside it: rules and a dashboard for
// Prometheus and Grafana, which docs/alerts.md explains. It has a real
// Prometheus judge a cluster whose nodes die; `make monitoring` runs it.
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

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

var (
	node       = flag.String("node", "", "the node program (examples/server-side), as `make monitoring` names it")
	prometheus = flag.String("prometheus", "", "the program prometheus")
)

// judge is a Prometheus that scrapes a cluster.
type judge struct {
	t   *testing.T
	ctx context.Context
	url string
}

// TestARealPrometheus has nothing to complain of in a cluster that is well, and
// says what is wrong when nodes die, and when their quorum is gone.
func TestARealPrometheus(t *testing.T) {
	if *node == "" || *prometheus == "" {
		t.Skip("`make monitoring` runs this: it needs a node program and Prometheus")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c, err := procs.New(procs.Config{Binary: *node, Dir: t.TempDir(), Nodes: 3, Partitions: 16, Replicas: 3})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.Form(ctx); err != nil {
		t.Fatal(err)
	}
	j := judgeOf(t, ctx, c)
	j.await("everything to be served", func(served string, alerts []string) bool {
		return served == "1" && len(alerts) == 0
	})

	for i, want := range []string{"ClusterKitNodeDown", "ClusterKitPartitionsNotServed"} {
		if err := c.Nodes[2-i].Kill(); err != nil {
			t.Fatal(err)
		}
		j.await(want, func(_ string, alerts []string) bool { return slices.Contains(alerts, want) })
	}
	for _, n := range c.Nodes[1:] {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	j.await("all to be well again", func(served string, alerts []string) bool {
		return served == "1" && len(alerts) == 0
	})
}

// judgeOf starts Prometheus with the files beside this one, which ask every second
// for the nodes that there are.
func judgeOf(t *testing.T, ctx context.Context, c *procs.Cluster) *judge {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"prometheus.yml", "alerts.yml"} {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text := strings.ReplaceAll(string(b), "_interval: 15s", "_interval: 1s")
		for i, n := range c.Nodes {
			text = strings.Replace(text, fmt.Sprintf("10.0.0.%d:8080", i+1), n.HTTP, 1)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	spare, err := c.Add() // its HTTP address is free
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, *prometheus, "--config.file="+filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+spare.HTTP)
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
			t.Logf("Prometheus says:\n%s", b)
		}
	})
	return &judge{t: t, ctx: ctx, url: "http://" + spare.HTTP}
}

// await waits until what Prometheus knows is as it should be: the part of the
// partitions that are served, and the names of alerts that are pending or fire.
func (j *judge) await(what string, ok func(served string, alerts []string) bool) {
	j.t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		served, alerts := j.ask("job:clusterkit_partitions_served:ratio",
			""), strings.Fields(j.ask("ALERTS", "alertname"))
		if ok(served, alerts) {
			return
		}
		select {
		case <-tick.C:
		case <-j.ctx.Done():
			j.t.Fatalf("waited in vain for %s: %s of the partitions are served, alerts %v", what, served, alerts)
		}
	}
}

// ask evaluates an expression, and returns the values of its series, or those of a label.
func (j *judge) ask(expr, label string) string {
	req, err := http.NewRequestWithContext(j.ctx, http.MethodGet,
		j.url+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		j.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "" // it starts
	}
	defer func() { _ = resp.Body.Close() }()
	var answer struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return ""
	}
	var out []string
	for _, r := range answer.Data.Result {
		if out = append(out, fmt.Sprint(r.Value[1])); label != "" {
			out[len(out)-1] = r.Metric[label]
		}
	}
	return strings.Join(out, " ")
}
