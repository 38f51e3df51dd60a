package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// step is a disruption of the cluster.
type step struct {
	name string
	do   func(context.Context, *lab) error
	pods string // the names of the pods afterwards, sorted and separated by spaces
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

// leave returns the kubectl command with which the node in one pod makes another node leave.
func leave(pod, node string) string {
	return "exec " + pod + " -- /clusterkit leave " + node + " --addr=127.0.0.1:8080 --wait --timeout=2m"
}

const (
	bluePods  = "kv-0 kv-1 kv-2"
	greenPods = "kv-green-0 kv-green-1 kv-green-2"
)

// steps uses the commands of docs/kubernetes.md for scaling and for the blue/green deployment.
var steps = []step{
	{"rolling update", kubectl(
		"rollout restart statefulset/kv", "rollout status statefulset/kv --timeout=3m"), bluePods},
	{"kill one pod", kubectl("delete pod kv-1 --grace-period=0 --force"), bluePods},
	{"evict two pods", evictTwo, bluePods},
	{"delete two pods", kubectl("delete pod kv-0 kv-2"), bluePods},
	{"scale out to five pods", kubectl("scale statefulset/kv --replicas=5"), bluePods + " kv-3 kv-4"},
	{"scale in to three pods", kubectl(
		leave("kv-0", "kv-4"), leave("kv-0", "kv-3"),
		"scale statefulset/kv --replicas=3",
		"delete pvc data-kv-3 data-kv-4"), bluePods},
	{"reuse the name of a node that left", kubectl("scale statefulset/kv --replicas=4"), bluePods + " kv-3"},
	{"kill all pods", kubectl("delete pod -l app=kv --grace-period=0 --force"), bluePods + " kv-3"},
	{"start green", kubectl(
		"apply -k green", "rollout status statefulset/kv-green --timeout=3m"), bluePods + " kv-3 " + greenPods},
	{"retire blue", kubectl(
		leave("kv-green-0", "kv-3"), leave("kv-green-0", "kv-2"),
		leave("kv-green-0", "kv-1"), leave("kv-green-0", "kv-0"),
		"delete statefulset/kv"), greenPods},
	// The green pods get new addresses, and the nodes that formed the cluster no longer exist.
	{"kill all green pods", kubectl("delete pod -l app=kv --grace-period=0 --force"), greenPods},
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
	err := wait(ctx, "a Kubernetes node", time.Minute, func() error {
		_, err := l.kubectl(ctx, "get node node-a")
		return err
	})
	if err != nil {
		return err
	}
	start := time.Now()
	if err := kubectl("apply -f volumes.yaml", "apply -k blue")(ctx, l); err != nil {
		return err
	}
	if err := l.waitHealthy(ctx, bluePods, ""); err != nil {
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
	if err := l.waitHealthy(ctx, s.pods, before); err != nil {
		return err
	}
	count := written.Len()
	return wait(ctx, "writes to succeed", time.Minute, func() error {
		if acknowledged := written.Len() - count; acknowledged < 10 {
			return fmt.Errorf("only %d were acknowledged", acknowledged)
		}
		return nil
	})
}
