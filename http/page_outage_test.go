//go:build unix

package http

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// awaitHealthy waits until the page shows three nodes and 16 partitions, and nothing as unknown.
func (page tab) awaitHealthy() {
	page.t.Helper()
	page.await(isLive + " && " + shows("#tiles", "Nodes active 3 of 3") + " && " + counts("#grid .healthy", 16) +
		` && !/unknown|\?/.test(document.body.innerText)`)
}

// awaitUnknown waits until the page claims nothing about the same cluster, and one banner says why.
func (page tab) awaitUnknown() {
	page.t.Helper()
	page.await(shows("#tiles", "Nodes active ? of 3 unknown Partitions served ? of 16"))
	page.await(shows("#tiles", "Raft leader ?") + " && " + shows("#link", "not live"))
	page.await(counts("#nodes .state.unknown", 3) + " && " + counts("#grid .unknown", 16))
	page.await(counts("#nodes .bar", 0) + " && !" + shows("#nodes", "leader"))
	page.await(counts(".alert:not([hidden])", 1))
}

// TestPage_OutageOfRealNodes kills three processes one after another, and starts them again. It also writes the
// screenshot of a failover for the README.
func TestPage_OutageOfRealNodes(t *testing.T) {
	browser := newChromium(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	program, err := cluster.Build(t.Context(), "examples/scores")
	check(err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, program, cluster.Spec{
		Dir: t.TempDir(), Nodes: 3, Partitions: 16,
		Prepare: func(n *cluster.Node) error { n.Setenv("APP_ADDR", n.Addr(cluster.KV)); return nil },
	})
	check(err)
	defer c.Close()
	check(c.WaitVoters(ctx, 3))
	nodes := c.Nodes()
	pageURL := "http://" + nodes[0].Addr(cluster.HTTP) + "/ui"
	page := browser.open(pageURL)
	page.resize(1440)
	page.awaitHealthy()
	requests := 0
	for page.eval(shows("#tiles", "busiest node")) != "true" { // The deadline of ctx ends this loop.
		for room := range 50 {
			check(nodes[0].Do(ctx, http.MethodPost, cluster.KV, fmt.Sprintf("/rooms/%d/points", room), nil, nil))
			requests++
		}
	}
	counted := page.eval(fmt.Sprintf(`(%d).toLocaleString("en-US")`, requests))
	page.await(shows("#work", "rooms route declared on 3 nodes none "+counted))

	check(nodes[2].Kill())
	page.await(shows("#problems .cause", "node-3 is down") + " && " + counts("#problems .alert", 1))
	page.await(shows("#problems .consequence", "16 of 16 partitions") + " && " + counts("#problems .text .dim", 1))
	page.await(shows("#log", "failed over") + " && " + counts("#failovers .served.pending, #grid .fresh", 0))
	page.saveScreenshotDownTo(".log", "failover")

	check(nodes[1].Kill())
	page.awaitUnknown()
	page.await(shows("#tables", "? ? ? ? ? ?") + " && " + shows("#work", "rooms route ? unknown "+counted))
	page.await(shows("#problems", "node-2") + " && " + shows("#tiles", "so far"))
	page.saveScreenshot("lost-quorum")

	check(nodes[0].Kill())
	page.await(shows("#alert", "not responding") + " && " + shows("#work", "rooms route ? unknown ? ? ?"))
	page.awaitUnknown()
	page.saveScreenshot("dead-node")

	check(nodes[0].Start())
	page.await(shows("#problems", "node-2"))
	page.awaitUnknown()
	fresh := browser.open(pageURL)
	fresh.resize(1440)
	fresh.await(shows("#problems", "node-2") + " && " + shows("#tiles", "Nodes active ?"))
	fresh.saveScreenshot("restarted")

	check(nodes[1].Start())
	check(nodes[2].Start())
	fresh.awaitHealthy()
	page.show()
	page.awaitHealthy()
}
