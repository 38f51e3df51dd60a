package serve

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// newNode returns a single-node cluster that has not started.
func newNode(t *testing.T, httpAddr string) *clusterkit.ClusterKit {
	t.Helper()
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: httpAddr, RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		Failover: clusterkit.Failover{Profile: clusterkit.ProfileLocal},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// The handler starts the shutdown and then reports which happens first: the node stops,
// or the server cancels the request.
func TestRun_DrainsTheServerBeforeItStopsTheNode(t *testing.T) {
	t.Parallel()
	const nodeStopped, requestCanceled = http.StatusGone, http.StatusServiceUnavailable
	ck := newNode(t, "127.0.0.1:0")
	listener := listen(t)
	ctx, shutDown := context.WithTimeout(t.Context(), time.Minute)
	defer shutDown()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shutDown()
		select {
		case <-ck.Done():
			w.WriteHeader(nodeStopped)
		case <-r.Context().Done():
			if errors.Is(context.Cause(r.Context()), errShutdown) {
				w.WriteHeader(requestCanceled)
			}
		}
	})
	result := make(chan error, 1)
	go func() { result <- run(ctx, ck, listener, Config{Handler: handler, ShutdownTimeout: 2 * time.Second}) }()
	if err := ck.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}

	resp, err := http.Get("http://" + listener.Addr().String())
	if err != nil {
		t.Fatalf("the request in flight got no response: %v", err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != requestCanceled {
		t.Errorf("status = %d, want %d", resp.StatusCode, requestCanceled)
	}
	if err := <-result; err != nil {
		t.Errorf("run = %v, want nil", err)
	}
	if err := ck.WaitReady(ctx); !errors.Is(err, clusterkit.ErrStopped) {
		t.Errorf("WaitReady after run = %v, want ErrStopped", err)
	}
}

func TestRun_LetsASlowRequestFinish(t *testing.T) {
	t.Parallel()
	ck := newNode(t, "127.0.0.1:0")
	listener := listen(t)
	ctx, shutDown := context.WithTimeout(t.Context(), time.Minute)
	defer shutDown()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shutDown()
		select {
		case <-time.After(4 * time.Second):
		case <-r.Context().Done():
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	result := make(chan error, 1)
	go func() { result <- run(ctx, ck, listener, Config{Handler: handler}) }()
	resp, err := http.Get("http://" + listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("status = %d, want %d", resp.StatusCode, http.StatusOK)
	}
	<-result
}

// An HTTP client may dial a connection and never use it, because another one became free first.
func TestRun_DoesNotWaitForUnusedConnection(t *testing.T) {
	t.Parallel()
	ck := newNode(t, "127.0.0.1:0")
	listener := listen(t)
	ctx, shutDown := context.WithTimeout(t.Context(), time.Minute)
	defer shutDown()
	result := make(chan error, 1)
	go func() { result <- run(ctx, ck, listener, Config{Handler: http.NotFoundHandler()}) }()
	if err := ck.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	unused, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unused.Close() }()
	// The server accepts in order, so this response proves that it has accepted the unused connection.
	resp, err := http.Get("http://" + listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()

	shutDown()
	_ = unused.SetReadDeadline(time.Now().Add(3 * time.Second)) // net/http would close it after 5 s
	if _, err := unused.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read from the unused connection = %v, want EOF", err)
	}
	if err := <-result; err != nil {
		t.Errorf("run = %v, want nil", err)
	}
}

func TestRun_ReturnsStartError(t *testing.T) {
	t.Parallel()
	ck := newNode(t, listen(t).Addr().String()) // the address is in use
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := run(ctx, ck, listen(t), Config{Handler: http.NotFoundHandler()})
	if _, ok := errors.AsType[*net.OpError](err); !ok {
		t.Errorf("run = %v, want the listen error of Start", err)
	}
}
