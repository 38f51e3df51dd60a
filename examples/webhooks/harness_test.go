package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	// latency is the delay of each message, which gives the steps of a request distinct times.
	latency = time.Millisecond
	// stagger separates the requests of a sweep. It is short enough that several are at each step.
	stagger = latency / 4
	// sweepSize makes a sweep longer than any request, including the background work that follows it immediately.
	sweepSize = 120
	// slowResponse is how long the host "slow" takes.
	slowResponse = time.Second

	token = "0123456789abcdef"
)

// world is three nodes in virtual time, and the servers of their tenants.
type world struct {
	*clustertest.Cluster[*service]
	t *testing.T

	mu sync.Mutex
	// received counts the requests to the tenants' servers by their Webhook-Id.
	received map[string]int
}

func runWorld(t *testing.T, setup func(*clusterkit.ClusterKit, *http.Client) *service, test func(*world)) {
	bubble.Test(t, func(t *testing.T) {
		w := &world{t: t, received: make(map[string]int)}
		w.Cluster = clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) *service {
			return setup(ck, &http.Client{Transport: w})
		})
		w.heal()
		test(w)
	})
}

// RoundTrip plays the tenants' servers. The host "up" accepts events, "down" refuses them, and "slow" is late.
func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	if body, _ := io.ReadAll(r.Body); string(body) != bodyOf(r.Header.Get("Webhook-Id")) {
		w.t.Errorf("the event %s has the body %q", r.Header.Get("Webhook-Id"), body)
	}
	w.mu.Lock()
	w.received[r.Header.Get("Webhook-Id")]++
	w.mu.Unlock()
	response := &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}
	switch r.URL.Host {
	case "down":
		response.StatusCode = http.StatusInternalServerError
	case "slow":
		time.Sleep(slowResponse)
	}
	return response, nil
}

// bodyOf has spaces and a character that a JSON encoder would change.
func bodyOf(event string) string { return fmt.Sprintf(` { "<event>": %q }`, event) }

func (w *world) receivedEvents() map[string]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.received)
}

// heal ends all faults but the latency.
func (w *world) heal() {
	w.Heal()
	w.WaitHealthy()
	for i := range 3 {
		w.Delay(i, latency)
	}
}

// call sends a request such as "POST /accounts" to a node.
func (w *world) call(ctx context.Context, node int, request, body string) *httptest.ResponseRecorder {
	method, target, _ := strings.Cut(request, " ")
	response := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	w.App(node%3).routes().ServeHTTP(response, r)
	return response
}

// expect fails the test unless a request gets the status. It decodes the response into result, unless that is nil.
func (w *world) expect(request, body string, status int, result any) {
	w.t.Helper()
	response := w.call(w.t.Context(), 0, request, body)
	if response.Code != status {
		w.t.Errorf("%.200s: got %d %s, want %d", request, response.Code, response.Body, status)
	} else if result != nil {
		if err := json.Unmarshal(response.Body.Bytes(), result); err != nil {
			w.t.Errorf("%s: %v", request, err)
		}
	}
}

func emailOf(i int) string { return fmt.Sprintf("user%d@example.com", i) }

func signUpRequest(email, host, token string) string {
	return "POST /accounts?" + url.Values{"email": {email}, "url": {"http://" + host}, "token": {token}}.Encode()
}

func publishRequest(id accountID, event string) (request, body string) {
	return fmt.Sprintf("PUT /accounts/%s/events/%s", id, event), bodyOf(event)
}

func (w *world) signUp(email, host string) accountID {
	w.t.Helper()
	var created struct{ ID accountID }
	w.expect(signUpRequest(email, host, token), "", http.StatusOK, &created)
	return created.ID
}

func (w *world) publish(id accountID, event string) {
	w.t.Helper()
	request, body := publishRequest(id, event)
	w.expect(request, body, http.StatusOK, nil)
}

// inParallel calls f with 0 to n-1, and waits for the calls.
func inParallel(n int, f func(i int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { f(i) })
	}
	calls.Wait()
}

// fault interrupts the work of a sweep. Either function may be nil.
type fault struct {
	name            string
	strike, recover func(*world)
	// cancels means that the fault ends the contexts of the requests.
	cancels bool
}

var faults = []fault{
	{name: "canceled", cancels: true},
	{name: "one crash", strike: func(w *world) { w.Kill(1) }, recover: func(w *world) { w.Restart(1) }},
	{
		name:   "all crash",
		strike: func(w *world) { w.Kill(0, 1, 2) }, recover: func(w *world) { w.Restart(0, 1, 2) },
	},
	{name: "cut off", strike: func(w *world) { w.Partition(1) }, cancels: true},
}

func forEachFault(t *testing.T, test func(*world, fault)) {
	t.Parallel()
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			runWorld(t, newService, func(w *world) { test(w, f) })
		})
	}
}

// sweep starts sweepSize pieces of work one after another, and then lets a fault strike them at the same moment. Each
// has come a little further than the next, so the fault meets every step. The cluster is healthy when sweep returns.
func (w *world) sweep(f fault, work func(ctx context.Context, i int)) {
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	var workers sync.WaitGroup
	for i := range sweepSize {
		workers.Go(func() { work(ctx, i) })
		time.Sleep(stagger)
	}
	if f.strike != nil {
		f.strike(w)
	}
	if f.cancels {
		cancel()
	}
	workers.Wait()
	if f.recover != nil {
		f.recover(w)
	}
	w.heal()
}

// expectInterruptions fails the test unless the statuses of a sweep show that its fault has struck in the middle.
func (w *world) expectInterruptions(statuses []int) {
	w.t.Helper()
	counts := make(map[int]int)
	for _, status := range statuses {
		counts[status]++
	}
	if statuses[0] != http.StatusOK || counts[http.StatusServiceUnavailable] == 0 || len(counts) != 2 {
		w.t.Errorf("the statuses are %v, want 200 for the first request, and 503 for some", counts)
	}
}

func rowsOf[V any](w *world, table *replica.Table[V]) map[string]V {
	w.t.Helper()
	rows := make(map[string]V)
	for entry, err := range table.Scan(w.t.Context(), "") {
		if err != nil {
			w.t.Fatal(err)
		}
		rows[entry.Key] = entry.Value
	}
	return rows
}

// await waits up to a minute until a condition holds.
func (w *world) await(what string, holds func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(500 * time.Millisecond) {
		if time.Now().After(deadline) {
			w.t.Fatal("timed out waiting until " + what)
		}
	}
}

// snapshot holds the rows of all tables, and the events that the tenants have received.
type snapshot struct {
	emails     map[string]owner
	accounts   map[string]account
	deliveries map[string]delivery
	failures   map[string]failure
	received   map[string]int
	// work counts the rows of the queue and the deletions.
	work int
}

func (w *world) read() snapshot {
	s := w.App(0)
	return snapshot{
		emails: rowsOf(w, s.emails), accounts: rowsOf(w, s.accounts), deliveries: rowsOf(w, s.deliveries),
		failures: rowsOf(w, s.failures), received: w.receivedEvents(),
		work: len(rowsOf(w, s.queue)) + len(rowsOf(w, s.deletions)),
	}
}

// awaitSnapshot returns the tables at a moment at which the condition holds. An interrupted request may still commit
// during the scans, so it reads until two results are equal.
func (w *world) awaitSnapshot(what string, holds func(snapshot) bool) (s snapshot) {
	w.t.Helper()
	w.await(what, func() bool {
		s = w.read()
		return holds(s) && reflect.DeepEqual(s, w.read())
	})
	return s
}

// checkTables waits for the background work, and checks that the tables agree.
func (w *world) checkTables() snapshot {
	w.t.Helper()
	s := w.awaitSnapshot("no work is left", func(s snapshot) bool { return s.work == 0 })
	accounts, emails := s.accounts, s.emails
	for key, o := range emails {
		if a, ok := accounts[o.Account.key("")]; !ok || key != emailKey(o.Account, a.Email) {
			w.t.Errorf("the address %s is taken without an account", key)
		}
	}
	if len(accounts) != len(emails) {
		w.t.Errorf("%d accounts have %d addresses", len(accounts), len(emails))
	}

	indexed := make(map[string]int)
	for key, f := range s.failures {
		indexed[accountKeyOf(key)+f.Event]++
	}
	for key, d := range s.deliveries {
		if _, ok := accounts[accountKeyOf(key)]; !ok {
			w.t.Errorf("the delivery %s has no account", key)
		}
		entries, isFinished := map[string]int{"delivered": 0, "failed": 1}[d.Status]
		if !isFinished || indexed[key] != entries {
			w.t.Errorf("the delivery %s is %s, with no task and %d entries in the index", key, d.Status, indexed[key])
		}
		delete(indexed, key)
	}
	if len(indexed) > 0 {
		w.t.Errorf("the index has %d entries without a delivery", len(indexed))
	}
	return s
}

func accountKeyOf(rowKey string) string { return rowKey[:strings.Index(rowKey, "/")+1] }
