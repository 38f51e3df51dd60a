//go:build unix

package http

import (
	"encoding/base64"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

var screenshot = flag.String("screenshot", "", "where TestPageOfAHundredNodes writes what it sees")

// cable is a listener whose connections can be cut for good, so that neither side is told.
type cable struct {
	net.Listener
	broken atomic.Bool
	cuts   atomic.Int64
}

// cut ends what there is, and all that comes before mend.
func (c *cable) cut()  { c.broken.Store(true) }
func (c *cable) mend() { c.cuts.Add(1); c.broken.Store(false) }

func (c *cable) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	return &wire{conn, c, c.cuts.Load()}, err
}

type wire struct {
	net.Conn
	cable *cable
	cuts  int64
}

func (w *wire) dead() bool { return w.cable.broken.Load() || w.cuts != w.cable.cuts.Load() }

func (w *wire) Read(p []byte) (int, error) {
	for {
		if n, err := w.Conn.Read(p); err != nil || !w.dead() {
			return n, err
		}
	}
}

func (w *wire) Write(p []byte) (int, error) {
	if w.dead() {
		return len(p), nil
	}
	return w.Conn.Write(p)
}

// page serves a handler on a cable, and returns where the dashboard is.
func page(t *testing.T, h *Handler) (string, *cable) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &cable{Listener: l}
	s := NewServer(h, nil)
	ended := make(chan error)
	go func() { ended <- s.Serve(c) }()
	t.Cleanup(func() {
		_ = s.Close()
		<-ended
	})
	return "http://" + l.Addr().String() + "/ui", c
}

const (
	live = `document.getElementById("link").textContent === "live"`
	past = `document.getElementById("link").textContent.startsWith("not live since ")`
)

// shows is whether the page has a version of the map.
func shows(v uint64) string {
	return fmt.Sprintf(`document.getElementById("version").textContent === "%d"`, v)
}

// TestPageInTenTabs: each shows the cluster as it is as soon as somebody looks, though a
// browser opens six connections to a host.
func TestPageInTenTabs(t *testing.T) {
	b := newChromium(t)
	f := newFake()
	at, _ := page(t, handler(f))
	var tabs []tab
	for range 10 {
		tabs = append(tabs, b.open(at))
	}
	for i, p := range tabs {
		f.commit(node(3 + i))
		p.show()
		p.await(live + " && " + shows(f.Topology().Version))
	}
}

// TestPageOfACutNetwork: it says since when it shows the past, and the present as soon as it can.
func TestPageOfACutNetwork(t *testing.T) {
	b := newChromium(t)
	f := newFake()
	at, cable := page(t, handler(f))
	p := b.open(at)
	p.await(live)
	cable.cut()
	f.commit(crash)
	p.await(past)
	cable.mend()
	p.await(live + " && " + shows(f.Topology().Version))
	p.await(`document.getElementById("log").innerText.includes("node-2 is down: its process ended")`)

	// No quorum: the node answers, and what it knows is the past all the same.
	f.lead("")
	p.await(past + ` && document.getElementById("alert").textContent.includes("knows no Raft leader")`)
	f.lead("u-node-1")
	p.await(live)
}

// TestPageOfASleepingLaptop: whose connections are gone when it wakes, which nobody tells it.
func TestPageOfASleepingLaptop(t *testing.T) {
	b := newChromium(t)
	f := newFake()
	at, cable := page(t, handler(f))
	p := b.open(at)
	p.await(live)
	if err := syscall.Kill(-b.cmd.Process.Pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	cable.cut()
	f.commit(crash)
	<-time.After(8 * time.Second) // this is how long it sleeps
	cable.mend()
	if err := syscall.Kill(-b.cmd.Process.Pid, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	p.eval("window.woke = Date.now()")
	p.await(live + " && " + shows(f.Topology().Version))
	if took := p.eval("Date.now() - woke < 3000"); took != "true" {
		t.Error("it shows the past for more than 3 s")
	}
}

// TestPageBehindAProxy: by HTTPS, under a prefix, with links to nobody whom a browser may not reach.
func TestPageBehindAProxy(t *testing.T) {
	b := newChromium(t)
	f := newFake()
	at, _ := page(t, handler(f))
	node, err := url.Parse(at)
	if err != nil {
		t.Fatal(err)
	}
	node.Path = "/"
	front := httptest.NewTLSServer(http.StripPrefix("/east/node-1", httputil.NewSingleHostReverseProxy(node)))
	defer front.Close()
	defer front.CloseClientConnections() // the stream of events lasts
	p := b.open(front.URL + "/east/node-1/")
	p.await(live + ` && location.pathname === "/east/node-1/ui"`)
	f.commit(crash)
	p.await(shows(f.Topology().Version))
	if links := p.eval(`document.querySelectorAll("#nodes a").length`); links != "0" {
		t.Errorf("%s links to addresses behind the proxy", links)
	}
}

// large returns 100 nodes with 1,024 partitions, of which some move.
func large() *fake {
	const nodes, partitions = 100, 1024
	f := &fake{Operator: &recording{}, top: &topology.Topology{}, leader: "u-node-1"}
	f.commit(topology.Found{
		ClusterID: "CLUSTER7", Config: topology.Config{
			ClusterName: "shop", PartitionCount: partitions, ReplicationFactor: 3,
		}, Hash: "xxhash64",
	})
	var join, place, copies, moves []topology.Command
	for i := range nodes {
		n := node(i + 1)
		n.Node.Zone = fmt.Sprintf("zone-%c", 'a'+i%3)
		join = append(join, n)
	}
	name := func(p, copy int) string { return fmt.Sprintf("node-%d", (p+copy*(p/nodes+1))%nodes+1) }
	for p := range partitions {
		place = append(place, topology.Place{Partition: p, Replicas: []string{name(p, 0), name(p, 1), name(p, 2)}})
		for copy := 1; copy < 3; copy++ {
			copies = append(copies, topology.Ack{
				Partition: p, Node: name(p, copy), Incarnation: 1, Session: 3, Step: topology.AckCopied,
			})
		}
		if p%40 == 7 {
			moves = append(moves, topology.MoveStart{
				Partition: p, Version: 4, From: name(p, 1), To: name(p, 50), Reason: topology.ReasonBalance,
			})
		}
	}
	f.commit(join...)
	f.commit(place...)
	f.commit(copies...)
	f.commit(moves...)
	f.commit(topology.FailNode{Node: "node-57", UUID: "u-node-57", Incarnation: 1, Reason: topology.DownCrash})
	f.commit(topology.SetIntent{Node: "node-12", Intent: topology.IntentDrain})
	return f
}

// TestPageOfAHundredNodes: 1,024 partitions on 100 nodes can be read, and what moves says why.
func TestPageOfAHundredNodes(t *testing.T) {
	b := newChromium(t)
	at, _ := page(t, handler(large()))
	p := b.open(at)
	p.await(live + ` && document.getElementById("log").innerText.includes("began to copy: to even out the load")`)
	p.await(`document.querySelectorAll("#grid .p").length === 1024 && document.querySelectorAll("#nodes tr").length === 100`)
	if cut := p.eval(
		`[...document.querySelectorAll("#grid .p, #nodes td, .tiles li *")].filter(e => e.clientWidth && e.scrollWidth > e.clientWidth + 1).map(e => e.className + " " + e.innerText).slice(0, 5).join()`); cut != "" {
		t.Errorf("these do not fit: %s", cut)
	}
	if wide := p.eval(`document.documentElement.scrollWidth > innerWidth`); wide != "false" {
		t.Error("the page is wider than the window")
	}
	var shot struct{ Data string }
	p.call(p.session, "Page.captureScreenshot", map[string]any{"format": "png"}, &shot)
	png, err := base64.StdEncoding.DecodeString(shot.Data)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(*screenshot, png, 0o644); err != nil {
		t.Fatal(err)
	}
}
