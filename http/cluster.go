package http

import (
	"context"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// serveCluster serves GET /cluster, the whole topology. The ETag changes with every committed change.
func (h *Handler) serveCluster(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set(streams.TunnelSupportHeader, "1")
	newer, err := h.waitForNewerVersion(w, r)
	if err != nil {
		return err
	}
	if !newer {
		return h.writeNotModified(w)
	}
	return h.serveCached(w, r, "cluster", func(t *topology.Topology) any {
		return httpjson.NewDocument(t, h.node.Encoding())
	})
}

// checkNotModified sets the ETag and requires clients to revalidate. If If-None-Match matches the tag,
// it writes status 304 and returns true.
func checkNotModified(w http.ResponseWriter, r *http.Request, tag string) bool {
	w.Header().Set("ETag", tag)
	w.Header().Set("Cache-Control", "no-cache")
	matched := etagMatches(r.Header.Values("If-None-Match"), tag)
	if matched {
		w.WriteHeader(http.StatusNotModified)
	}
	return matched
}

// firstETag matches the start of a list. A tag may contain a comma, so the list cannot be split at commas.
var firstETag = regexp.MustCompile(`^[ \t,]*(?:W/)?"[^"]*"`)

// etagMatches evaluates If-None-Match headers (RFC 9110, section 13.1.2). A header is a list of entity
// tags, which are compared weakly, or "*", which matches any tag. Parsing of a header stops at the
// first malformed element.
func etagMatches(headers []string, tag string) bool {
	for _, rest := range headers {
		if strings.TrimSpace(rest) == "*" {
			return true
		}
		for item := firstETag.FindString(rest); item != ""; item = firstETag.FindString(rest) {
			if netutil.OriginalETag(strings.TrimLeft(item, " \t,")) == tag {
				return true
			}
			rest = rest[len(item):]
		}
	}
	return false
}

// maxPollWait limits the duration of a long poll. maxPolls limits the number of concurrent long polls
// when the handler is embedded in another server, where no Listener limits the connections.
const (
	maxPollWait = time.Minute
	maxPolls    = 1024
)

// waitForNewerVersion implements long polling. It blocks until the topology is newer than the
// request's version parameter, and then returns true. It returns false if the wait times out or the
// handler closes. Without the version and wait parameters it returns true immediately.
func (h *Handler) waitForNewerVersion(w http.ResponseWriter, r *http.Request) (bool, error) {
	q := r.URL.Query()
	if !q.Has("version") && !q.Has("wait") {
		return true, nil
	}
	version, err := strconv.ParseUint(q.Get("version"), 10, 64)
	if err != nil {
		return false, codeInvalidParam.errorf("the parameter version is %s: use your current topology version, "+
			"as in /cluster?version=42&wait=30s", quoted(q.Get("version")))
	}
	wait := time.Duration(0)
	if q.Has("wait") {
		wait, err = time.ParseDuration(q.Get("wait"))
		if err != nil || wait < 0 || wait > maxPollWait {
			return false, codeInvalidParam.errorf("the parameter wait is %s: use a duration up to 60s, such as 30s",
				quoted(q.Get("wait")))
		}
	}
	release, ok := h.polls.acquire(r)
	if !ok {
		return false, codeBusy.errorf("too many concurrent long polls: retry without the wait parameter")
	}
	defer release()
	extendWriteDeadline(w, r, wait)
	ctx, cancel := context.WithTimeout(r.Context(), wait)
	defer cancel()
	changed, unsubscribe := h.node.Subscribe()
	defer unsubscribe()
	for h.node.Topology().Version <= version {
		select {
		case <-changed:
		case <-h.ctx.Done():
			return false, nil
		case <-ctx.Done():
			return false, nil
		}
	}
	return true, nil
}

// writeNotModified ends a long poll with status 304.
func (h *Handler) writeNotModified(w http.ResponseWriter) error {
	if t := h.node.Topology(); t.Bootstrapped() {
		w.Header().Set("ETag", h.cacheFor(t).etag)
	}
	w.Header().Set("Cache-Control", "no-cache")
	w.WriteHeader(http.StatusNotModified)
	return nil
}

// extendWriteDeadline gives the response extra time beyond the server's WriteTimeout. It does nothing
// if the server has no WriteTimeout, because such a server might not reset the deadline afterwards.
func extendWriteDeadline(w http.ResponseWriter, r *http.Request, extra time.Duration) {
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.WriteTimeout > 0 {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(extra + s.WriteTimeout))
	}
}
