package http

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestETag_IfNoneMatchParsing(t *testing.T) {
	t.Parallel()
	const tag = `"C-4"`
	for _, tc := range []struct {
		headers []string
		want    bool
	}{
		{nil, false},
		{[]string{""}, false},
		{[]string{`"C-4"`}, true},
		{[]string{`W/"C-4"`}, true},
		{[]string{`"x", "C-4"`}, true},
		{[]string{`"x",W/"C-4" , "y"`}, true},
		{[]string{`"x"`, `"C-4"`}, true},
		{[]string{`"a,b", "C-4"`}, true},
		{[]string{`*`}, true},
		{[]string{` * `}, true},
		{[]string{`"*"`}, false},
		{[]string{`"x", *`}, false},
		{[]string{`C-4`}, false},
		{[]string{`"C-4`}, false},
		{[]string{`"C-44"`}, false},
		{[]string{`"D-4"`}, false},
		{[]string{`"x,"C-4"`}, false},
		{[]string{`w/"C-4"`}, false},
		{[]string{`W/`}, false},
		{[]string{`W/W/"C-4"`}, false},
	} {
		if got := etagMatches(tc.headers, tag); got != tc.want {
			t.Errorf("etagMatches(%q) = %t, want %t", tc.headers, got, tc.want)
		}
	}
}

func TestETag_ChangesWithTopologyVersion(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	tag := get(h, "/cluster").Header().Get("ETag")
	if tag != `"CLUSTER7-4"` {
		t.Errorf("got ETag %s, want version 4 of CLUSTER7", tag)
	}
	for _, tc := range []struct {
		header string
		want   int
	}{
		{tag, 304}, {"W/" + tag, 304}, {`"x", ` + tag, 304}, {"*", 304}, {`"x"`, 200}, {"", 200},
		{strings.Trim(tag, `"`), 200},
		{`"CLUSTER8-4"`, 200},
		{`"CLUSTER7-4-gzip"`, 304}, {`"CLUSTER7-3-gzip"`, 200}, {`"CLUSTER7-4-1"`, 200},
	} {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			w := do(h, method, "/cluster", "", "If-None-Match", tc.header)
			if w.Code != tc.want || w.Header().Get("ETag") != tag {
				t.Errorf("%s with %q: got %d, ETag %s; want %d, ETag %s",
					method, tc.header, w.Code, w.Header().Get("ETag"), tc.want, tag)
			}
			if w.Code == http.StatusNotModified && w.Body.Len() > 0 {
				t.Errorf("304 with a body: %s", w.Body)
			}
		}
	}
	f.commit(ackCopied)
	if w := get(h, "/cluster", "If-None-Match", tag); w.Code != http.StatusOK || w.Header().Get("ETag") == tag {
		t.Errorf("after a commit: got %d, ETag %s; want 200 and a new ETag", w.Code, w.Header().Get("ETag"))
	}
	newTag := get(h, "/cluster").Header().Get("ETag")
	f.commit(noOpCommand)
	if w := get(h, "/cluster", "If-None-Match", newTag); w.Code != http.StatusNotModified {
		t.Errorf("after a commit that changed nothing: got %d, want 304", w.Code)
	}
}

// TestCache_EncodesOncePerVersion checks that concurrent clients share one encoding, and that status
// 304 needs none.
func TestCache_EncodesOncePerVersion(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	tag := etag(f.Topology())
	for range 10 {
		get(h, "/cluster", "If-None-Match", tag)
	}
	if e := h.cache.Load(); e == nil || len(e.encoded) != 0 {
		t.Error("a 304 encoded the topology")
	}
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for range 50 {
				get(h, "/cluster")
				get(h, "/partitions")
				get(h, "/partitions?offset=1&limit=1")
				get(h, "/nodes")
			}
		})
	}
	clients.Wait()
	first := h.cache.Load()
	if len(first.encoded) != 3 {
		t.Errorf("got %d cached bodies, want 3: one per endpoint", len(first.encoded))
	}
	h.encodeOnce(first, "partitions", func() encodedBody {
		t.Error("a response was encoded twice")
		return encodedBody{}
	})
	f.commit(noOpCommand)
	get(h, "/cluster")
	if h.cache.Load() != first {
		t.Error("the same version was encoded again")
	}
	f.commit(ackCopied)
	get(h, "/cluster")
	if h.cache.Load() == first {
		t.Error("a new version is not served")
	}
}

// TestCache_NeverMovesBackwards covers a request that reads the topology before a commit and the cache
// after it. The ETag and the body must still match.
func TestCache_NeverMovesBackwards(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	h := newTestHandler(f)
	old := f.Topology()
	f.commit(ackCopied)
	get(h, "/cluster")
	if cache := h.cacheFor(old); cache.topology.Version != 5 || cache.etag != `"CLUSTER7-5"` {
		t.Errorf("got version %d with ETag %s, want version 5", cache.topology.Version, cache.etag)
	}
	other := &topology.Topology{ClusterID: "OTHER", Version: 1}
	if cache := h.cacheFor(other); cache.topology != other {
		t.Errorf("got cached version %d, want the other cluster's topology", cache.topology.Version)
	}
}

func TestSpread_AccountsForWeights(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name            string
		counts, weights []int
		want            httpjson.Spread
	}{
		{"no nodes", nil, nil, httpjson.Spread{}},
		{"no load", []int{0, 0}, []int{1, 1}, httpjson.Spread{}},
		{"even", []int{4, 4}, []int{1, 1}, httpjson.Spread{Min: 4, Max: 4, Avg: 4, Imbalance: 1}},
		{"twice the share", []int{8, 0}, []int{1, 1}, httpjson.Spread{Min: 0, Max: 8, Avg: 4, Imbalance: 2}},
		{"even by weight", []int{6, 2}, []int{3, 1}, httpjson.Spread{Min: 2, Max: 6, Avg: 4, Imbalance: 1}},
		{"uneven by weight", []int{4, 4}, []int{3, 1}, httpjson.Spread{Min: 4, Max: 4, Avg: 4, Imbalance: 2}},
	} {
		if got := spreadOf(tc.counts, tc.weights); got != tc.want {
			t.Errorf("%s: %+v, want %+v", tc.name, got, tc.want)
		}
	}
}

func BenchmarkCluster304(b *testing.B) {
	f := newFakeNode()
	h := newTestHandler(f)
	tag := etag(f.Topology())
	for b.Loop() {
		get(h, "/cluster", "If-None-Match", tag)
	}
}
