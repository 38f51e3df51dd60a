package host

import (
	"net/http/httptest"
	"regexp"
	"strconv"
	"testing"
	"time"
)

// gauge returns what /metrics of a node says.
func (l hosts) gauge(node int, name string) float64 {
	l.T.Helper()
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(l.T.Context(), "GET", "http://localhost/metrics", nil)
	l.Running()[node].Kit.Handler().ServeHTTP(w, r)
	found := regexp.MustCompile(`clusterkit_replica_` + name + `{store="counter"} (\S+)`).FindStringSubmatch(
		w.Body.String())
	if found == nil {
		l.T.Fatalf("no %s in %d:\n%.999s", name, w.Code, w.Body)
	}
	v, err := strconv.ParseFloat(found[1], 64)
	if err != nil {
		l.T.Fatal(err)
	}
	return v
}

// TestLag: the primary says how much a replica lacks that it does not hear from, and since when.
func TestLag(t *testing.T) {
	virtual(t, 3, 0, func(l hosts) {
		l.must(0)
		leads, other := 0, ""
		for i, n := range l.Running() {
			if n == l.Primary(0) {
				leads = i
			} else {
				other = n.Kit.GetMyNodeID()
			}
		}
		time.Sleep(time.Second)
		if lag, since := l.gauge(leads, "lag_changes"), l.gauge(leads, "lag_seconds"); lag != 0 || since != 0 {
			l.T.Errorf("at rest %v changes are lacking for %v s", lag, since)
		}
		l.Net.Isolate("10.0.0." + other[len(other)-1:])
		n := l.Primary(0)
		for range 3 {
			n.App.Propose(n.Kit.Snapshot().Partitions[0], []byte{1}, false, func(any, error) {})
		}
		time.Sleep(200 * time.Millisecond)
		if lag, since := l.gauge(leads, "lag_changes"), l.gauge(leads, "lag_seconds"); lag != 3 ||
			since < 0.2 || since > 0.3 {
			l.T.Errorf("%v changes are lacking for %v s, want 3 for 0.2 s", lag, since)
		}
		l.Net.Heal()
		l.Healthy()
	})
}
