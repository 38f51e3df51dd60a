package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// step is a disruption of the cluster.
type step struct {
	name string
	do   func(context.Context, *lab) error
	pods int // the number of ready pods afterwards
}

func kubectl(lines ...string) func(context.Context, *lab) error {
	return func(ctx context.Context, l *lab) error {
		for _, line := range lines {
			if _, err := l.kubectl(ctx, line); err != nil {
				return err
			}
		}
		return nil
	}
}

var steps = []step{
	{"rolling update", kubectl(
		"rollout restart statefulset/kv", "rollout status statefulset/kv --timeout=3m"), 3},
	{"kill one pod", kubectl("delete pod kv-1 --grace-period=0 --force"), 3},
	{"evict two pods", evictTwo, 3},
	{"delete two pods", kubectl("delete pod kv-0 kv-2"), 3},
	{"scale up", kubectl("scale statefulset/kv --replicas=4"), 4},
	{"scale down", kubectl(
		"exec kv-0 -- /clusterkit leave kv-3 --addr=127.0.0.1:8080 --wait --timeout=2m",
		"scale statefulset/kv --replicas=3"), 3},
	{"kill all pods", kubectl("delete pod -l app=kv --grace-period=0 --force"), 3},
}

// evictTwo requests two evictions, as kubectl drain would. The disruption budget allows only one.
func evictTwo(ctx context.Context, l *lab) error {
	var got []int
	for _, pod := range []string{"kv-0", "kv-2"} {
		body := `{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"` + pod + `","namespace":"default"}}`
		path := "/api/v1/namespaces/default/pods/" + pod + "/eviction"
		status, _, err := l.names.callAPI(ctx, http.MethodPost, path, body)
		if err != nil {
			return err
		}
		got = append(got, status)
	}
	if got[0] != http.StatusCreated || got[1] != http.StatusTooManyRequests {
		return fmt.Errorf("the evictions returned %v, want one 201 and one 429", got)
	}
	return nil
}

// runSteps forms a cluster, runs every step under writes, and reads the writes back.
func (l *lab) runSteps(ctx context.Context, env *command.Env) error {
	err := wait(ctx, "a Kubernetes node", time.Minute, func() bool {
		out, err := l.kubectl(ctx, "get nodes -o name")
		return err == nil && out != ""
	})
	if err != nil {
		return err
	}
	start := time.Now()
	if _, err := l.kubectl(ctx, "apply -k "+l.dir); err != nil {
		return err
	}
	if err := l.waitReady(ctx, 3, ""); err != nil {
		return err
	}
	env.Report.AddDuration("kubernetes", report.Metric{Name: "form a cluster: duration"}, time.Since(start))

	client := newPodClient(&l.names)
	var written check.Acknowledged
	writing, cancel := context.WithCancel(ctx)
	config := workload.Config{Keys: workload.Unique("key-"), Pause: 5 * time.Millisecond, Timeout: time.Hour}
	load := workload.Start(writing, config, func(ctx context.Context, op *workload.Op) error {
		return written.Write(ctx, client.Set, op.Key, workload.Value(op.Sequence, 0))
	})
	defer load.Stop()
	defer cancel()
	for _, s := range steps {
		env.Logf("%s", s.name)
		start := time.Now()
		if err := l.runStep(ctx, s, &written); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		writes := load.Result().Where(func(write workload.Sample) bool { return write.End().After(start) })
		env.Report.AddDuration("kubernetes", report.Metric{Name: s.name + ": duration"}, time.Since(start))
		env.Report.AddDuration("kubernetes", report.Metric{Name: s.name + ": longest write"}, writes.Percentile(100))
	}
	cancel()
	load.Stop()

	reading, stopReading := context.WithTimeout(ctx, 5*time.Minute)
	defer stopReading()
	env.Report.Add("kubernetes", report.Metric{Name: "acknowledged", Unit: "writes"}, float64(written.Len()))
	env.Report.Check("kubernetes", "no lost writes", written.Verify(reading, client))
	return nil
}

func (l *lab) runStep(ctx context.Context, s step, written *check.Acknowledged) error {
	before := l.podUIDs(ctx)
	if err := s.do(ctx, l); err != nil {
		return err
	}
	if err := l.waitReady(ctx, s.pods, before); err != nil {
		return err
	}
	count := written.Len()
	return wait(ctx, "writes to succeed", time.Minute, func() bool { return written.Len() > count+10 })
}

// podUIDs identifies the current set of pods.
func (l *lab) podUIDs(ctx context.Context) string {
	out, _ := l.kubectl(ctx, "get pods -l app=kv -o jsonpath={.items[*].metadata.uid}") // waitReady reports failures
	return out
}

// waitReady waits until the given number of pods are ready, and their UIDs differ from before.
func (l *lab) waitReady(ctx context.Context, pods int, before string) error {
	const states = `{range.items[*]}{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`
	err := wait(ctx, fmt.Sprintf("%d pods to be ready", pods), 3*time.Minute, func() bool {
		out, err := l.kubectl(ctx, "get pods -l app=kv -o jsonpath="+states)
		return err == nil && out == strings.TrimSpace(strings.Repeat("True\n", pods)) && l.podUIDs(ctx) != before
	})
	if err != nil {
		logs, _ := l.kubectl(context.WithoutCancel(ctx), "logs -l app=kv --tail=5 --prefix")
		state, _ := l.kubectl(context.WithoutCancel(ctx), "get pods -o wide")
		err = fmt.Errorf("%w\n%s\n%s", err, state, logs)
	}
	return err
}

// wait polls more slowly than cluster.Poll, because most conditions start a kubectl process.
func wait(ctx context.Context, description string, timeout time.Duration, condition func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !condition() {
		if err := cluster.Sleep(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("waiting for %s: %w", description, err)
		}
	}
	return nil
}
