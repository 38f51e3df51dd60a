package server

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func wantStatus(t *testing.T, response protocol.Response, want protocol.Status) {
	t.Helper()
	if response.Status != want {
		t.Fatalf("got status %v (%s), want %v", response.Status, response.Message, want)
	}
}

func wantValue(t *testing.T, response protocol.Response, want string) {
	t.Helper()
	wantStatus(t, response, protocol.StatusOK)
	if got := string(response.Records[0].Value); got != want {
		t.Fatalf("got the value %q, want %q", got, want)
	}
}

// startPrimary starts nodeA as the only replica, and writes the value "first".
func (f *fixture) startPrimary() *fakeHost {
	a := f.start(nodeA)
	f.commit(fsm.Place{Replicas: []string{nodeA}})
	response := a.call(f.setRequest("first"))
	wantStatus(f.t, response, protocol.StatusOK)
	return a
}

func (f *fixture) startLearner() *fakeHost {
	b := f.start(nodeB)
	f.commit(fsm.MoveStart{Version: f.partition().Version, To: nodeB})
	return b
}

func (f *fixture) isReplicated() bool { return f.partition().InSync() == 2 }

func (h *fakeHost) finishCopy() {
	h.t.Helper()
	takenOver := h.server.FinishCopy(0, h.partition().Replica(h.id).Session)
	if !takenOver || !becomes(h.isReplicated) {
		h.t.Fatalf("FinishCopy = %v with replicas %+v, want true and two in-sync", takenOver, h.partition().Replicas)
	}
}

// startWriteInFlight starts two replicas and cuts their link. Only the primary then stores the value "second".
func (f *fixture) startWriteInFlight() (a, b *fakeHost, await func() protocol.Response) {
	a, b = f.startPrimary(), f.startLearner()
	b.finishCopy()
	f.network.Cut(nodeA, nodeB)
	before := a.position()
	await = a.submit(f.setRequest("second"))
	if !becomes(func() bool { return a.position() != before }) {
		f.t.Fatal("the primary has not stored the write")
	}
	return a, b, await
}

func TestOpen_RecoversDataAndPosition(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.startPrimary()
		before := a.position()
		f.fail(a)

		a = f.start(nodeA)

		if got := a.position(); before.Sequence == 0 || got.Compare(before) < 0 {
			t.Errorf("the position went from %+v to %+v", before, got)
		}
		response := a.call(getRequest())
		wantValue(t, response, "first")
	})
}

func TestOpen_RefusesALostLog(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.fail(f.startPrimary())
		if err := os.RemoveAll(filepath.Join(Dir(filepath.Join(f.dir, nodeA)), "wal")); err != nil {
			t.Fatal(err)
		}

		_, err := f.open(nodeA)

		if !errors.Is(err, ErrStoreDamaged) || !strings.Contains(err.Error(), "segment-0.wal") {
			t.Errorf("Open = %v, want damage that names the file", err)
		}
	})
}

func TestSubmit_WaitsForTheSendersTopology(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.start(nodeA)
		request := getRequest()
		if !becomes(func() bool { return a.Topology().Node(nodeA).CapacityBytes > 0 }) {
			t.Fatal("the node has not reported its capacity")
		}
		request.TopologyVersion = a.Topology().Version + 1

		response := a.call(request)
		wantStatus(t, response, protocol.StatusRedirect)

		await := a.submit(request)
		f.commit(fsm.Place{Replicas: []string{nodeA}})
		wantStatus(t, await(), protocol.StatusOK)
	})
}

func TestSubmit_ReadNeedsALease(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.startPrimary()
		a.leaseLost.Store(true)

		response := a.call(getRequest())

		wantStatus(t, response, protocol.StatusNoLease)
	})
}

func TestRun_LogFailureEndsAllOperations(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.startPrimary()
		a.logFails.Store(true)

		response := a.call(f.setRequest("second"))
		wantStatus(t, response, protocol.StatusUnknown)

		if err := a.stop(); !errors.Is(err, errDisk) {
			t.Errorf("Run = %v, want %v", err, errDisk)
		}
		response = a.call(getRequest())
		wantStatus(t, response, protocol.StatusRedirect)
	})
}

func TestFinishCopy_LetsOnlyTheCurrentSessionCopy(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a, b := f.startPrimary(), f.startLearner()

		b.server.FinishCopy(0, f.partition().Replica(nodeB).Session-1)
		if becomes(f.isReplicated) {
			t.Fatal("the learner is in-sync before its hooks have succeeded")
		}

		b.finishCopy()
		f.fail(a)
		response := b.call(getRequest())
		wantValue(t, response, "first")
	})
}

func TestDrain_WaitsForWritesInFlight(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a, _, await := f.startWriteInFlight()
		f.commit(fsm.MoveStart{Version: f.partition().Version, From: nodeA, To: nodeB, RoleOnly: true})

		if err := a.server.Drain(t.Context(), 0, a.Topology().Version); err == nil {
			t.Fatal("Drain succeeded with a write in flight")
		}

		f.network.Heal()
		wantStatus(t, await(), protocol.StatusOK)
		if err := a.server.Drain(t.Context(), 0, a.Topology().Version); err != nil {
			t.Errorf("Drain after the write = %v, want nil", err)
		}
	})
}

// position returns the last write in the host's replica.
func (h *fakeHost) position() topology.Position {
	last, _, _ := h.server.Position(context.Background(), 0, 0) // Version 0 needs no wait.
	return last
}
