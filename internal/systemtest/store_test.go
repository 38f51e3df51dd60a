package systemtest

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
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

// fakeStore is a BackupStore whose failures the test controls.
type fakeStore struct {
	openErr  error
	runErr   chan error    // makes Run fail
	closing  chan struct{} // if not nil, Run waits for it after its context is canceled
	imported []string
}

func (s *fakeStore) Open(o clusterkit.StoreConfig) error {
	if _, err := os.Stat(o.DataDir); err != nil {
		return err
	}
	return s.openErr
}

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

func (s *fakeStore) Export(context.Context, string) (json.RawMessage, string, error) {
	return json.RawMessage(`"chunk"`), "", nil
}

func (s *fakeStore) Import(_ context.Context, chunk json.RawMessage) error {
	s.imported = append(s.imported, string(chunk))
	return nil
}

func mustRegister(t *testing.T, ck *clusterkit.ClusterKit, name string, store clusterkit.Store) {
	t.Helper()
	if err := ck.RegisterStore(name, store); err != nil {
		t.Fatal(err)
	}
}

func TestRegisterStore_Errors(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	check := func(name string, store clusterkit.Store, want error) {
		t.Helper()
		if err := ck.RegisterStore(name, store); !errors.Is(err, want) {
			t.Errorf("RegisterStore(%q) = %v, want %v", name, err, want)
		}
	}
	check("first", new(fakeStore), nil)
	check("same-type", new(fakeStore), nil)
	check("first", new(fakeStore), clusterkit.ErrConflict)
	check("replica", new(fakeStore), clusterkit.ErrConflict)
	check("", new(fakeStore), clusterkit.ErrInvalid)
	check("a/b", new(fakeStore), clusterkit.ErrInvalid)
	check(strings.Repeat("x", 129), new(fakeStore), clusterkit.ErrInvalid)
	check("nil", nil, clusterkit.ErrInvalid)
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

func TestBackupStore_IdentifiedByRegisteredName(t *testing.T) {
	t.Parallel()
	ck := newTestNode(t)
	store := new(fakeStore)
	mustRegister(t, ck, "stable.name", store)
	startTestNode(t, ck)
	call := func(path, body string) string {
		t.Helper()
		request := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:8080"+path, strings.NewReader(body))
		request.Header.Set("Authorization", "Bearer "+testAuthToken)
		request.Header.Set("Content-Type", "application/json")
		response := httptest.NewRecorder()
		ck.Handler().ServeHTTP(response, request)
		if response.Code != http.StatusOK {
			t.Fatalf("%s: got status %d (%s), want 200", path, response.Code, response.Body)
		}
		return response.Body.String()
	}
	if got := call("/backup/export", "{}"); !strings.Contains(got, `"stable.name"`) {
		t.Errorf("exported %s, want the store name stable.name", got)
	}
	call("/backup", `{"store":"stable.name"}`) // Without data, the request only checks the name.
	call("/backup", `{"store":"stable.name","data":"old"}`)
	if len(store.imported) != 1 || store.imported[0] != `"old"` {
		t.Errorf(`imported %v, want ["old"]`, store.imported)
	}
}
