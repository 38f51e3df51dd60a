//go:build unix

package http

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// shows returns a JavaScript condition that is true when an element displays a text.
func shows(selector, text string) string {
	return fmt.Sprintf(`document.querySelector(%q).innerText.replace(/\s+/g, " ").includes(%q)`, selector, text)
}

// A cluster with fewer nodes than replicas serves everything, and a dead node copies nothing.
func TestPage_DegradedButServed(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	f.commit(crashNode2)
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL + "/")
	page.await(isLive + ` && location.pathname === "/ui"`)
	page.await(shows("#tiles", "Partitions served 16 of 16 16 with fewer replicas"))
	page.await(shows("#nodes tr.down", "16 offline"))
	page.await(`!document.querySelector("tr.down .bar, #grid .learner") && !/\bload\b/.test(document.body.innerText)`)
	page.await(`!document.querySelector("#grid .p").title.includes("copying")`)
}

// A restarted node knows nothing about the failovers before its start.
func TestPage_NoFailoverNamesTheStart(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(shows("#tiles", "Last failover none since "))
}

func TestPage_DrawsBuildsAsText(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 6)
	f.builds = map[topology.Incarnation]string{
		f.Topology().Nodes[0].Process(): "<b>v2</b>", f.Topology().Nodes[1].Process(): strings.Repeat("x", 128),
	}
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(shows("#nodes", "<b>v2</b>"))
	page.checkFits()
}

func TestPage_DrawsFailovers(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(5, 20)
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(shows("#tiles", "Last failover none") + ` && document.getElementById("failovers-section").hidden`)

	f.failNode("node-2", topology.DownSilence, failover.Timing{})
	page.await(`document.querySelectorAll("#failovers .pending").length === 4`)
	f.failovers.CopyTiming(failover.ID{Node: "node-2", Version: f.Topology().Version}, silenceTiming)
	page.await(shows("#failovers", "4 ≤ 300 ms ≤ 510 ms ≤ 530 ms not yet") + " && " + shows("#tiles", "≤ 530 ms"))
	// The stages last 300, 210 and 20 ms.
	const shares = `(() => {
		const widths = [...document.querySelectorAll("#failovers i:not(.replicated)")].map(i => i.offsetWidth);
		return widths.map(width => Math.round(20 * width / (widths[0] + widths[1] + widths[2]))).join();
	})()`
	if got := page.eval(shares); got != "11,8,1" {
		t.Errorf("the segments have %s twentieths of the bar, want 11,8,1", got)
	}

	f.recoverNode("node-2")
	page.await(`!document.querySelector("#failovers .pending")`)
	f.failNode("node-3", topology.DownCrash, crashTiming)
	page.await(shows("#failovers tr", "0.4 ms 9.0 ms 21 ms not yet") + " && " + shows("#tiles", "Last failover 21 ms"))
	page.checkFits()
}

// shopNode is a node of a cluster with three tables, a hot partition, a slow node and a dead node.
type shopNode struct {
	*fakeNode
	reports atomic.Int64
}

func newShopNode() *shopNode {
	// No rebalancer returns the primaries to node-2, so its earlier failover happens in another cluster.
	earlier := newPlacedCluster(6, 48)
	earlier.failNode("node-2", topology.DownSilence, silenceTiming)
	earlier.recoverNode("node-2")
	f := newPlacedCluster(6, 48)
	f.failovers = earlier.failovers
	f.failNode("node-5", topology.DownCrash, crashTiming)
	round := load.Round{Keys: []load.Key{{Key: []byte("acme"), Partition: 21, Load: 0.8 * shopRate(21)}}}
	for i := range f.Topology().Partitions {
		round.Rates = append(round.Rates, shopRate(i))
	}
	estimate := &load.Estimate{Rates: round.Rates, Recent: []load.Round{round}}
	f.load = rebalance.SummarizeLoad(f.Topology(), topology.Settings{}, estimate)
	return &shopNode{fakeNode: f}
}

// shopRate returns the load of a partition of a shopNode.
func shopRate(partition int) float64 {
	if hot, ok := map[int]float64{21: 4400, 38: 1200}[partition]; ok {
		return hot
	}
	return float64(100 + partition*partition*37%290)
}

func (n *shopNode) report() tableapi.TableReport {
	wave := 1 + 0.2*math.Sin(float64(n.reports.Add(1))/3)
	table := func(name, codec string, keys, bytes int64, reads, writes, p99 float64) tableapi.TableStats {
		return tableapi.TableStats{
			Name: name, Codec: codec, Keys: keys, Bytes: bytes, P99Seconds: p99,
			RequestsPerSecond: (reads + writes) * wave, ReadsPerSecond: reads * wave, WritesPerSecond: writes * wave,
		}
	}
	report := tableapi.NewTableReport()
	report.WindowSeconds = 10
	report.Tables = []tableapi.TableStats{
		table("carts", "cbor", 184_210, 61<<20, 5200, 1340, 0.0031),
		table("orders", "protobuf", 2_418_977, 1630<<20, 910, 215, 0.0048),
		table("sessions", "raw", 96_402, 23<<20, 8400, 620, 0.0012),
	}
	report.Tables[1].Reconcile = &tableapi.ReconcileBacklog{QueuedKeys: 1840, OldestWaitSeconds: 12.3}
	report.Tables[2].TTLSeconds = 1800
	primaries := make(map[string]bool)
	for i, p := range n.Topology().Partitions {
		primaries[p.Primary] = true
		report.Partitions = append(report.Partitions, tableapi.PartitionStats{
			ID: p.ID, Index: i, Keys: 56_000, Bytes: int64(33+i%6) << 20,
		})
	}
	for i, id := range slices.Sorted(maps.Keys(primaries)) {
		report.Nodes = append(report.Nodes, tableapi.NodeStats{
			ID: id, DiskBytes: int64(590+17*i) << 20, DiskFreeBytes: int64(19_400-170*i) << 20,
		})
	}
	report.Nodes[2].Stalled = true
	report.Unreachable = []tableapi.MissingNode{{ID: "node-5", Error: "the node is down"}}
	return report
}

func serveShopKeys(w http.ResponseWriter, r *http.Request, table string) {
	w.Header().Set("Value-Type", map[string]string{"carts": "json", "orders": "json", "sessions": "bytes"}[table])
	entries := []string{`{"key":"<b>bold</b>\u202e","value":"AAH/","revision":"7"}`}
	cursor := ""
	switch {
	case table == "orders":
		entries = []string{`{"key":"large","value":{"id":18446744073709551615},"revision":"7"}`}
	case table == "carts" && r.URL.Query().Get("cursor") == "":
		entries = nil
		cursor = "next"
		for i, name := range strings.Fields("ada alan barbara donald edsger frances grace john ken leslie") {
			entries = append(entries, fmt.Sprintf(`{"key":"{acme}/%s","revision":"%d","value":`+
				`{"items":[{"sku":"tea-%d","count":%d}],"total_cents":%d}}`,
				name, 4294967301+int64(i)*53, 100+i*7, 1+i%3, 450+i*315))
		}
	}
	_, _ = fmt.Fprintf(w, `{"entries":[%s],"cursor":%q}`, strings.Join(entries, ","), cursor)
}

// openShop opens the dashboard of a shopNode whose token is "secret".
func openShop(t *testing.T) tab {
	browser := newChromium(t)
	shop := newShopNode()
	h := New(Config{Node: shop, Started: time.Now(), Access: Access{Authorize: BearerTokens("secret")}})
	pageURL, _ := serveDashboard(t, withTables(h, shop.report))
	page := browser.open(pageURL)
	page.await(isLive + " && " + shows("#tables", "carts cbor about 184,210 about 61.0 MiB"))
	return page
}

// browse clicks the name of a table.
func (page tab) browse(table string) {
	page.eval(fmt.Sprintf(`[...document.querySelectorAll("#tables button")].find(b => b.innerText === %q).click()`, table))
}

// unlock enters a token in the key browser.
func (page tab) unlock(token string) {
	page.await(`!document.getElementById("keys-lock").hidden`)
	page.eval(fmt.Sprintf(`document.getElementById("keys-token").value = %q;
		document.getElementById("keys-lock").requestSubmit()`, token))
}

func TestPage_KeyBrowser(t *testing.T) {
	page := openShop(t)
	page.browse("carts")
	page.await(shows("#keys-status", "requires a token"))
	page.unlock("wrong")
	page.await(shows("#keys-status", "invalid token") + ` && !document.querySelector("#keys li") && ` + isLive)
	page.unlock("secret")
	page.await(shows("#keys-status", "The first 10 keys") + " && " + shows("#entry", `"sku": "tea-100"`))
	page.eval(`document.getElementById("keys-more").click()`)
	page.await(shows("#keys-status", "11 keys") + ` && document.getElementById("keys-more").hidden`)
	page.browse("orders")
	page.await(shows("#entry", "18446744073709551615"))
	page.browse("sessions")
	page.await(shows("#entry", `<b>bold</b>\u202e`) + " && " + shows("#entry", "00 01 ff"))
	page.eval(`document.getElementById("keys-forget").click()`)
	page.await(`!document.querySelector("#keys li, #entry *") && !sessionStorage.getItem("dataToken")`)
}

func TestPage_NamesTheBusiestKeyOnlyWithAToken(t *testing.T) {
	page := openShop(t)
	page.await(shows("#problems", "partition-21 alone gives") + " && " + shows("#problems", "one key has about 80 %"))
	page.browse("carts")
	page.unlock("secret")
	page.await(shows("#problems", `the key "acme" has about 80 %`))
}

func TestPage_ShowsLoadWithoutTables(t *testing.T) {
	browser := newChromium(t)
	f := newShopNode().fakeNode
	f.load.Limit.Node = "<b>markup</b>"
	pageURL, _ := serveDashboard(t, newTestHandler(f))
	page := browser.open(pageURL)
	page.await(shows("#problems", "gives <b>markup</b>"))
	page.await(shows("#tiles", "Load, last minute") + " && " + shows(`#grid [data-id="partition-21"]`, "4,400/s"))
	page.await(`document.querySelectorAll("#nodes .rate").length === 5`)
	page.checkFits()
}

// lookUp submits the key lookup. The fake node uses the length of a key as its hash.
func (page tab) lookUp(key string) {
	page.eval(fmt.Sprintf(`document.getElementById("key").value = %q;
		document.getElementById("find").requestSubmit()`, key))
}

func TestPage_KeyLookup(t *testing.T) {
	page := openShop(t)
	const selected = `document.querySelector('#grid [aria-pressed="true"]').dataset.id`
	page.lookUp("{acme}/tea")
	page.await(shows("#detail", `in table carts, with the hash tag "acme": partition-4 is`))
	page.await(selected + ` === "partition-4"`)
	page.lookUp("a b&c")
	page.await(shows("#detail", `Key "a b&c" in table carts: partition-5 is`))

	page.eval(`document.getElementById("key-table").value = ""`)
	page.lookUp("{acme}/tea")
	page.await(shows("#detail", `hash tag "acme", and stores it in partition-4): partition-10 is`))
	page.await(selected + ` === "partition-10"`)
	page.lookUp("tea")
	page.await(shows("#detail", `Key "tea": partition-3 is`))
}

func TestPage_ShowsAStateMachine(t *testing.T) {
	browser := newChromium(t)
	f := newPlacedCluster(3, 16)
	report := tableapi.NewTableReport()
	report.Tables = []tableapi.TableStats{
		{Name: "carts", Kind: tableapi.KindTable},
		{Name: "ledger", Kind: tableapi.KindStateMachine, Codec: "cbor", Bytes: 3 << 20, LogBytes: 2 << 10},
	}
	report.Copies = []tableapi.CopyStats{
		{Partition: "partition-3", Node: "node-2", Machine: "ledger", BytesLeft: 1 << 20},
	}
	pageURL, _ := serveDashboard(t, withTables(newTestHandler(f), func() tableapi.TableReport { return report }))
	page := browser.open(pageURL)
	page.await(shows("#tables", "ledger state machine · log about 2.0 KiB · cbor – about 3.0 MiB"))
	page.await(shows("#copies", "partition-3, state machine ledger node-2 about 1.0 MiB"))
	const browsable = `[...document.querySelectorAll("#tables button, #keys-table option")]
		.map(element => element.textContent).join()`
	page.await(browsable + ` === "carts,carts"`)
	page.await(shows("#tiles", "3.0 MiB about 0 keys, and 1 state machine"))
}

// Only the program knows how many keys its state machine has.
func TestPage_CountsNoKeysOfAStateMachine(t *testing.T) {
	browser := newChromium(t)
	report := tableapi.NewTableReport()
	report.Tables = []tableapi.TableStats{{Name: "ledger", Kind: tableapi.KindStateMachine, Bytes: 3 << 20}}
	report.Partitions = []tableapi.PartitionStats{{ID: "partition-0", Bytes: 3 << 20}}
	handler := withTables(newTestHandler(newPlacedCluster(3, 16)), func() tableapi.TableReport { return report })
	pageURL, _ := serveDashboard(t, handler)
	page := browser.open(pageURL)
	page.await(shows("#tiles", "3.0 MiB 1 state machine"))
	page.await(`document.querySelector("#grid .p").title.endsWith("\nabout 3.0 MiB")`)
}

// TestPage_Tables also writes the screenshot for the documentation.
func TestPage_Tables(t *testing.T) {
	page := openShop(t)
	page.await(shows("#tables", "3.10 ms") + " && " + shows("#problems", "node-5 is down"))
	page.await(shows("#problems", "writes on node-3 wait") + " && " + shows("#nodes", "node-3 slow"))
	page.await(shows("#tables", "4.80 ms about 1,840 12 s") + " && " + shows("#nodes", "590 MiB 18.9 GiB"))
	const hottest = `[...document.querySelectorAll('#grid [data-heat="6"]')].map(cell => cell.dataset.id).join()`
	page.await(hottest + ` === "partition-21"`)
	page.eval(`document.querySelector('[value="size"]').click()`)
	page.await(hottest + ` === "" && ` + shows("#grid .p", "33.0 MiB"))
	page.eval(`document.querySelector('[value="primary"]').click()`)
	page.await(`!document.querySelector("#grid [data-heat]")`)
	page.eval(`document.querySelector('[value="requests"]').click()`)

	page.browse("carts")
	page.unlock("secret")
	page.await(shows("#entry", "tea-100"))
	page.eval(`document.querySelector('[data-id="partition-21"]').click(); scrollTo(0, 0)`)
	// A tab that becomes visible polls immediately. That fills the charts without a minute of waiting.
	page.eval(`document.body.hidden = true`) // Painting each step would be slow.
	page.await(`document.dispatchEvent(new Event("visibilitychange")) &&
		document.querySelector(".chart").children.length === 30`)
	page.eval(`document.body.hidden = false`)
	page.checkFits()
	page.saveScreenshot("dashboard")

	for _, width := range []int{1440, 1300, 1100, 1024} {
		page.resize(width)
		page.checkFits()
		if page.eval(`[...document.querySelectorAll(".scroll")].some(e => e.scrollWidth > e.clientWidth)`) != "false" {
			t.Errorf("a table hides its last column in a window of %d pixels", width)
		}
	}
	page.resize(400)
	page.checkFits()
}

// Colours tell the nodes apart, so a dead replica needs a shape of its own.
func TestPage_CrossesOutDeadReplicas(t *testing.T) {
	page := openShop(t)
	page.await(shows("#tables", "3.10 ms"))
	page.eval(`document.querySelector('[value="primary"]').click()`)
	page.await(`[...document.querySelectorAll("#grid .reps i")].filter(e => e.innerText === "✕").length === 24`)
}

func (page tab) resize(width int) {
	page.call(page.session, "Emulation.setDeviceMetricsOverride", map[string]any{
		"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false,
	}, nil)
}

// withTables stands in for package replica. The keys are those of the shop.
func withTables(h *Handler, report func() tableapi.TableReport) *Handler {
	serveKeys := func(w http.ResponseWriter, r *http.Request) error {
		serveShopKeys(w, r, r.PathValue("table"))
		return nil
	}
	h.Extend(Extension{
		Endpoints: []Endpoint{Get("/tables/{table}/keys", PermData, serveKeys, AnyQuery...)},
		Status: func(_ context.Context, status *httpjson.TableStatus) (warnings []public.Problem) {
			tables := report()
			status.Tables = tables
			for _, n := range tables.Nodes {
				if n.Stalled {
					warnings = append(warnings, public.Problem{
						Kind: public.ProblemSlow, Severity: public.SeverityWarning, Subject: public.Subject{Node: n.ID},
						Message: "writes on " + n.ID + " wait for the storage to flush or compact its files",
						Advice:  "reduce the writes, or give it a faster disk",
					})
				}
			}
			return warnings
		},
	})
	return h
}

// Behind a load balancer, the next response may come from a node that has tables.
func TestPage_SaysThatItsNodeHasNoTables(t *testing.T) {
	browser := newChromium(t)
	shop := newShopNode()
	h := newTestHandler(shop.fakeNode)
	h.Extend(Extension{Status: func(_ context.Context, status *httpjson.TableStatus) []public.Problem {
		status.NoTables = "<b>web</b> has no tables"
		return nil
	}})
	pageURL, _ := serveDashboard(t, h)
	page := browser.open(pageURL)
	const isVisible = `document.getElementById("no-tables").checkVisibility()`
	page.await(shows("#no-tables", "<b>web</b> has no tables") + " && " + isVisible)
	page.checkFits()
	withTables(h, shop.report)
	page.await(shows("#tables", "carts") + " && !" + isVisible)
}
