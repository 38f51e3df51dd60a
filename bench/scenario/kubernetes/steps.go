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

// kind is a test of a directory of deploy/kubernetes.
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

const labelZone = "kubectl label node node-a topology.kubernetes.io/zone=zone-a --overwrite; "

var statefulSet = kind{
	name: "statefulset", hasData: true, zone: "zone-a",
	deploy: labelZone + "deploy statefulset stateful-1",
	steps: []step{
		{name: "rolling update", pods: 3, commands: "roll_out statefulset stateful-2"},
		{name: "a build whose state machine fails", pods: 3, commands: `
			stall statefulset broken-machine "has stopped, and works on another node"
			roll_out statefulset stateful-2`},
		{name: "a build that changes a table's type", pods: 3, commands: `
			stall statefulset changed-type "declare the table as before"
			roll_out statefulset stateful-2`},
		{name: "evict two pods", pods: 3, commands: `
			evict app-0
			expect "the second eviction" "$(evict app-2 2>&1)" "disruption budget"`},
		{name: "delete two pods", pods: 3, commands: "kubectl delete pod app-0 app-2"},
		{name: "lose one pod", pods: 3, isOutage: true, commands: "lose app-1"},
		{name: "scale out", pods: 5, commands: "scale 5"},
		{name: "apply again", pods: 5, commands: "keeps_pods apply"},
		{name: "an operator's leave lasts until the pod is deleted", pods: 5, commands: `
			operate app-0 leave app-4 --wait --timeout=2m
			await_log app-4 "to let it join again, delete the pod"
			kubectl delete pod app-4`},
		{name: "scale in", pods: 3, commands: "scale 3"},
		{name: "recover a lost quorum", pods: 3, isOutage: true, commands: `
			kubectl cordon node-a; lose app-0 app-1; stop_all statefulset; kubectl uncordon node-a
			offline inspect; offline recover; offline recover,--yes
			kubectl delete pvc data-app-0 data-app-1
			list_members 2; set_first_ordinal 2; scale 1
			kubectl rollout status statefulset/app --timeout=2m
			set_first_ordinal 0; scale 3
			kubectl rollout status statefulset/app --timeout=4m
			list_members 0 1 2; apply
			kubectl rollout status statefulset/app --timeout=4m`},
		{name: "reuse the volumes of nodes that left", pods: 6, commands: "scale 6"},
		{name: "retire the first volumes", pods: 3, commands: `
			list_members 3 4 5; set_first_ordinal 3; scale 3
			kubectl rollout status statefulset/app --timeout=4m`},
		// The pods get new addresses, and the nodes that formed the cluster no longer exist.
		{name: "lose all pods", pods: 3, isOutage: true, commands: "lose app-{3..5}"},
	},
}

// scaling uses only kubectl. Its build makes the copies of a scale-in slow.
var scaling = kind{
	name: "scaling", hasData: true, zone: "zone-a",
	deploy: labelZone + `deploy statefulset slow-copies
		expect "the permissions" "$(may get statefulset/app) $(may get statefulset/other) $(may list pods)" "^yes no no$"`,
	steps: []step{
		{name: "3 to 9", pods: 9, commands: "scale 9"},
		{name: "9 to 3", pods: 3, commands: `
			scale 3
			kubectl wait pods app-{3..8} --for=delete --timeout=10m
			((SECONDS > 50)) || { echo "the pods have left within $SECONDS s, so the copies were not slow"; exit 1; }`},
		{name: "3 to 1", pods: 1, commands: "scale 1"},
		{name: "1 to 3", pods: 3, commands: "scale 3"},
		{name: "3 to 0 and back", pods: 3, isOutage: true, commands: "stop_all statefulset; scale 3"},
		{name: "3 to 9, on the volumes of nodes that left", pods: 9, commands: "scale 9"},
		{name: "grow while pods leave", pods: 9, commands: `
			scale 3
			for pod in app-{3..8}; do await_log $pod "so the node leaves"; done
			sleep 10 # Some copies end, and most remain.
			logs=$(for pod in app-{3..8}; do kubectl logs -f $pod & done; scale 9; wait)
			expect "the logs" "$logs" "the leave is canceled"`},
		{name: "9 to 3 without the API, and back", pods: 9, isOutage: true, commands: `
			shrink() {
				scale 3
				await_log app-8 "cannot tell whether this pod will return"
				kubectl wait pods app-{3..8} --for=delete --timeout=1m
			}
			without_api shrink
			expect "the status" "$(operate app-0 status)" "scale up again"
			scale 9`},
		{name: "9 to 1", pods: 1, commands: "scale 1"},
	},
}

// uninstall deletes the service account while pods leave, so that they cannot read that the StatefulSet is gone too.
// A pause makes their leave last. The volumes remain, so the application then returns with its data.
var uninstall = kind{
	name: "uninstall", hasData: true, zone: "zone-a",
	deploy: labelZone + "deploy statefulset stateful-1",
	steps: []step{
		{name: "3 to 5", pods: 5, commands: "scale 5"},
		{name: "a shorter grace period ends a blocked leave", pods: 5, commands: `
			operate app-0 pause
			scale 4
			await_status app-0 "app-4 cannot leave, because moves are paused"
			kubectl delete pod app-4 --grace-period=50 --timeout=1m
			operate app-0 resume
			scale 5`},
		{name: "delete everything while pods leave, and apply it again", pods: 5, isOutage: true, commands: `
			operate app-0 pause
			scale 3
			for pod in app-3 app-4; do await_log $pod "so the node leaves"; done
			logs=$(
				for pod in app-3 app-4; do timeout 200 kubectl logs -f $pod & done
				kubectl delete -k app
				kubectl wait pods -l app=app --for=delete --timeout=3m
			)
			expect "the pods" "$(pods {.metadata.name})" "^$"
			expect "the logs" "$logs" "no node that stays is up, so it stops with its data"
			scale 5
			kubectl rollout status statefulset/app --timeout=4m
			operate app-0 resume`},
	},
}

// upgrade begins with the manifests and the build of the last release, and ends with an autoscaler. "kubectl scale"
// stands in for that, because both write the same subresource. Dry runs show that each precaution is needed.
var upgrade = kind{
	name: "upgrade", hasData: true, zone: "zone-a",
	deploy: labelZone + "copy_manifests release-manifests statefulset release; apply",
	steps: []step{
		{name: "scale without the manifest", pods: 5, commands: "kubectl scale statefulset/app --replicas=5"},
		{name: "roll out today's manifests and build", pods: 5, commands: `
			copy_manifests ../../deploy/kubernetes statefulset stateful-1
			expect "the size with the file's replicas" "$(size_after_apply)" "^3$"
			expect "the diff" "$(kubectl diff -k app)" "-  replicas: 5"
			scale 5
			kubectl rollout status statefulset/app --timeout=6m
			expect "the images" "$(pods {.spec.containers[0].image} | sort -u)" "^test.local/app:stateful-1$"`},
		// The kubelet renews a token when a fifth of its lifetime remains, but not while its pod terminates.
		{name: "the token outlasts a leave", pods: 5, commands: `
			token=$(token_seconds app-4)
			grace=$(kubectl get pod app-4 -o jsonpath={.spec.terminationGracePeriodSeconds})
			((token / 5 > grace)) || { echo "a token of $token s can expire within $grace s"; exit 1; }`},
		{name: "hand replicas over", pods: 5, commands: `
			edit statefulset/statefulset.yaml "^  replicas: .*" ""
			expect "the size without edit-last-applied" "$(size_after_apply)" "^1$"
			hand_over() {
				KUBE_EDITOR="sed -i /replicas:/d" kubectl apply edit-last-applied statefulset/app
				apply
			}
			keeps_pods hand_over`},
		{name: "an autoscaler scales in", pods: 4, commands: "kubectl scale statefulset/app --replicas=4"},
		{name: "apply again", pods: 4, commands: "keeps_pods apply"},
	},
}

var deployment = kind{
	name:   "deployment",
	deploy: "deploy deployment stateless-1",
	steps: []step{
		{name: "rolling update", pods: 3, commands: "roll_out deployment stateless-2"},
		{name: "a build that cannot join", pods: 3, commands: `
			stall deployment renamed-cluster "belongs to a cluster with the ClusterName"
			roll_out deployment stateless-2`},
		{name: "scale out", pods: 5, commands: "scale 5 deployment"},
		{name: "scale in", pods: 3, commands: "scale 3 deployment"},
		{name: "delete two pods", pods: 3, commands: "kubectl delete pod $(pods {.metadata.name} | tail -2)"},
		{name: "lose one pod", pods: 3, isOutage: true, commands: "lose $(pods {.metadata.name} | tail -1)"},
		{name: "delete all pods", pods: 3, isOutage: true, commands: "kubectl delete pod -l app=app"},
		{name: "recover a lost quorum", pods: 3, isOutage: true, commands: `
			lose $(pods {.metadata.name} | tail -2)
			stop_all deployment
			scale 3 deployment`},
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
	_, err := l.shell(ctx, "kubectl delete --cascade=foreground -k app; kubectl delete pvc --all")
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
