package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

// podUIDs identifies the current set of pods.
func (l *lab) podUIDs(ctx context.Context) string {
	out, _ := l.kubectl(ctx, "get pods -l app=kv -o jsonpath={.items[*].metadata.uid}") // checkPods reports failures
	return out
}

// waitHealthy waits until the UIDs of the pods differ from before, and both Kubernetes and ClusterKit
// report exactly the named pods as healthy.
func (l *lab) waitHealthy(ctx context.Context, pods, before string) error {
	names := strings.Fields(pods)
	err := wait(ctx, "a healthy cluster of "+pods, 3*time.Minute, func() error {
		if l.podUIDs(ctx) == before {
			return errors.New("no pod has been added, removed or replaced")
		}
		if err := l.checkPods(ctx, names); err != nil {
			return err
		}
		return l.checkMembers(ctx, names)
	})
	if err != nil {
		logs, _ := l.kubectl(context.WithoutCancel(ctx), "logs -l app=kv --tail=5 --prefix")
		state, _ := l.kubectl(context.WithoutCancel(ctx), "get pods -o wide")
		err = fmt.Errorf("%w\n%s\n%s", err, state, logs)
	}
	return err
}

// checkPods checks that only the named pods exist, that they are ready, and that none is terminating.
func (l *lab) checkPods(ctx context.Context, names []string) error {
	const states = `{range.items[*]}{.metadata.name}={.metadata.deletionTimestamp}` +
		`{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`
	out, err := l.kubectl(ctx, "get pods -l app=kv -o jsonpath="+states)
	if err != nil {
		return err
	}
	if out != strings.Join(names, "=True\n")+"=True" {
		return fmt.Errorf("the readiness of the pods is %v", strings.Fields(out))
	}
	return nil
}

// checkMembers checks that the named pods are the only members of one cluster, that it has as many
// voters as it can, and that every partition is healthy.
func (l *lab) checkMembers(ctx context.Context, names []string) error {
	out, err := l.kubectl(ctx, "exec "+names[0]+" -- /clusterkit status --addr=127.0.0.1:8080 -o json")
	if err != nil {
		return err
	}
	var status struct {
		Nodes           []struct{ ID, Status, Suffrage string }
		PartitionCount  int                             `json:"partition_count"`
		PartitionStates map[topology.PartitionState]int `json:"partition_states"`
	}
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return fmt.Errorf("read the status: %w", err)
	}
	var members []string
	voters := 0
	for _, node := range status.Nodes {
		if node.Status != topology.NodeActive.String() {
			return fmt.Errorf("%s is %s", node.ID, node.Status)
		}
		members = append(members, node.ID)
		if node.Suffrage == "voter" {
			voters++
		}
	}
	slices.Sort(members)
	switch {
	case !slices.Equal(members, names):
		return fmt.Errorf("the members are %v", members)
	case voters < wantVoters(len(names)):
		return fmt.Errorf("only %d of %d members vote", voters, len(names))
	case status.PartitionStates[topology.StateHealthy] != status.PartitionCount:
		return fmt.Errorf("the partitions are %v", status.PartitionStates)
	}
	return nil
}

// wantVoters returns how many voters a cluster needs to survive as many failures as its size and the
// default of max-voters allow.
func wantVoters(members int) int {
	if members < 5 {
		return 3
	}
	return 5
}

// wait calls check until it succeeds. It polls more slowly than cluster.Poll, because most checks
// start a kubectl process.
func wait(ctx context.Context, description string, timeout time.Duration, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		problem := check()
		if problem == nil {
			return nil
		}
		if err := cluster.Sleep(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("waiting for %s: %w: %w", description, err, problem)
		}
	}
}
