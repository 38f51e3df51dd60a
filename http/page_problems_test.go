//go:build unix

package http

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestPage_ShowsServiceProblems(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	pageURL, _ := serveDashboard(t, New(Config{Names: allowedTestHosts, Node: f, Started: time.Now()}))
	page := browser.open(pageURL)
	report := fsm.ReportProblems{Node: "node-2", Incarnation: f.Topology().Node("node-2").Incarnation}
	report.Problems = []topology.ServiceProblem{{Kind: topology.ProblemDisconnected, Node: "node-2", Peer: "node-3"}}
	f.commit(report)
	page.await(shows("#problems", "node-2 cannot connect to node-3"))
	report.Problems = nil
	f.commit(report)
	page.await(`!document.querySelector("#problems p")`)
}

func TestPage_ShowsConsequencesUnderTheirCauses(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(5, 20)
	for _, id := range []string{"node-2", "node-3", "node-4"} {
		f.failNode(id, topology.DownCrash, crashTiming)
	}
	f.commit(fsm.ReportProblems{Node: "node-1", Incarnation: 1, Problems: []topology.ServiceProblem{
		{Kind: topology.ProblemJobFailing, Node: "node-1", Workload: roomsJob, Failures: 9},
	}})
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(counts("#problems .alert", 2) + " && " + shows("#problems .mild", "failed 9 times on node-1"))
	page.await(counts("#problems .alert:not(.mild) .cause", 1))
	page.await(shows("#problems p", "node-2 is down (crash); likewise for node-3, node-4: start it"))
	page.await(shows(".cause + .consequence", "critical") + " && " + shows(".consequence", "to accept data loss"))
	page.await(`document.body.innerText.match(/start it, or replace it|start any node/g).length === 1`)
	page.saveScreenshot("incident")
}

// counts returns a JavaScript condition on the number of elements that match a selector.
func counts(selector string, want int) string {
	return fmt.Sprintf(`document.querySelectorAll(%q).length === %d`, selector, want)
}

func TestPage_ListsRoutesJobsAndHooks(t *testing.T) {
	browser := newChromium(t)
	n := newWorkingNode()
	const secret = "<b>hunter2</b>"
	n.commit(fsm.ReportProblems{Node: "node-3", Incarnation: 1, Problems: []topology.ServiceProblem{
		{Kind: topology.ProblemJobFailing, Node: "node-3", Workload: roomsJob, Failures: 9, Error: secret},
		{Kind: topology.ProblemHookFailing, Node: "node-3", Workload: topology.HookFor("primary"), Error: secret},
	}})
	n.topo.Node("node-2").Workloads = append(n.topo.Node("node-2").Workloads,
		topology.Workload{Kind: topology.WorkloadSingleton, Name: "<i>name</i>"})
	pageURL, _ := serveDashboard(t, New(Config{
		Node: n, Started: time.Now(), Access: Access{Authorize: BearerTokens("operator")},
	}))
	page := browser.open(pageURL)
	page.await(shows("#work tr", `rooms job declared on 3 nodes job "rooms" has failed 9 times on node-3`))
	page.await(shows("#work", "to an operator – 6 7 rooms route declared on 3 nodes none 100 – 5"))
	page.await(shows("#work", "mail singleton runs on node-2 none – – –") + " && " + shows("#work", "<i>name</i>"))
	page.await(shows("#hook-faults", "on node-3") + " && " + shows("#hook-counts", "40 calls and 4 failures"))
	page.await(shows("#hooks", "partition-3 primary failed, will retry 4 12.0 s partition-5 learner running 1 2.0 s"))
	page.await(shows("#hooks-title", "Hooks") + " && !" + shows("#hooks-section", "unknown"))
	page.await("!" + shows("body", "hunter2"))
	page.eval(`sessionStorage.setItem("token", "operator")`)
	page.await(shows("#work", secret) + " && " + shows("#hook-faults", secret))
	page.saveScreenshot("work")
	page.resize(400)
	page.checkFits()
}

// A node can lose its lease while it still hears from a leader. No event tells the page of that, or of its end.
func TestPage_FollowsTheQuorumWithoutEvents(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	var isCutOff atomic.Bool
	f.lease = func() Lease { return Lease{Valid: !isCutOff.Load()} }
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.awaitHealthy()
	isCutOff.Store(true)
	page.awaitUnknown()
	isCutOff.Store(false)
	page.awaitHealthy()
}

func TestPage_SaysWhyANodeHasNoTopology(t *testing.T) {
	browser := newChromium(t)
	f := newUnbootstrappedNode()
	f.noQuorumCause = "waiting for node-2"
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(shows("#problems", f.noQuorumCause) + " && " + shows("#link", "not live"))
	page.await(shows("#tiles", "Nodes active ? unknown Partitions served ? unknown"))
}

func TestPage_ShowsAFailedCopy(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	f.failCopy("disk full")
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	t.Run("among the hooks", func(t *testing.T) {
		page := browser.open(pageURL)
		page.t = t
		page.await(shows("#hook-faults", "node-4 has failed to copy partition-0"))
	})
	t.Run("in the grid", func(t *testing.T) {
		page := browser.open(pageURL)
		page.t = t
		page.await(counts("#grid i.out", 1))
		page.saveScreenshot("failed-copy")
		fill := page.eval(`getComputedStyle(document.querySelector("#grid i.out")).backgroundColor`)
		if fill != "rgba(0, 0, 0, 0)" {
			t.Errorf("a replica that is out is filled with %s, like one in sync", fill)
		}
	})
}

// notifiedNode has running hooks that change none of its own roles.
type notifiedNode struct{ *fakeNode }

func (notifiedNode) Hooks() fsm.HookStats { return fsm.HookStats{Calls: 1, Running: 8} }

func TestPage_SaysWhichHooksItOmits(t *testing.T) {
	browser := newChromium(t)
	pageURL, _ := serveDashboard(t, New(Config{Node: notifiedNode{newPlacedCluster(3, 16)}, Started: time.Now()}))
	page := browser.open(pageURL)
	page.await(shows("#hook-counts", "8 running (8 not listed)") + " && " + shows("#hook-faults", "a copy that hangs"))
}

// storeNode uses package store.
type storeNode struct{ *fakeNode }

func (storeNode) Hooks() fsm.HookStats {
	return fsm.HookStats{Store: map[string]uint64{"changes": 12_345, "catch_ups": 16, "copies": 1}}
}

func TestPage_ShowsAStore(t *testing.T) {
	browser := newChromium(t)
	n := storeNode{newPlacedCluster(3, 16)}
	pageURL, _ := serveDashboard(t, New(Config{Node: n, Started: time.Now()}))
	page := browser.open(pageURL)
	page.await(counts("#hooks-section:not([hidden])", 1) + " && " + shows("#hooks-title", "Store"))
	page.await(shows("#hooks-section", "on this node 12,345 changes, 16 catch-ups and 1 copy"))

	n.commit(fsm.ReportProblems{Node: "node-3", Incarnation: 1, Problems: []topology.ServiceProblem{{
		Kind: topology.ProblemHookFailing, Node: "node-3", Workload: topology.HookFor("replica"), Partitions: 1,
		Failures: 4, Error: "store method Apply: disk full",
	}, {
		Kind: topology.ProblemHookSlow, Node: "node-3", Workload: topology.HookFor("learner"), Partitions: 1,
		Error: "store method Load: no progress within 30s",
	}}})
	page.await(shows("#hook-faults", "store method Apply has failed 4 times on node-3"))
	page.await(shows("#hook-faults", "node-3 still waits for its store method Load"))
	page.saveScreenshot("store")
}

func TestPage_SaysThatProblemsAreUnknownWithoutAStatus(t *testing.T) {
	browser := newChromium(t)
	pageURL, _ := serveDashboard(t, newTestHandler(newPlacedCluster(3, 16)))
	page := browser.open(pageURL)
	page.awaitHealthy()
	page.eval(`(window.realFetch = fetch,
		window.fetch = (url, init) => realFetch(String(url).replace("status", "nowhere"), init), true)`)
	page.await(counts("#alert:not([hidden])", 1) + " && " + shows("#alert", "problems of the cluster are unknown"))
	page.eval(`(window.fetch = realFetch, true)`)
	page.awaitHealthy()
}
