package systemtest

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// tenantCluster has five nodes and 128 partitions, and serves a route for one tenant in each partition. Those that
// start on node-1 send three times as many requests as the others, so that node has about twice the mean load.
type tenantCluster struct {
	ownerCluster
	routes map[string]http.Handler // by node ID
	// keys has the tenants that send requests in turn. A large tenant appears three times.
	keys []string
}

func newTenantCluster(t *testing.T, balanceBy clusterkit.BalanceBy) *tenantCluster {
	const partitions = 64
	c := &tenantCluster{routes: make(map[string]http.Handler)}
	var mu sync.Mutex
	c.ownerCluster = newOwnerCluster(t, 5, func(ck *clusterkit.ClusterKit) {
		work := func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(time.Second) // Each move finds requests in flight.
			writeNodeID(ck, w, r)
		}
		mu.Lock()
		defer mu.Unlock()
		c.routes[ck.GetMyNodeID()] = workload.Route(ck, "tenants", queryKey, http.HandlerFunc(work))
	}, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount = partitions
		o.Config.BalanceBy = balanceBy
	})
	hasTenant := make(map[int]bool)
	for n := 0; len(hasTenant) < partitions; n++ {
		key := fmt.Sprint("tenant-", n)
		p := c.partitionOf(key)
		if hasTenant[p.Index] {
			continue
		}
		hasTenant[p.Index] = true
		c.keys = append(c.keys, key)
		if p.Primary == nodeID(1) {
			c.keys = append(c.keys, key, key)
		}
	}
	return c
}

// serveMinute sends 200 requests a second for a minute, and returns the load of the hottest node over the mean. No
// request may fail. Most go straight to their owners, because forwarding would take most of the test's time.
func (c *tenantCluster) serveMinute() (hottest float64) {
	const total, forwardEvery = 200 * 60, 7
	var mu sync.Mutex
	served := make(map[string]int)
	var requests sync.WaitGroup
	for n := range total {
		key := c.keys[n%len(c.keys)]
		entry := c.routes[c.partitionOf(key).Primary]
		if n%forwardEvery == 0 {
			entry = c.routes[nodeID(n/forwardEvery%c.Len())]
		}
		requests.Go(func() {
			request, _ := http.NewRequest(http.MethodGet, "/?key="+key, http.NoBody) // The URL is valid.
			response := httptest.NewRecorder()
			entry.ServeHTTP(response, request)
			if response.Code != http.StatusOK {
				c.t.Errorf("the request of %s has the status %d: %s", key, response.Code, response.Body)
			}
			mu.Lock()
			defer mu.Unlock()
			served[response.Body.String()]++
		})
		time.Sleep(time.Minute / total)
	}
	requests.Wait()
	return float64(slices.Max(slices.Collect(maps.Values(served)))*c.Len()) / total
}

// placementChanges counts the partitions that have had another primary since before, and the replicas that are new.
func (c *tenantCluster) placementChanges(before *clusterkit.Topology) (roles, copies int) {
	for i, p := range c.Node(0).Snapshot().Partitions {
		if p.Epoch != before.Partitions[i].Epoch {
			roles++
		}
		for _, r := range p.Replicas {
			if before.Partitions[i].Replica(r.Node) == nil {
				copies++
			}
		}
	}
	return roles, copies
}

// clearSkew is the least load of the hottest node, over the mean, that the tenants must cause without balancing.
const clearSkew = 1.8

func TestBalanceByLoad_RelievesTheHottestNodeWithoutACopy(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const target, maxMinutes = 1.15, 10
		c := newTenantCluster(t, "") // Balancing by load is the default.
		before := c.Node(0).Snapshot()
		history := []float64{c.serveMinute()}
		if history[0] < clearSkew {
			t.Fatalf("the hottest node starts with %.2f times the mean load, want at least %v", history[0], clearSkew)
		}
		for history[len(history)-1] > target {
			if len(history) == maxMinutes {
				t.Fatalf("the hottest node has had %.2f times the mean load, want it to fall to %v", history, target)
			}
			history = append(history, c.serveMinute())
		}
		roles, copies := c.placementChanges(before)
		t.Logf("%d roles have moved, and the hottest node has had %.2f times the mean load", roles, history)
		if roles == 0 || copies > 0 {
			t.Errorf("%d roles and %d replicas have moved, want some roles and no replica", roles, copies)
		}
	})
}

func TestBalanceByCount_IgnoresTheLoad(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newTenantCluster(t, clusterkit.BalanceByCount)
		before := c.Node(0).Snapshot()
		for range 2 { // Balancing by load would act after one minute.
			if hottest := c.serveMinute(); hottest < clearSkew {
				t.Errorf("the hottest node has %.2f times the mean load, want at least %v", hottest, clearSkew)
			}
		}
		if roles, copies := c.placementChanges(before); roles > 0 || copies > 0 {
			t.Errorf("%d roles and %d replicas have moved, want none", roles, copies)
		}
	})
}
