package systemtest

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// wantProblems checks that every running node is ready, and has exactly one problem with each text.
func (c ownerCluster) wantProblems(texts ...string) {
	c.t.Helper()
	want := clusterkit.Healthy
	if len(texts) > 0 {
		want = clusterkit.Degraded
	}
	c.wantHealth(want, texts...)
}

// wantHealth is wantProblems with another status than "degraded".
func (c ownerCluster) wantHealth(want clusterkit.HealthStatus, texts ...string) {
	c.t.Helper()
	hasText := func(p clusterkit.Problem, text string) bool { return strings.Contains(p.String(), text) }
	for _, i := range c.Running() {
		if h := c.Node(i).Health(); h.Status != want || !slices.EqualFunc(h.Problems, texts, hasText) {
			c.t.Errorf("node %d is %s with %q, want %s with %q", i, h.Status, h.Problems, want, texts)
		}
		wantReply(c.t, c.send(i, "GET /ready", ""), 200, "")
	}
}

func TestHealth_ShowsAFailingJobOnEveryNode(t *testing.T) {
	const token = "operator-token-0123456789abcdef01234567"
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup, func(_ int, o *clusterkit.Options) { o.Security.AuthToken = token })
		var failuresLeft atomic.Int32
		failuresLeft.Store(1000)
		c.declareSingleton(func(ctx context.Context, _ int) error {
			if failuresLeft.Add(-1) >= 0 {
				return errors.New("wrong password hunter2")
			}
			<-ctx.Done()
			return nil
		})
		time.Sleep(time.Second)
		c.wantProblems()

		time.Sleep(9 * time.Second)
		c.wantProblems("times on node-1")
		wantReply(t, c.send(0, "GET /health/detailed", ""), 200, `"kind":"job_failing"`)
		wantReply(t, c.send(0, "GET /metrics", ""), 200, `clusterkit_problems{kind="job_failing"`)
		for _, path := range []string{"/health/detailed", "/status"} {
			wantReply(t, c.send(0, "GET "+path, "", "Authorization: Bearer "+token), 200, "hunter2")
		}
		time.Sleep(65 * time.Second) // The singleton tries the other two nodes, and stays on the last.
		for _, path := range []string{"/health/detailed", "/status", "/nodes", "/cluster", "/timeline"} {
			if got := c.send(0, "GET "+path, ""); strings.Contains(got.body, "hunter2") {
				t.Errorf("GET %s shows the error to anyone", path)
			}
		}
		wantReply(t, c.send(0, "GET /timeline", ""), 200, "node-1 is suspended (job failing)")
		version := c.Node(0).Snapshot().Version
		time.Sleep(40 * time.Second)
		if got := c.Node(0).Snapshot().Version; got != version {
			t.Errorf("further failures have raised the version from %d to %d within a minute", version, got)
		}

		failuresLeft.Store(0)
		time.Sleep(40 * time.Second)
		c.wantProblems("is suspended", "is suspended")
		time.Sleep(10 * time.Minute)
		c.wantProblems()
	})
}

func TestHealth_ShowsFailingForwardsOnEveryNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/abort":
				panic(http.ErrAbortHandler)
			case "/slow":
				<-r.Context().Done()
			}
			w.WriteHeader(http.StatusBadGateway)
		})
		query := "?key=" + c.keyOn(2)
		sendFor4s := func(path string) {
			impatient := clientOn(c.Network(1))
			impatient.Timeout = time.Second / 2
			defer impatient.CloseIdleConnections()
			for range 8 {
				readReply(impatient.Get("http://10.0.0.2:8080" + path + query))
				time.Sleep(time.Second / 2)
			}
		}
		sendFor4s("/respond")
		sendFor4s("/slow")
		c.wantProblems()

		sendFor4s("/abort")
		c.wantHealth(clusterkit.Critical, "times from node-1 to node-2")
		time.Sleep(17 * time.Second)
		c.wantProblems()

		c.Cut(1, 2)
		c.send(1, "GET /respond"+query, "")
		time.Sleep(5 * time.Second)
		c.wantHealth(clusterkit.Critical, "node-1 cannot connect to node-2")
		c.Heal()
		time.Sleep(5 * time.Second)
		c.wantProblems()
	})
}

func TestHealth_ShowsWhatNoNodeServes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		singleton := c.keyOn(1)
		rollOut := func(i int) {
			workload.Route(c.Node(i), "rooms", queryKey, http.NotFoundHandler())
			workload.Singleton(c.Node(i), singleton,
				func(context.Context, clusterkit.FencingToken) error { return nil })
			time.Sleep(time.Second)
		}
		rollOut(0)
		c.wantProblems(`no node serves route "rooms"`, "no node serves singleton")
		rollOut(1)
		c.wantProblems("such as node-2")
		rollOut(2)
		c.wantProblems()
	})
}

// Without crash links, nothing proves that the first process of node 1 has exited. The second one is in sync long
// before the ride-through ends, so only the waiting job and its cause remain.
func TestHealth_ShowsJobsThatWaitForAFormerOwner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 4, func(ck *clusterkit.ClusterKit) {
			workload.RunOnPrimary(ck, "work", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
				<-ctx.Done()
				return nil
			})
		}, func(_ int, o *clusterkit.Options) {
			o.Failover.RideThrough, o.Failover.CrashLinksOff = 20*time.Second, true
		})
		time.Sleep(15 * time.Second) // The nodes become voters.
		c.Kill(1)
		time.Sleep(time.Second)
		c.Restart(1)
		time.Sleep(15 * time.Second)
		c.wantProblems("node-1 went silent", "until it has certainly ended on node-1")
		time.Sleep(6 * time.Second)
		c.wantProblems()
	})
}
