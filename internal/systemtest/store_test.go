package systemtest

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

const testAuthToken = "token-for-these-tests"

// newTestNode returns a node on an in-memory network. It has not started, and stops with the test.
func newTestNode(t *testing.T) *clusterkit.ClusterKit {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID:   "node-1",
		HTTPAddr: "127.0.0.1:8080",
		DataDir:  t.TempDir(),
		Network:  simnet.New(1).Host("127.0.0.1"),
		Logger:   slog.New(slog.DiscardHandler),
		Security: clusterkit.Security{AuthToken: testAuthToken},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck
}

// startTestNode starts ck and waits until it is ready.
func startTestNode(t *testing.T, ck *clusterkit.ClusterKit) {
	t.Helper()
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	if err := ck.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// fakeStore is an attachedStore whose failures the test controls.
type fakeStore struct {
	openErr error
	runErr  chan error    // makes Run fail
	closing chan struct{} // if not nil, Run waits for it after its context is canceled
}

func (s *fakeStore) Open() error { return s.openErr }

func (s *fakeStore) Run(ctx context.Context) error {
	select {
	case err := <-s.runErr:
		return err
	case <-ctx.Done():
	}
	if s.closing != nil {
		<-s.closing
	}
	return nil
}

// attachedStore opens and closes together with a node, as caches and tables do.
type attachedStore interface {
	Open() error
	Run(context.Context) error
}

func mustRegister(t *testing.T, ck *clusterkit.ClusterKit, name string, store attachedStore) {
	t.Helper()
	must(t, attach.Of(ck).AttachCache(name, store.Open, store.Run, nil))
}

func TestAttachCache_Errors(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	check := func(name string, store attachedStore, want error) {
		t.Helper()
		if err := attach.Of(ck).AttachCache(name, store.Open, store.Run, nil); !errors.Is(err, want) {
			t.Errorf("AttachCache(%q) = %v, want %v", name, err, want)
		}
	}
	check("first", new(fakeStore), nil)
	check("same-type", new(fakeStore), nil)
	check("first", new(fakeStore), clusterkit.ErrConflict)
	startTestNode(t, ck)
	check("late", new(fakeStore), clusterkit.ErrStarted)
	if err := ck.Stop(); err != nil {
		t.Fatal(err)
	}
	check("late", new(fakeStore), clusterkit.ErrStopped)
}

func TestStore_OpenErrorFailsStart(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	want := errors.New("cannot open")
	mustRegister(t, ck, "data", &fakeStore{openErr: want})
	if err := ck.Start(); !errors.Is(err, want) {
		t.Errorf("Start() = %v, want %v", err, want)
	}
}

func TestStore_RunErrorStopsNode(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	store := &fakeStore{runErr: make(chan error)}
	mustRegister(t, ck, "data", store)
	startTestNode(t, ck)
	want := errors.New("disk failed")
	store.runErr <- want
	<-ck.Done()
	if err := ck.Err(); !errors.Is(err, want) {
		t.Errorf("Err() = %v, want %v", err, want)
	}
}
