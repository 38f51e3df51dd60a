package systemtest

import (
	"context"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
)

func TestShutdown_ReturnsWhenContextIsDone(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	slow := &fakeStore{closing: make(chan struct{})}
	mustRegister(t, ck, "slow", slow)
	startTestNode(t, ck)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := ck.Shutdown(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Shutdown() = %v, want %v", err, context.Canceled)
	}
	// The node must finish stopping without another call.
	close(slow.closing)
	<-ck.Done()
	if err := ck.Shutdown(t.Context()); err != nil {
		t.Errorf("Shutdown() on a stopped node = %v, want nil", err)
	}
	if err := ck.Shutdown(ctx); err != nil {
		t.Errorf("Shutdown() on a stopped node with a canceled context = %v, want nil", err)
	}
}

func TestPartitionByID(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	if _, err := ck.PartitionByID("partition-0"); !errors.Is(err, clusterkit.ErrNotReady) {
		t.Errorf("before Start: got %v, want %v", err, clusterkit.ErrNotReady)
	}
	startTestNode(t, ck)
	for index, want := range ck.Snapshot().Partitions {
		if got, err := ck.PartitionByID(want.ID); err != nil || got.Index != index {
			t.Errorf("PartitionByID(%q) = %+v, %v, want index %d", want.ID, got, err, index)
		}
	}
	for _, id := range []string{"", "3", "partition-", "partition-03", "partition--1", "partition-16"} {
		if _, err := ck.PartitionByID(id); !errors.Is(err, clusterkit.ErrNotFound) {
			t.Errorf("PartitionByID(%q): got %v, want %v", id, err, clusterkit.ErrNotFound)
		}
	}
}

func TestAcquire_ContextIsCanceledWhenNodeStops(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	startTestNode(t, ck)
	p, err := ck.PartitionByID("partition-3")
	if err != nil {
		t.Fatal(err)
	}
	token, ownedCtx, err := attach.Of(ck).Acquire(t.Context(), raftState(ck).Partitions[p.Index])
	if err != nil {
		t.Fatal(err)
	}
	firstEpoch := raftState(ck).Offsets.Epoch
	want := clusterkit.FencingToken{PartitionID: "partition-3", Partition: 3, Epoch: firstEpoch}
	if clusterkit.FencingToken(token) != want {
		t.Errorf("got token %+v, want %+v", token, want)
	}
	if err := ck.Stop(); err != nil {
		t.Fatal(err)
	}
	<-ownedCtx.Done()
}
