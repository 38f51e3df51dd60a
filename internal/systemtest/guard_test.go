package systemtest

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// faultyApp is a store and a set of callbacks. The one with the name in faulty calls runtime.Goexit, once.
// That needs the strongest guard, and package guard has the tests of the other faults.
type faultyApp struct {
	t       *testing.T
	faulty  string
	exited  atomic.Bool
	cluster *clustertest.Cluster[any]
}

func runFaultyApp(t *testing.T, faulty string, test func(t *testing.T, a *faultyApp)) {
	t.Run(faulty, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			a := &faultyApp{t: t, faulty: faulty}
			a.cluster = clustertest.NewCluster(t, 0, a.setUp, a.configure)
			test(t, a)
			if !a.exited.Load() {
				t.Errorf("%s was not called", faulty)
			}
		})
	})
}

func (a *faultyApp) enter(name string) error {
	if name == a.faulty && a.exited.CompareAndSwap(false, true) {
		runtime.Goexit()
	}
	return nil
}

func (a *faultyApp) Write(line []byte) (int, error)       { return len(line), a.enter("Logger") }
func (a *faultyApp) Open() error                          { return a.enter("Open") }
func (a *faultyApp) Run(context.Context) error            { return a.enter("Run") }
func (a *faultyApp) Register(prometheus.Collector) error  { return a.enter("Register") }
func (a *faultyApp) MustRegister(...prometheus.Collector) {}

// Unregister panics, because it is the last call of its goroutine, where runtime.Goexit is harmless.
func (a *faultyApp) Unregister(prometheus.Collector) bool { panic("on purpose") }

func (a *faultyApp) configure(_ int, o *clusterkit.Options) {
	o.Config = &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 2}
	o.Logger, o.Registerer = slog.New(slog.NewTextHandler(a, nil)), a
	o.Security.Authorize = func(*http.Request) error { return a.enter("Authorize") }
}

func (a *faultyApp) setUp(ck *clusterkit.ClusterKit) any {
	mustRegister(a.t, ck, "app", a)
	ck.OnSplit(func(context.Context, clusterkit.Split) error { return a.enter("OnSplit") })
	return nil
}

func TestApplicationFault_StopsTheNodeIfItsDataIsUncertain(t *testing.T) {
	for _, name := range []string{"Register", "Open", "Run", "OnSplit"} {
		runFaultyApp(t, name, func(t *testing.T, a *faultyApp) {
			defer a.cluster.Kill(0) // Otherwise the cluster would report the failure.
			err := a.cluster.Start(0)
			ck := a.cluster.Node(0)
			if err == nil && ck.WaitReady(t.Context()) == nil {
				_ = ck.Admin().SplitPartitions(t.Context(), 4) // The node stops during the call.
			}
			select {
			case <-ck.Done():
			case <-time.After(time.Minute):
			}
			if err := ck.Err(); err == nil || !strings.Contains(err.Error(), "Goexit") {
				t.Errorf("Err = %v, want the fault", err)
			}
		})
	}
}

func TestApplicationFault_FailsAtMostOneRequest(t *testing.T) {
	for name, test := range map[string]struct {
		method, path, body string
		want               int
	}{
		"Authorize": {"POST", "/backup/export", `{}`, http.StatusInternalServerError},
		"Logger":    {"GET", "/health", "", http.StatusOK},
	} {
		runFaultyApp(t, name, func(t *testing.T, a *faultyApp) {
			a.cluster.Restart(0)
			a.cluster.WaitHealthy()
			ck := a.cluster.Node(0)
			for _, want := range []int{test.want, http.StatusOK} {
				request := httptest.NewRequest(test.method, "http://10.0.0.1"+test.path, strings.NewReader(test.body))
				request.Header.Set("Content-Type", "application/json")
				response := httptest.NewRecorder()
				ck.Handler().ServeHTTP(response, request)
				if response.Code != want {
					t.Errorf("got status %d, want %d: %s", response.Code, want, response.Body)
				}
			}
		})
	}
}
