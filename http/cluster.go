package http

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// cluster serves the whole map. ETag changes with every committed change.
func (h *Handler) cluster(w http.ResponseWriter, r *http.Request) error {
	if newer, err := h.awaitNewer(w, r); err != nil {
		return err
	} else if !newer {
		return h.unchanged(w)
	}
	return h.whole(w, r, "cluster", func(t *topology.Topology) any { return t.Document(h.node.Encoding()) })
}

// unmodified names the version of an answer that is asked for again every time, and reports
// whether the client has it and was told so.
func unmodified(w http.ResponseWriter, r *http.Request, tag string) bool {
	w.Header().Set("ETag", tag)
	w.Header().Set("Cache-Control", "no-cache")
	has := matches(r.Header.Values("If-None-Match"), tag)
	if has {
		w.WriteHeader(http.StatusNotModified)
	}
	return has
}

// matches applies If-None-Match (RFC 9110, 13.1.2): lists of tags compared
// weakly, or * for any. What is no list of tags matches nothing. Pure.
func matches(headers []string, tag string) bool {
	for _, rest := range headers {
		if strings.TrimSpace(rest) == "*" {
			return true
		}
		for {
			rest = strings.TrimPrefix(strings.TrimLeft(rest, " \t,"), "W/")
			// A tag may hold a comma, so that splitting would not do.
			inside, opened := strings.CutPrefix(rest, `"`)
			name, after, closed := strings.Cut(inside, `"`)
			if !opened || !closed {
				break
			}
			if `"`+name+`"` == tag {
				return true
			}
			rest = after
		}
	}
	return false
}

// maxPollWait bounds a long poll, and maxPolls how many there may be.
const (
	maxPollWait = time.Minute
	maxPolls    = 1024
)

// awaitNewer holds a long poll until the topology is newer than the version that it names,
// and reports whether it is: false when the wait is over.
func (h *Handler) awaitNewer(w http.ResponseWriter, r *http.Request) (bool, error) {
	q := r.URL.Query()
	if !q.Has("version") && !q.Has("wait") {
		return true, nil
	}
	version, err := strconv.ParseUint(q.Get("version"), 10, 64)
	if err != nil {
		return false, codeInvalid.errorf("the parameter version is %s: use the version of a map that you have, "+
			"as in /cluster?version=42&wait=30s", quoted(q.Get("version")))
	}
	wait := time.Duration(0)
	if q.Has("wait") {
		if wait, err = time.ParseDuration(q.Get("wait")); err != nil || wait < 0 || wait > maxPollWait {
			return false, codeInvalid.errorf("the parameter wait is %s: use a duration up to 60s, such as 30s",
				quoted(q.Get("wait")))
		}
	}
	release, ok := h.polls.take(r)
	if !ok {
		return false, codeBusy.errorf("too many requests wait for a change: ask without wait")
	}
	defer release()
	extend(w, r, wait)
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	changed, unsubscribe := h.node.Subscribe()
	defer unsubscribe()
	for h.node.Topology().Version <= version {
		select {
		case <-changed:
		case <-h.closed:
			return false, nil
		case <-ctx.Done():
			return false, nil
		}
	}
	return true, nil
}

// unchanged answers that there is nothing new.
func (h *Handler) unchanged(w http.ResponseWriter) error {
	if t := h.node.Topology(); t.Founded() {
		w.Header().Set("ETag", h.edition(t).etag)
	}
	w.Header().Set("Cache-Control", "no-cache")
	w.WriteHeader(http.StatusNotModified)
	return nil
}
