package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// Each partition has one client, which waits for a response before it sends again. The slow node therefore serves the
// fewest requests, although it is the only one that is saturated.
func TestBalanceByLoad_GivesASaturatedNodeNoRoles(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var routes sync.Map // by node ID
		c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
			core, cost := make(chan struct{}, 1), 50*time.Millisecond
			if ck.GetMyNodeID() == nodeID(1) {
				cost *= 5
			}
			work := func(http.ResponseWriter, *http.Request) {
				core <- struct{}{}
				time.Sleep(cost)
				<-core
			}
			routes.Store(ck.GetMyNodeID(), workload.Route(ck, "work", queryKey, http.HandlerFunc(work)))
		}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 16 })
		before, keys := c.Node(0).Snapshot(), make(map[int]string)
		for n := 0; len(keys) < len(before.Partitions); n++ {
			keys[c.partitionOf(fmt.Sprint(n)).Index] = fmt.Sprint(n)
		}
		var clients sync.WaitGroup
		for _, key := range keys {
			clients.Go(func() {
				for start := time.Now(); time.Since(start) < 2*time.Minute; time.Sleep(300 * time.Millisecond) {
					route, _ := routes.Load(c.partitionOf(key).Primary)
					request := httptest.NewRequest(http.MethodGet, "/?key="+key, http.NoBody)
					route.(http.Handler).ServeHTTP(httptest.NewRecorder(), request)
				}
			})
		}
		clients.Wait()
		for i, p := range c.Node(0).Snapshot().Partitions {
			if p.Primary == nodeID(1) && before.Partitions[i].Primary != p.Primary {
				t.Errorf("%s has moved to the saturated node", p.ID)
			}
		}
	})
}

// Forty clients call one node, and give up after 10 s. That is only four requests a second, which all time out.
func TestBalanceByLoad_TellsAQueueFromLongPolls(t *testing.T) {
	t.Parallel()
	for name, isQueue := range map[string]bool{"a queue": true, "long polls": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				var routes sync.Map // by node ID
				c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) {
					core := make(chan struct{}, 1)
					work := func(_ http.ResponseWriter, r *http.Request) {
						if !isQueue {
							<-r.Context().Done()
							return
						}
						core <- struct{}{}
						time.Sleep(400 * time.Millisecond)
						<-core
					}
					routes.Store(ck.GetMyNodeID(), workload.Route(ck, "work", queryKey, http.HandlerFunc(work)))
				}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 16 })
				route, _ := routes.Load(nodeID(1))
				var clients sync.WaitGroup
				for n, started := 0, 0; started < 40; n++ {
					if c.partitionOf(fmt.Sprint(n)).Primary != nodeID(1) {
						continue
					}
					started++
					request := httptest.NewRequest(http.MethodGet, fmt.Sprint("/?key=", n), http.NoBody)
					clients.Go(func() {
						for start := time.Now(); time.Since(start) < 90*time.Second; time.Sleep(time.Millisecond) {
							ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
							route.(http.Handler).ServeHTTP(httptest.NewRecorder(), request.WithContext(ctx))
							cancel()
						}
					})
				}
				before := c.Node(0).Snapshot()
				clients.Wait()
				hasMoved := false
				for i, p := range c.Node(0).Snapshot().Partitions {
					hasMoved = hasMoved || p.Primary != before.Partitions[i].Primary
				}
				if hasMoved != isQueue {
					t.Errorf("roles have moved: got %t, want %t", hasMoved, isQueue)
				}
			})
		})
	}
}
