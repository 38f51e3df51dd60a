//go:build unix

package http

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
