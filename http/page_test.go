//go:build unix

package http

import (
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var screenshots = flag.String("screenshots", "", "directory to which the browser tests write their screenshots")

// faultyListener simulates a network partition. Its connections silently drop all data, without being
// closed.
type faultyListener struct {
	net.Listener
	partitioned atomic.Bool
	generation  atomic.Int64
}

// partition makes all connections drop their data.
func (l *faultyListener) partition() { l.partitioned.Store(true) }

// heal ends the partition for new connections. Existing connections stay dead.
func (l *faultyListener) heal() {
	l.generation.Add(1)
	l.partitioned.Store(false)
}

func (l *faultyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return &faultyConn{conn, l, l.generation.Load()}, err
}

// faultyConn is a connection of a faultyListener.
type faultyConn struct {
	net.Conn
	listener   *faultyListener
	generation int64
}

func (c *faultyConn) dead() bool {
	return c.listener.partitioned.Load() || c.generation != c.listener.generation.Load()
}

func (c *faultyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.dead() {
			return n, err
		}
	}
}

func (c *faultyConn) Write(p []byte) (int, error) {
	if c.dead() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// serveDashboard serves h on a faultyListener, and returns the dashboard's URL and the listener.
func serveDashboard(t *testing.T, h *Handler) (string, *faultyListener) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	network := &faultyListener{Listener: l}
	s := NewServer(h, nil)
	done := make(chan error)
	go func() { done <- s.Serve(network) }()
	t.Cleanup(func() {
		_ = s.Close()
		<-done
	})
	return "http://" + l.Addr().String() + "/ui", network
}

// JavaScript conditions on the dashboard's connection indicator, whose element ID is "link".
const (
	isLive  = `document.getElementById("link").textContent === "live"`
	isStale = `document.getElementById("link").textContent.startsWith("not live since ")`
)

// showsVersion returns a JavaScript condition that is true when the page shows topology version v.
func showsVersion(v uint64) string {
	return fmt.Sprintf(`document.getElementById("version").textContent === "%d"`, v)
}

// TestPage_TenTabs checks that each tab is up to date when it becomes visible, although a browser
// opens at most six connections per host.
func TestPage_TenTabs(t *testing.T) {
	browser := newChromium(t)
	f := newFakeNode()
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	var tabs []tab
	for range 10 {
		tabs = append(tabs, browser.open(pageURL))
	}
	for i, page := range tabs {
		f.commit(registerNode(3 + i))
		page.show()
		page.await(isLive + " && " + showsVersion(f.Topology().Version))
	}
}

// TestPage_NetworkPartition checks that the page marks its data as stale, and recovers when the
// network does.
func TestPage_NetworkPartition(t *testing.T) {
	browser := newChromium(t)
	f := newFakeNode()
	pageURL, network := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(isLive)
	network.partition()
	f.commit(crashNode2)
	page.await(isStale)
	network.heal()
	page.await(isLive + " && " + showsVersion(f.Topology().Version))
	page.await(`document.getElementById("log").innerText.includes("node-2 is down: its process exited")`)

	// Without a leader the node still responds, but its data may be stale.
	f.setLeader("")
	page.await(isStale + ` && document.getElementById("alert").textContent.includes("has no Raft leader")`)
	f.setLeader("u-node-1")
	page.await(isLive)
}

// TestPage_ResumesAfterSuspend simulates a laptop whose connections die silently while it is
// suspended.
func TestPage_ResumesAfterSuspend(t *testing.T) {
	browser := newChromium(t)
	f := newFakeNode()
	pageURL, network := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(isLive)
	if err := syscall.Kill(-browser.cmd.Process.Pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	network.partition()
	f.commit(crashNode2)
	<-time.After(8 * time.Second) // longer than the page's heartbeat timeout
	network.heal()
	if err := syscall.Kill(-browser.cmd.Process.Pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	page.eval("window.woke = Date.now()")
	page.await(isLive + " && " + showsVersion(f.Topology().Version))
	if took := page.eval("Date.now() - woke < 3000"); took != "true" {
		t.Error("the page showed stale data for more than 3 s after resuming")
	}
}

// TestPage_BehindProxy serves the page through an HTTPS proxy, under a path prefix. The page must not
// link to node addresses, which the browser may be unable to reach.
func TestPage_BehindProxy(t *testing.T) {
	browser := newChromium(t)
	f := newFakeNode()
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	node, err := url.Parse(pageURL)
	if err != nil {
		t.Fatal(err)
	}
	node.Path = "/"
	proxy := httptest.NewTLSServer(http.StripPrefix("/east/node-1", httputil.NewSingleHostReverseProxy(node)))
	defer proxy.Close()
	defer proxy.CloseClientConnections() // the event stream would block Close
	page := browser.open(proxy.URL + "/east/node-1/")
	page.await(isLive + ` && location.pathname === "/east/node-1/ui"`)
	f.commit(crashNode2)
	page.await(showsVersion(f.Topology().Version))
	if links := page.eval(`document.querySelectorAll("#nodes a").length`); links != "0" {
		t.Errorf("got %s links to addresses behind the proxy, want 0", links)
	}
}

// newLargeCluster returns a cluster of 100 nodes and 1,024 partitions, some of which are moving.
func newLargeCluster() *fakeNode {
	const nodes, partitions = 100, 1024
	const inSyncVersion = 4 // the index of the entry that acknowledges the copies
	f := newPlacedCluster(nodes, partitions)
	var moves []fsm.Command
	for p := 7; p < partitions; p += 40 {
		moves = append(moves, fsm.MoveStart{
			Partition: p, Version: inSyncVersion, From: replicaNode(nodes, p, 1), To: replicaNode(nodes, p, 50),
			Reason: topology.ReasonBalance,
		})
	}
	f.commit(moves...)
	f.commit(fsm.FailNode{Node: "node-57", UUID: "u-node-57", Incarnation: 1, Reason: topology.DownCrash})
	f.commit(fsm.SetIntent{Node: "node-12", Intent: topology.IntentDrain})
	return f
}

// TestPage_LargeCluster checks that 1,024 partitions on 100 nodes fit the page, and that the timeline
// explains moves.
func TestPage_LargeCluster(t *testing.T) {
	browser := newChromium(t)
	pageURL, _ := serveDashboard(t, newTestHandler(newLargeCluster()))
	page := browser.open(pageURL)
	page.await(isLive + ` && document.getElementById("log").innerText.includes("started copying: evening out")`)
	page.await(`document.querySelectorAll("#grid .p").length === 1024 &&
			document.querySelectorAll("#nodes tr").length === 100`)
	page.checkFits()
}

func TestPage_ShowsVersions(t *testing.T) {
	browser := newChromium(t)
	pageURL, _ := serveDashboard(t, newTestHandler(newUpgradedNode()))
	page := browser.open(pageURL)
	page.await(shows("#cluster-version", "13, ready for 14") + " && " + shows("#nodes tr", "0.2.0 (13–14)"))
}

// checkFits fails the test if the page or one of its elements is wider than its space.
func (page tab) checkFits() {
	t := page.t
	t.Helper()
	clipped := page.eval(`[...document.querySelectorAll("#grid .p, #nodes td, .tiles li *")]
			.filter(e => e.clientWidth && e.scrollWidth > e.clientWidth + 1)
			.map(e => e.className + " " + e.innerText).slice(0, 5).join()`)
	if clipped != "" {
		t.Errorf("elements overflow their boxes: %s", clipped)
	}
	if wide := page.eval(`document.documentElement.scrollWidth > innerWidth`); wide != "false" {
		t.Error("the page is wider than the window")
	}
}

// saveScreenshot writes an image of the whole page to name.png.
func (page tab) saveScreenshot(name string) {
	page.t.Helper()
	page.saveScreenshotDownTo("body", name)
}

// saveScreenshotDownTo ends the image just below the element that matches a selector.
func (page tab) saveScreenshotDownTo(selector, name string) {
	page.t.Helper()
	clip := page.eval(fmt.Sprintf(`JSON.stringify({x: 0, y: 0, scale: 1, width: innerWidth,
		height: Math.round(scrollY + document.querySelector(%q).getBoundingClientRect().bottom) + 14})`, selector))
	var shot struct{ Data []byte }
	options := map[string]any{"format": "png", "captureBeyondViewport": true, "clip": json.RawMessage(clip)}
	page.call(page.session, "Page.captureScreenshot", options, &shot)
	if err := os.WriteFile(filepath.Join(*screenshots, name+".png"), shot.Data, 0o644); err != nil {
		page.t.Fatal(err)
	}
}
