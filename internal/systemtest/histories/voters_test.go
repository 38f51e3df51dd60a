package histories

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const zoneCount = 3

func inZones(i int, o *clusterkit.Options) { o.Zone = fmt.Sprint("zone-", i%zoneCount) }

// votersView is what one node knows about the Raft configuration.
type votersView struct {
	leader int
	// count includes the voters that do not run.
	count int
	// running has the voters that run, by zone.
	running [zoneCount][]int
}

func (w *world) voters(i int) votersView {
	response := httptest.NewRecorder()
	request := httptest.NewRequest(http.MethodGet, "http://localhost/consensus/stats", nil)
	w.cluster.Node(i).Handler().ServeHTTP(response, request)
	var stats struct {
		Leader string   `json:"leader_id"`
		Voters []string `json:"voters"`
	}
	w.must(json.Unmarshal(response.Body.Bytes(), &stats))
	view := votersView{leader: nodeNumber(stats.Leader), count: len(stats.Voters)}
	for _, voter := range w.cluster.Running() {
		if slices.Contains(stats.Voters, nodeID(voter)) {
			view.running[voter%zoneCount] = append(view.running[voter%zoneCount], voter)
		}
	}
	return view
}

func (v votersView) follower() int {
	return slices.DeleteFunc(slices.Concat(v.running[:]...), func(i int) bool { return i == v.leader })[0]
}

// awaitVoterSpread waits until every node reports five running voters, one or two in each zone.
func (w *world) awaitVoterSpread(timeout time.Duration) {
	w.t.Helper()
	lacksSpread := func(i int) bool {
		v := w.voters(i)
		return v.count != 5 || len(slices.Concat(v.running[:]...)) != 5 ||
			slices.ContainsFunc(v.running[:], func(zone []int) bool { return len(zone) > 2 })
	}
	deadline := time.Now().Add(timeout)
	for ; slices.ContainsFunc(w.cluster.Running(), lacksSpread); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Fatalf("the voters are not spread after %v: %+v", timeout, w.voters(w.anyNode()))
		}
	}
}

// When nodes start together, five become voters before they receive any partitions. The new cluster therefore keeps
// its quorum if two voters crash, including the leader.
func TestVoters_NewClusterSurvivesTwoCrashes(t *testing.T) {
	run(t, settings{option: inZones}, func(w *world) {
		for i := range 6 {
			w.start(i)
		}
		w.awaitVoterSpread(5 * time.Second)
		w.awaitSettled(20 * time.Second)
		voters := w.voters(0)
		w.kill(voters.leader, voters.follower())
		w.await(20*time.Second, "served", w.allServed)
	})
}

// The only voter of a zone fails permanently, and another node of that zone replaces it. The cluster then survives the
// crashes of two more voters. Without the replacement, it would lose its quorum.
func TestVoters_DeadVoterIsReplacedInItsZone(t *testing.T) {
	run(t, settings{option: inZones}, func(w *world) {
		w.form(9)
		w.awaitVoterSpread(2 * time.Minute)
		for _, zone := range w.voters(0).running {
			if len(zone) == 1 {
				w.killAndAwaitFailover(zone[0], time.Second)
			}
		}
		w.awaitVoterSpread(2 * time.Minute)
		w.await(3*time.Minute, "fully replicated", func(t *topology.Topology) bool {
			return !slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool { return p.InSync() < 3 })
		})
		w.killAndAwaitFailover(w.voters(w.anyNode()).leader, 20*time.Second)
		w.killAndAwaitFailover(w.voters(w.anyNode()).follower(), 20*time.Second)
	})
}
