package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/workload"
)

// clusterCalls returns a handler with a path for each kind of call that needs a quorum. The path /upload needs none.
func clusterCalls(ck *clusterkit.ClusterKit) http.Handler {
	table := replica.New[int](ck, "visits", replica.Options{})
	locks := lock.New(ck, "locks")
	values := cache.New(ck, "values", cache.Options{MaxBytes: 1 << 20},
		func(context.Context, string) (int, error) { return 0, nil })
	mux := http.NewServeMux()
	handle := func(path string, call func(ctx context.Context, key string) error) {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			if err := call(r.Context(), queryKey(r)); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
			}
		})
	}
	handle("/set", func(ctx context.Context, key string) error { return table.Set(ctx, key, 1) })
	handle("/update", func(ctx context.Context, key string) error {
		_, err := table.Update(ctx, key, func(visits *int, _ *replica.KeyState) error { *visits++; return nil })
		return err
	})
	handle("/lock", func(ctx context.Context, key string) error {
		held, err := locks.Lock(ctx, key)
		if err != nil {
			return err
		}
		return held.Unlock(ctx)
	})
	handle("/invalidate", values.Invalidate)
	handle("/write", func(ctx context.Context, key string) error {
		return ck.Write(ctx, key, func(context.Context, clusterkit.FencingToken) error { return nil })
	})
	handle("/upload", func(ctx context.Context, _ string) error {
		time.Sleep(15 * time.Second)
		return ctx.Err()
	})
	mux.Handle("/route", workload.Route(ck, "work", queryKey, http.NotFoundHandler()))
	return mux
}

// Docker kills a process 10 s after SIGTERM. Clients keep sending requests until the server closes.
func TestRun_StopsPromptlyWithoutAQuorum(t *testing.T) {
	for name, loseQuorum := range map[string]func(*testing.T, *clustertest.Cluster[http.Handler]){
		"stopped": func(t *testing.T, c *clustertest.Cluster[http.Handler]) { must(t, c.Stop(2)); must(t, c.Stop(1)) },
		"killed":  func(_ *testing.T, c *clustertest.Cluster[http.Handler]) { c.Kill(1, 2) },
		"silent":  func(_ *testing.T, c *clustertest.Cluster[http.Handler]) { c.Partition(0) },
	} {
		for _, path := range []string{"set", "update", "lock", "invalidate", "write", "route"} {
			t.Run(name+"/"+path, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := clustertest.NewCluster(t, 3, clusterCalls,
						func(_ int, o *clusterkit.Options) { o.Withdraw = 4 * time.Second })
					p := startProgram(c.Node(0), &http.Server{Addr: programAddr, Handler: c.App(0)})
					client := clientOn(c.Network(0))
					loseQuorum(t, c)

					began := time.Now()
					p.signal()
					var requests sync.WaitGroup
					defer requests.Wait()
					for key := 0; len(p.result) == 0; key++ {
						url := fmt.Sprintf("http://%s/%s?key=%d", programAddr, path, key)
						requests.Go(func() { readReply(client.Get(url)) })
						if key >= 20 { // The node owns some of the first keys, and accepts them before its lease ends.
							time.Sleep(100 * time.Millisecond)
						}
					}
					p.wantExit(t, nil)
					if took := time.Since(began); took > 8*time.Second {
						t.Errorf("the stop took %v, want at most 8 s", took)
					}
				})
			})
		}
	}
}

func TestRun_FinishesARequestThatNeedsNoQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, clusterCalls)
		p := startProgram(c.Node(0), &http.Server{Addr: programAddr, Handler: c.App(0)})
		c.Kill(1, 2)
		upload := getAsync(clientOn(c.Network(0)), "http://"+programAddr+"/upload")
		time.Sleep(time.Second)
		p.signal()
		wantReply(t, <-upload, http.StatusOK, "")
		p.wantExit(t, nil)
	})
}
