package topology

import (
	"reflect"
	"slices"
	"testing"
	"time"

	public "github.com/skshohagmiah/clusterkit/topology"
)

// projectionSample returns a topology in which everything that applications see has a value.
func projectionSample() *Topology {
	return &Topology{
		ClusterID: "c", Hash: "xxhash64", Buckets: 64, Version: 9, ClusterVersion: 4,
		Config:   Config{ClusterName: "shop", PartitionCount: 2, ReplicationFactor: 2},
		Settings: Settings{HealAfter: -1},
		Nodes: []*Node{
			{
				ID: "a", UUID: "u-a", Incarnation: 3, Name: "A", IP: "a:1", RaftAddr: "a:2", GossipAddr: "a:3",
				Zone: "z", Weight: 2, Services: map[string]string{"kv": "a:4"}, State: NodeActive,
				Intent: IntentDrain, Impairment: ImpairmentDiskSlow, ForwardOnly: true, NonVoter: true,
				Storage: StorageVolatile,
			},
			{ID: "c", State: NodeActive},
		},
		Partitions: []*Partition{
			{ID: "partition-0"},
			{
				ID: "partition-1", Index: 1, Epoch: 7, Primary: "a", Losses: 1, Version: 8,
				Replicas: []Replica{
					{Node: "a", State: ReplicaInSync, Session: 5, Problem: "no space", Pin: PinReplica},
				},
				Move: &Move{
					From: "a", To: "c", RoleOnly: true, Stage: StageRevoke, Reason: ReasonDrain,
				},
			},
		},
		Pause:     &Pause{Reason: PauseOperator, Note: "upgrade", TTL: time.Hour},
		Rebalance: &Rebalance{Trigger: "node_join", Moves: 1, Copies: 1, Aborted: 1, Done: true},
		Data:      []*Datum{{Key: "k"}},
	}
}

func TestProjection_SetsEveryPublicField(t *testing.T) {
	t.Parallel()
	got := projectionSample().Public()
	p := got.Partitions[1]
	for _, record := range []any{
		got, &got.Config, &got.Settings, got.Nodes[0], p, &p.Replicas[0], p.Move, got.Pause, got.Rebalance,
	} {
		for field, value := range reflect.ValueOf(record).Elem().Fields() {
			if value.IsZero() {
				t.Errorf("%T.%s is zero", record, field.Name)
			}
		}
	}
}

func TestProjection_BuildsOnlyChangedRecords(t *testing.T) {
	t.Parallel()
	before := Projection{}.Next(projectionSample())

	// Node b joins between a and c, c fails, partition-0 is placed, and partition-2 is new.
	state := *before.State
	state.Nodes = []*Node{state.Nodes[0], {ID: "b"}, {ID: "c", State: NodeDown}}
	state.Partitions = []*Partition{{ID: "partition-0", Epoch: 1}, state.Partitions[1], {ID: "partition-2", Index: 2}}
	after := before.Next(&state)

	if want := state.Public(); !reflect.DeepEqual(after.Public, want) {
		t.Errorf("got %+v, want %+v", after.Public, want)
	}
	if after.Public.Node("a") != before.Public.Node("a") || after.Public.Partitions[1] != before.Public.Partitions[1] {
		t.Error("an unchanged record was built again")
	}
	if !reflect.DeepEqual(before.Public, projectionSample().Public()) {
		t.Error("Next changed the previous version")
	}
}

// The public records repeat a few rules, because they cannot import this package.
func TestProjection_PublicRulesAgree(t *testing.T) {
	t.Parallel()
	states := []ReplicaState{ReplicaLearner, ReplicaInSync, ReplicaLeaving, ReplicaOut, ReplicaLagging}
	p := &Partition{Primary: "a"}
	for _, state := range states {
		p.Replicas = append(p.Replicas, Replica{Node: state.String(), State: state})
	}
	for _, p.Move = range []*Move{
		nil, {Stage: StagePrepare}, {Stage: StageRelease}, {Stage: StageRevoke}, {Stage: StageDrained},
		{Stage: StageSettle},
	} {
		got := p.Public()
		if got.Serving() != p.Serving() || got.InSync() != p.InSync() {
			t.Errorf("move %+v: %q serves with %d in-sync, want %q with %d",
				p.Move, got.Serving(), got.InSync(), p.Serving(), p.InSync())
		}
	}
	agree := func(r Replica, got public.Replica) bool { return r.TakesWrites() == got.TakesWrites() }
	if !slices.EqualFunc(p.Replicas, p.Public().Replicas, agree) {
		t.Error("TakesWrites differs")
	}
}
