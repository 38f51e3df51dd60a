package systemtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// voters returns the IDs of the voters that node i knows, in order.
func (c ownerCluster) voters(i int) []string {
	c.t.Helper()
	var status struct {
		Voters []string `json:"voters"`
	}
	wantNoError(c.t, json.Unmarshal([]byte(c.send(i, "GET /consensus/stats", "").body), &status))
	return status.Voters
}

// leader returns the ID of the Raft leader that node i knows, or "".
func (c ownerCluster) leader(i int) string {
	c.t.Helper()
	var status struct {
		ID string `json:"leader_id"`
	}
	wantNoError(c.t, json.Unmarshal([]byte(c.send(i, "GET /consensus/leader", "").body), &status))
	return status.ID
}

// awaitVoters waits until exactly the given nodes vote.
func (c ownerCluster) awaitVoters(nodes ...int) {
	c.t.Helper()
	var want []string
	for _, i := range nodes {
		want = append(want, nodeID(i))
	}
	awaitCondition(c.t, fmt.Sprint("the voters are ", want), func() bool {
		return slices.Equal(c.voters(nodes[0]), want)
	})
}

func mountRoute(ck *clusterkit.ClusterKit) {
	ck.Mount(workload.Route(ck, "test", queryKey, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
}

func TestNonVoter_ClusterSurvivesTheLossOfAllSpotNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const nodes = 7
		isSpot := func(i int) bool { return i == 0 || i > 3 } // The bootstrap node is one of them.
		c := newOwnerCluster(t, nodes, mountRoute, withoutStorage,
			func(i int, o *clusterkit.Options) { o.NonVoter = isSpot(i) })
		c.awaitVoters(1, 2, 3)
		wantHealth(t, c.Node(0), clusterkit.Healthy, "")
		for _, i := range []int{3, 2, 1} {
			wantNoError(t, c.Stop(i))
			// The node has no storage, so it gives up its vote. No spot node may take it.
			want := slices.Delete([]string{"node-1", "node-2", "node-3"}, i-1, i)
			if got := c.voters(0); !slices.Equal(got, want) {
				t.Fatalf("after the stop of node %d, the voters are %q, want %q", i, got, want)
			}
			c.Restart(i)
			c.WaitHealthy()
			c.awaitVoters(1, 2, 3)
		}
		c.Kill(0, 4, 5, 6)
		c.WaitHealthy()
		for k := range 20 {
			wantReply(t, c.send(1, fmt.Sprint("GET /visit?key=", k), ""), http.StatusOK, "")
		}
	})
}

func TestNonVoter_LastVoterKeepsItsVote(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		declines := map[int]bool{}
		c := newOwnerCluster(t, 3, mountRoute, func(i int, o *clusterkit.Options) { o.NonVoter = declines[i] })
		restartAs := func(i int, nonVoter bool) {
			t.Helper()
			wantNoError(t, c.Stop(i))
			declines[i] = nonVoter
			c.Restart(i)
			c.WaitHealthy()
		}
		restartAs(0, true)
		c.awaitVoters(1, 2)
		wantHealth(t, c.Node(0), clusterkit.Healthy, "only 2 of 3 nodes may vote")
		wantReply(t, c.send(0, "GET /status", ""), http.StatusOK, "only 2 of 3 nodes may vote")
		restartAs(1, true)
		c.awaitVoters(2)

		if check := c.Node(2).Admin().SafeToStop(nodeID(2)); !strings.Contains(fmt.Sprint(check), "only Raft voter") {
			t.Errorf("the stop check of the last voter is %+v", check)
		}
		if err := c.Node(2).Leave(t.Context()); !errors.Is(err, clusterkit.ErrConflict) {
			t.Errorf("the last voter's Leave returned %v, want ErrConflict", err)
		}
		restartAs(2, true)
		c.awaitVoters(2)
		wantHealth(t, c.Node(2), clusterkit.Healthy, "every node has NonVoter")
		restartAs(0, false)
		c.awaitVoters(0)
	})
}

// A leader that stops may hand over to the node that has just replaced it as a voter. That node then keeps its vote.
func TestVoters_ReturnAfterARollingRestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, mountRoute, func(_ int, o *clusterkit.Options) { o.Config.MaxVoters = 3 })
		c.Restart(3, 4)
		c.WaitHealthy()
		c.awaitVoters(0, 1, 2)
		for i := 4; i >= 0; i-- {
			wantNoError(t, c.Stop(i))
			c.Restart(i)
			c.WaitHealthy()
		}
		awaitCondition(t, "node-0 votes again, and no new node does unless it leads", func() bool {
			voters, leader := c.voters(0), c.leader(0)
			isNewFollower := func(id string) bool { return id >= nodeID(3) && id != leader }
			return len(voters) == 3 && voters[0] == nodeID(0) && !slices.ContainsFunc(voters, isNewFollower)
		})
	})
}
