package http

import (
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// edition is what is served of the map at one version. Each answer is encoded once,
// and only when somebody wants its body: a poller that knows the version costs no
// encoding, and a thousand readers cost one.
type edition struct {
	topology *topology.Topology
	etag     string
	encoded  map[string]encoding // by name, under Handler.encoding
}

// encoding is an answer, or a list of elements with where each begins and the last
// one ends.
type encoding struct {
	bytes []byte
	at    []int
	err   error
}

// edition returns the newest edition, which is at least as new as t: a
// request that was slow to get here serves what a faster one has published.
func (h *Handler) edition(t *topology.Topology) *edition {
	for {
		e := h.newest.Load()
		if e != nil && e.topology.ClusterID == t.ClusterID && e.topology.Version >= t.Version {
			return e
		}
		fresh := &edition{topology: t, etag: etag(t), encoded: make(map[string]encoding)}
		if h.newest.CompareAndSwap(e, fresh) {
			return fresh
		}
	}
}

// encode returns an answer of an edition by its name, and makes it if it is the first
// to ask. It blocks while another request does so: one core at most encodes maps.
func (h *Handler) encode(e *edition, name string, fresh func() encoding) encoding {
	h.encoding.Lock()
	defer h.encoding.Unlock()
	if made, ok := e.encoded[name]; ok {
		return made
	}
	made := fresh()
	if len(e.encoded) < maxEncoded {
		e.encoded[name] = made
	}
	h.limiters.maps.reserve(time.Now(), time.Duration(len(made.bytes)>>10)*costOfEncoding, forever)
	return made
}

// maxEncoded bounds the answers of an edition: there are three, and one more for each
// change of Raft's leader or voters that changes nothing else.
const maxEncoded = 16

// whole answers with what an edition says under a name, which describe makes once per version.
func (h *Handler) whole(
	w http.ResponseWriter, r *http.Request, name string, describe func(*topology.Topology) any,
) error {
	t, err := h.founded()
	if err != nil {
		return err
	}
	// Tag and body come from one value: a change between the two must not
	// pair an old map with a new tag.
	e := h.edition(t)
	if unmodified(w, r, e.etag) {
		return nil
	}
	if err := h.queueForMap(r, len(t.Partitions)+len(t.Nodes)); err != nil {
		return err
	}
	e = h.edition(h.node.Topology()) // there may be a newer one after the wait
	made := h.encode(e, name, func() encoding {
		b, err := json.Marshal(describe(e.topology))
		return encoding{bytes: append(b, '\n'), err: err}
	})
	if made.err != nil {
		return made.err
	}
	w.Header().Set("ETag", e.etag)
	send(w, http.StatusOK, "application/json", made.bytes)
	return nil
}

// listOf encodes elements one by one, so that each part of the list is there.
func listOf[T any](elements []T, describe func(T) any) encoding {
	out := encoding{at: make([]int, 1, len(elements)+1)}
	for _, e := range elements {
		b, err := json.Marshal(describe(e))
		if err != nil {
			return encoding{err: err}
		}
		out.bytes = append(append(out.bytes, b...), ',')
		out.at = append(out.at, len(out.bytes))
	}
	return out
}

// part returns the elements from one to another, separated by commas.
func (e encoding) part(from, to int) []byte {
	if from == to {
		return nil
	}
	return e.bytes[e.at[from] : e.at[to]-1]
}

// list answers with the part of a list that the request asks for. count is that of the
// whole list.
func (h *Handler) list(
	w http.ResponseWriter, r *http.Request, what string, count func(*topology.Topology) int,
	all func(*topology.Topology) (string, func() encoding),
) error {
	t, err := h.founded()
	if err != nil {
		return err
	}
	from, to, err := window(r, count(t))
	if err == nil {
		err = h.queueForMap(r, to-from)
	}
	if err != nil {
		return err
	}
	e := h.edition(h.node.Topology()) // there may be a newer one after the wait
	if from, to, err = window(r, count(e.topology)); err != nil {
		return err
	}
	name, fresh := all(e.topology)
	made := h.encode(e, what+name, fresh)
	if made.err != nil {
		return made.err
	}
	w.Header().Set("Cache-Control", "no-store")
	send(w, http.StatusOK, "application/json", fmt.Appendf(nil, `{"count":%d,"%s":[`, count(e.topology), what),
		made.part(from, to), fmt.Appendf(nil, `],"version":%d}`+"\n", e.topology.Version))
	return nil
}

// etag names a version of a cluster; another cluster's never matches. Pure.
func etag(t *topology.Topology) string {
	id := t.ClusterID // of characters that a tag may have
	if len(t.Nodes) > 0 && t.Nodes[0].State == topology.NodeUnknown {
		id += "-unconfirmed"
	}
	return fmt.Sprintf(`"%s-%d"`, id, t.Version)
}
