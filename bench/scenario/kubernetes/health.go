package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

// waitHealthy waits until both Kubernetes and ClusterKit report count pods as healthy.
func (l *lab) waitHealthy(ctx context.Context, k kind, count int) error {
	return wait(ctx, "a healthy cluster", 6*time.Minute, func() error {
		names, err := l.readyPods(ctx)
		if err != nil {
			return err
		}
		if len(names) != count {
			return fmt.Errorf("the pods are %v, want %d", names, count)
		}
		return l.checkMembers(ctx, k, names)
	})
}

// readyPods returns the sorted names of the pods, or an error if one is unready or terminating.
func (l *lab) readyPods(ctx context.Context) (names []string, err error) {
	out, err := l.shell(ctx, `pods "{.metadata.name}={.metadata.deletionTimestamp}$ready"`)
	for state := range strings.FieldsSeq(out) {
		name, isReady := strings.CutSuffix(state, "=True")
		if !isReady {
			return nil, fmt.Errorf("the readiness of the pods is %v", strings.Fields(out))
		}
		names = append(names, name)
	}
	return names, err
}

// checkMembers checks that the named pods are the only members of one cluster, that they know their zone
// and hold their share of the data, and that the cluster has as many voters and replicas as it can.
func (l *lab) checkMembers(ctx context.Context, k kind, names []string) error {
	out, err := l.shell(ctx, `clusterkit status -o json --addr "$(pods {.status.podIP} | tail -1):8080"`)
	if err != nil {
		return err
	}
	var status struct {
		Nodes []struct {
			ID, Status, Suffrage, Zone string
			Replicas                   int
		}
		PartitionCount  int                             `json:"partition_count"`
		PartitionStates map[topology.PartitionState]int `json:"partition_states"`
	}
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return fmt.Errorf("read the status: %w", err)
	}
	var members []string
	voters := 0
	for _, node := range status.Nodes {
		if !k.hasData && node.Status == topology.NodeDown.String() && node.Suffrage != "voter" {
			continue // The record of a deleted pod stays until it expires.
		}
		if node.Status != topology.NodeActive.String() || node.Zone != k.zone {
			return fmt.Errorf("%s is %s in zone %q", node.ID, node.Status, node.Zone)
		}
		if share := status.PartitionCount * min(len(names), 3) / len(names); k.hasData && node.Replicas < share/2 {
			return fmt.Errorf("%s has only %d of about %d replicas", node.ID, node.Replicas, share)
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
	case status.PartitionStates[wantState(len(names))] != status.PartitionCount:
		return fmt.Errorf("the partitions are %v", status.PartitionStates)
	}
	return nil
}

// wantState returns the best state of a partition, whose replication factor is 3.
func wantState(members int) topology.PartitionState {
	if members < 3 {
		return topology.StateDegraded
	}
	return topology.StateHealthy
}

// wantVoters returns how many voters a cluster needs to survive as many failures as its size and the
// default of max-voters allow.
func wantVoters(members int) int {
	if members < 5 {
		return min(members, 3)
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
		if err := cluster.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("waiting for %s: %w: %w", description, err, problem)
		}
	}
}
