package statefulset_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/statefulset"
)

func newNode(t *testing.T, id string) *clusterkit.ClusterKit {
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: id, Bootstrap: true, DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
		HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		t.Fatal(err)
	}
	return node
}

func TestRun_StopsOnASignalOutsideKubernetes(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	node, result := newNode(t, "laptop"), make(chan error)
	go func() { result <- statefulset.Run(ctx, node, nil) }()
	if err := node.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}

	if runtime.GOOS == "windows" { // A process cannot signal itself there.
		cancel()
	} else if self, err := os.FindProcess(os.Getpid()); err != nil || self.Signal(syscall.SIGTERM) != nil {
		t.Fatal("cannot send SIGTERM")
	}
	select {
	case err := <-result:
		if err != nil {
			t.Errorf("Run has returned %v, want nil", err)
		}
	case <-time.After(15 * time.Second):
		t.Fatal("a single node waits for its turn")
	}
}

func TestRun_RefusesAnIncompletePod(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
	for _, test := range []struct{ id, uid, want string }{
		{"app-0", "", "POD_UID"},
		{"app-6d4b9-x2x4z", "1", "metadata.name"},
	} {
		t.Setenv("POD_UID", test.uid)
		err := statefulset.Run(t.Context(), newNode(t, test.id), nil)
		if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s has returned %v, want ErrInvalid with %s", test.id, err, test.want)
		}
	}
}

// The tests may themselves run in a pod, which is not that of a StatefulSet.
func TestMain(m *testing.M) {
	_ = os.Unsetenv("KUBERNETES_SERVICE_HOST")
	m.Run()
}
