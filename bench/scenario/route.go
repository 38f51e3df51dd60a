package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// maxRouteSlowdown is the target: a route forwards at least 0.8 times the requests of a plain reverse proxy.
const maxRouteSlowdown = 1 / 0.8

var routeCommand = command.Command{
	Name:    "route",
	Summary: "compare a forwarded request with httputil.ReverseProxy, and route through a rolling restart",
	Setup: func(flags command.Flags) command.Run {
		workers := flags.Int("workers", 32, "number of concurrent requests")
		runs := flags.Int("runs", 5, "number of alternating measurements")
		duration := flags.Duration("duration", time.Second, "length of one measurement")
		return func(ctx context.Context, env *command.Env) error {
			return env.With(ctx, system.Routed, cluster.Spec{}, func(ctx context.Context, t *command.Trial) error {
				r := routeTrial{
					Trial: t,
					http:  &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *workers}},
					load: workload.Config{
						Workers: *workers, Keys: workload.Uniform("key-", 1000), Timeout: time.Minute,
					},
				}
				defer r.http.CloseIdleConnections()
				if err := t.Settle(ctx); err != nil {
					return err
				}
				if err := r.compareWithProxies(ctx, *runs, *duration); err != nil {
					return err
				}
				return r.restartUnderLoad(ctx)
			})
		}
	},
}

// routeTrial sends requests to a cluster of system.Routed.
type routeTrial struct {
	*command.Trial
	http *http.Client
	load workload.Config
}

// compareWithProxies sends all requests through one node to the same other node.
func (r routeTrial) compareWithProxies(ctx context.Context, runs int, duration time.Duration) error {
	owner, err := r.Cluster.Primary(ctx, "lobby")
	if err != nil {
		return err
	}
	entry := r.Cluster.Running(owner)[0]
	load := r.load
	load.Warmup = duration / 5
	load.Duration = duration
	var failures []error
	for range runs {
		for _, request := range []struct{ method, body string }{{"GET", ""}, {"POST", workload.Value(0, 1000)}} {
			measure := func(name, path string) float64 {
				url := entry.URL(cluster.KV, path)
				result := workload.Run(ctx, load, func(ctx context.Context, _ *workload.Op) error {
					return r.echo(ctx, request.method, url, request.body, owner.ID)
				})
				failures = append(failures, result.Err())
				r.AddGain(request.method+": "+name, "ops/s", result.PerSecond())
				return result.PerSecond()
			}
			plain := measure("plain proxy", "/proxy?to="+owner.Addr(cluster.KV))
			routed := measure("route", "/route?key=lobby")
			pooled := measure("proxy with a buffer pool", "/pooled?to="+owner.Addr(cluster.KV))
			r.AddLimited(request.method+": plain proxy / route", "×", maxRouteSlowdown, plain/routed)
			r.AddCost(request.method+": proxy with a buffer pool / route", "×", pooled/routed)
		}
	}
	r.Check("no errors", errors.Join(failures...))
	return nil
}

// restartUnderLoad restarts each node, while the others receive requests for all keys. No request is retried.
func (r routeTrial) restartUnderLoad(ctx context.Context) error {
	var failures []error
	for _, node := range r.Cluster.Nodes() {
		entries := r.Cluster.Running(node)
		var sent atomic.Int64
		load := workload.Start(ctx, r.load, func(ctx context.Context, op *workload.Op) error {
			entry := entries[sent.Add(1)%int64(len(entries))]
			return r.echo(ctx, "POST", entry.URL(cluster.KV, "/route?key="+op.Key), op.Key, "")
		})
		err := r.restart(ctx, node)
		failures = append(failures, load.Stop().Err())
		if err != nil {
			return err
		}
		r.AddGain("requests during a restart", "requests", float64(sent.Load()))
	}
	r.Check("no request fails in a rolling restart", errors.Join(failures...))
	return nil
}

func (r routeTrial) restart(ctx context.Context, node *cluster.Node) error {
	if err := node.Stop(); err != nil {
		return err
	}
	if err := node.Start(); err != nil {
		return err
	}
	return r.Settle(ctx)
}

// echo sends a request and checks the response. An empty nodeID accepts the response of any node.
func (r routeTrial) echo(ctx context.Context, method, url, body, nodeID string) error {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := r.http.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	got, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != http.StatusOK || !strings.HasSuffix(string(got), nodeID+body)) {
		return fmt.Errorf("unexpected response %s: %.200q", response.Status, got)
	}
	return err
}
