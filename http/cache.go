package http

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// responseCache holds the encoded responses for one topology version. Each response is encoded on
// first use and then shared by all clients. A conditional request that results in status 304 encodes
// nothing.
type responseCache struct {
	topology *topology.Topology
	etag     string
	encoded  map[string]encodedBody // by cache key; guarded by Handler.encodeMu
}

// encodedBody is an encoded response, or an encoded list from which pages can be sliced.
type encodedBody struct {
	bytes   []byte
	offsets []int // lists only: the start of each element, followed by len(bytes)
	err     error
}

// cacheFor returns the cache for t or for a newer topology. The cache never moves backwards: if
// another request has already installed a newer version, cacheFor returns that one.
func (h *Handler) cacheFor(t *topology.Topology) *responseCache {
	for {
		current := h.cache.Load()
		if current != nil && current.topology.ClusterID == t.ClusterID && current.topology.Version >= t.Version {
			return current
		}
		fresh := &responseCache{topology: t, etag: etag(t), encoded: make(map[string]encodedBody)}
		if h.cache.CompareAndSwap(current, fresh) {
			return fresh
		}
	}
}

// encodeOnce returns the body cached under key, and calls encode on a cache miss. Calls are
// serialized, so encoding topologies uses at most one CPU core.
func (h *Handler) encodeOnce(cache *responseCache, key string, encode func() encodedBody) encodedBody {
	h.encodeMu.Lock()
	defer h.encodeMu.Unlock()
	if body, ok := cache.encoded[key]; ok {
		return body
	}
	body := encode()
	if len(cache.encoded) < maxCachedBodies {
		cache.encoded[key] = body
	}
	return body
}

// maxCachedBodies limits the entries of a responseCache. Each cached endpoint has one entry. /nodes
// adds another whenever the Raft leader, the voters or the builds change without a new topology version, and both lists
// do when the quorum is lost.
const maxCachedBodies = 16

// serveCached responds with the JSON encoding of describe's result. It caches the body under key, so
// describe runs once per topology version.
func (h *Handler) serveCached(
	w http.ResponseWriter, r *http.Request, key string, describe func(*topology.Topology) any,
) error {
	t, err := h.BootstrappedTopology()
	if err != nil {
		return err
	}
	// Take the ETag and the body from the same cache, so that a concurrent commit cannot pair an old body
	// with a new ETag.
	cache := h.cacheFor(t)
	if checkNotModified(w, r, cache.etag) {
		return nil
	}
	if err := waitForTokens(r, h.limiters.downloads, len(t.Partitions)+len(t.Nodes)); err != nil {
		return err
	}
	cache = h.cacheFor(h.node.Topology()) // the topology may have changed while the request was throttled
	body := h.encodeOnce(cache, key, func() encodedBody {
		b, err := json.Marshal(describe(cache.topology))
		return encodedBody{bytes: append(b, '\n'), err: err}
	})
	if body.err != nil {
		return body.err
	}
	w.Header().Set("ETag", cache.etag)
	WriteBody(w, http.StatusOK, "application/json", body.bytes)
	return nil
}

// encodeList encodes each element and records its offset, so that any page can be served without
// encoding again.
func encodeList[T any](elements []T, describe func(T) any) encodedBody {
	out := encodedBody{offsets: make([]int, 1, len(elements)+1)}
	for _, e := range elements {
		b, err := json.Marshal(describe(e))
		if err != nil {
			return encodedBody{err: err}
		}
		out.bytes = append(append(out.bytes, b...), ',')
		out.offsets = append(out.offsets, len(out.bytes))
	}
	return out
}

// slice returns the list elements in [from, to), separated by commas.
func (e encodedBody) slice(from, to int) []byte {
	if from == to {
		return nil
	}
	return e.bytes[e.offsets[from] : e.offsets[to]-1] // without the trailing comma
}

// serveList responds with the requested page of a list, in the JSON field named field.
//
// count returns the length of the whole list. encoder returns a suffix for the cache key, and the
// function that encodes the whole list. If the list depends on anything besides the topology, such as
// the Raft leader, the suffix must change whenever that input does.
func (h *Handler) serveList(
	w http.ResponseWriter, r *http.Request, field string, count func(*topology.Topology) int,
	encoder func(*topology.Topology) (keySuffix string, encode func() encodedBody),
) error {
	t, err := h.BootstrappedTopology()
	if err != nil {
		return err
	}
	from, to, err := parsePage(r, count(t))
	if err != nil {
		return err
	}
	if err := h.throttleElements(r, to-from); err != nil {
		return err
	}
	cache := h.cacheFor(h.node.Topology()) // the topology may have changed while the request was throttled
	t = cache.topology
	from, to, err = parsePage(r, count(t))
	if err != nil {
		return err
	}
	keySuffix, encode := encoder(t)
	list := h.encodeOnce(cache, field+keySuffix, encode)
	if list.err != nil {
		return list.err
	}
	w.Header().Set("Cache-Control", "no-store")
	prefix := fmt.Appendf(nil, `{"count":%d,"%s":[`, count(t), field)
	suffix := fmt.Appendf(nil, `],"version":%d}`+"\n", t.Version)
	WriteBody(w, http.StatusOK, "application/json", prefix, list.slice(from, to), suffix)
	return nil
}

// etag returns the entity tag of a topology. It includes the cluster ID, so that the same version
// number in another cluster does not match. A topology whose nodes are in the unknown state gets its
// own tag, because its body differs from that of the confirmed topology with the same version.
func etag(t *topology.Topology) string {
	id := t.ClusterID // contains only characters that are valid in an ETag
	if len(t.Nodes) > 0 && t.Nodes[0].State == topology.NodeUnknown {
		id += "-unconfirmed"
	}
	return fmt.Sprintf(`"%s-%d"`, id, t.Version)
}
