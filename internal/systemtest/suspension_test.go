package systemtest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
)

// The owner still reaches the leader, so it keeps its lease. Only the reports of its peers show the fault.
func TestSuspension_OwnerThatMostPeersCannotReach(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 5, func(ck *clusterkit.ClusterKit) http.Handler {
			keyOf := func(r *http.Request) string { return r.URL.Path }
			return workload.Route(ck, "echo", keyOf, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		})
		victim, peers, observer := 1, []int{2, 3, 4}, c.Node(2) // Node 0 is the leader.
		callAll := func() (failed int) {
			for i := range 90 {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				request := httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+strconv.Itoa(i), nil)
				response := httptest.NewRecorder()
				c.App(peers[i%len(peers)]).ServeHTTP(response, request)
				if response.Code != http.StatusOK || ctx.Err() != nil {
					failed++
				}
				cancel()
			}
			return failed
		}
		callAll()
		for _, peer := range peers {
			c.Cut(victim, peer)
			c.Cut(peer, victim)
		}
		time.Sleep(10 * time.Second)
		want := "node-" + strconv.Itoa(victim) + " is suspended (unreachable)"
		got := observer.Health().Find(topology.ProblemSuspended)
		if failed := callAll(); failed > 0 || len(got) != 1 || !strings.HasPrefix(got[0].Message, want) {
			t.Fatalf("%d calls fail with the problems %v, want none with %q", failed, got, want)
		}

		c.Heal()
		time.Sleep(20 * time.Second)
		if !slices.ContainsFunc(c.Node(victim).Snapshot().Partitions, c.Node(victim).IsPrimary) {
			t.Errorf("the node has no roles after the repair: %+v", observer.Health())
		}
	})
}

func TestSuspension_TakesTheRaftLeadership(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var job importJob
		job.isBroken[0].Store(true) // Node 0 is the leader.
		c := newOwnerCluster(t, 3, job.declare, withStorage(noStorage, 3))
		job.awaitAllPartitions(t, 45*time.Second)
		time.Sleep(time.Second)
		if leader := c.leader(1); leader == nodeID(0) || leader == "" {
			t.Errorf("the leader is %q, want a node that is not suspended", leader)
		}
	})
}
