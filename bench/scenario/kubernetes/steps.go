package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// kind is a directory of deploy/kubernetes, with its test.
type kind struct {
	name    string
	hasData bool
	zone    string // of the machine, or empty
	deploy  string // the commands that start three pods
	steps   []step
}

// step is a disruption of the cluster.
type step struct {
	name     string
	pods     int    // the number of pods afterwards
	isOutage bool   // requests may fail
	commands string // see operator.sh
}

var statefulSet = kind{
	name: "statefulset", hasData: true, zone: "zone-a",
	deploy: "kubectl label node node-a topology.kubernetes.io/zone=zone-a; kubectl apply -k statefulset",
	steps: []step{
		{name: "rolling update", pods: 3, commands: "roll_out statefulset stateful-2"},
		{name: "a build whose state machine fails", pods: 3, commands: `
			stall statefulset broken-machine "has stopped, and works on another node"
			roll_back statefulset`},
		{name: "a build that changes a table's type", pods: 3, commands: `
			stall statefulset changed-type "declare the table as before"
			roll_back statefulset`},
		{name: "evict two pods", pods: 3, commands: `
			evict app-0
			expect "the second eviction" "$(evict app-2 2>&1)" "disruption budget"`},
		{name: "delete two pods", pods: 3, commands: "kubectl delete pod app-0 app-2"},
		{name: "lose one pod", pods: 3, isOutage: true, commands: "lose app-1"},
		{name: "scale out", pods: 5, commands: "kubectl scale statefulset/app --replicas=5"},
		{name: "scale in", pods: 3, commands: `
			for node in app-4 app-3; do operate app-0 leave $node --wait --timeout=2m; done
			kubectl scale statefulset/app --replicas=3
			kubectl delete pvc data-app-3 data-app-4`},
		{name: "recover a lost quorum", pods: 3, isOutage: true, commands: `
			kubectl cordon node-a; lose app-0 app-1; stop_all statefulset; kubectl uncordon node-a
			kubectl set env statefulset/app BOOTSTRAP_EXPECT-
			offline inspect; offline recover; offline recover,--yes
			kubectl delete pvc data-app-0 data-app-1
			kubectl patch statefulset app -p '{"spec":{"replicas":1,"ordinals":{"start":2}}}'
			kubectl rollout status statefulset/app --timeout=2m
			kubectl patch statefulset app -p '{"spec":{"replicas":3,"ordinals":{"start":0}}}'`},
		{name: "reuse the names of nodes that left", pods: 6, commands: "kubectl scale statefulset/app --replicas=6"},
		{name: "retire the first volumes", pods: 3, commands: `
			for node in app-{0..2}; do operate app-3 leave $node --wait --timeout=2m; done
			kubectl patch statefulset app -p '{"spec":{"replicas":3,"ordinals":{"start":3}}}'`},
		// The pods get new addresses, and the nodes that formed the cluster no longer exist.
		{name: "lose all pods", pods: 3, isOutage: true, commands: "lose app-{3..5}"},
	},
}

var deployment = kind{
	name:   "deployment",
	deploy: "kubectl apply -k deployment",
	steps: []step{
		{name: "rolling update", pods: 3, commands: "roll_out deployment stateless-2"},
		{name: "a build that cannot join", pods: 3, commands: `
			stall deployment renamed-cluster "belongs to a cluster with the ClusterName"
			roll_back deployment`},
		{name: "scale out", pods: 5, commands: "kubectl scale deployment/app --replicas=5"},
		{name: "scale in", pods: 3, commands: "kubectl scale deployment/app --replicas=3"},
		{name: "delete two pods", pods: 3, commands: "kubectl delete pod $(pods {.metadata.name} | tail -2)"},
		{name: "lose one pod", pods: 3, isOutage: true, commands: "lose $(pods {.metadata.name} | tail -1)"},
		{name: "delete all pods", pods: 3, isOutage: true, commands: "kubectl delete pod -l app=app"},
		{name: "recover a lost quorum", pods: 3, isOutage: true, commands: `
			lose $(pods {.metadata.name} | tail -2)
			stop_all deployment
			kubectl scale deployment/app --replicas=3`},
	},
}

// runSteps forms a cluster, runs every step under writes, reads the writes back, and deletes the cluster.
func (l *lab) runSteps(ctx context.Context, env *command.Env, k kind) error {
	if err := l.runStep(ctx, k, step{name: "deploy", pods: 3, commands: k.deploy}); err != nil {
		return err
	}
	client := newPodClient(&l.names)
	var written check.Acknowledged
	config := workload.Config{Workers: 4, Keys: workload.Unique("key-"), Pause: 40 * time.Millisecond}
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		value := workload.Value(op.Sequence, 0)
		err := client.Set(ctx, op.Key, value)
		if err == nil {
			written.Add(op.Key, value)
		}
		return err
	})
	defer load.Stop()
	for _, s := range k.steps {
		start := time.Now()
		if err := l.runStep(ctx, k, s); err != nil {
			return err
		}
		if err := awaitWrites(ctx, &written); err != nil {
			return fmt.Errorf("%s: %s: %w", k.name, s.name, err)
		}
		requests := load.Result().CompletedBetween(start, time.Now())
		env.Logf("%s: %s: %d of %d requests failed", k.name, s.name, requests.Failed().Count(), requests.Count())
		env.Report.AddDuration(k.name, report.Metric{Name: s.name + ": duration"}, time.Since(start))
		if !s.isOutage {
			env.Report.AddDuration(k.name, report.Metric{Name: s.name + ": longest request"}, requests.Percentile(100))
			env.Report.Check(k.name, s.name+": no failed request", requests.Err())
		}
	}
	load.Stop()

	env.Report.Add(k.name, report.Metric{Name: "acknowledged", Unit: "requests"}, float64(written.Len()))
	if k.hasData {
		reading, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		env.Report.Check(k.name, "no lost writes", written.Verify(reading, client))
	}
	_, err := l.shell(ctx, "kubectl delete --cascade=foreground -k "+k.name)
	return err
}

// runStep returns when the cluster is healthy again. Its error has the state and the logs of the pods.
func (l *lab) runStep(ctx context.Context, k kind, s step) error {
	_, err := l.shell(ctx, s.commands)
	if err == nil {
		err = l.waitHealthy(ctx, k, s.pods)
	}
	if err != nil {
		state, _ := l.shell(ctx, "kubectl get pods -o wide; kubectl logs -l app=app --tail=15 --prefix")
		return fmt.Errorf("%s: %s: %w\n%s", k.name, s.name, err, state)
	}
	return nil
}

// awaitWrites waits until the cluster has acknowledged some more writes.
func awaitWrites(ctx context.Context, written *check.Acknowledged) error {
	count := written.Len()
	return wait(ctx, "writes to succeed", time.Minute, func() error {
		if written.Len() < count+10 {
			return errors.New("fewer than 10 were acknowledged")
		}
		return nil
	})
}
