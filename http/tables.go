package http

import (
	"context"
	"net/http"
	"strings"
)

// serveTables serves GET /tables.
func (h *Handler) serveTables(w http.ResponseWriter, r *http.Request) error {
	if _, err := h.bootstrappedTopology(); err != nil {
		return err
	}
	report, err := h.node.Tables(r.Context())
	if err != nil {
		return err
	}
	return writeOK(w, report)
}

// keysPath is the route of the keys and values of a table. A key is a query parameter, because browsers and
// proxies change path segments such as "..".
const keysPath = "/tables/{table}/keys"

// keysMethods are the methods of keysPath. GET includes HEAD.
var keysMethods = []string{http.MethodGet, http.MethodPut, http.MethodDelete}

// isKeysRequest reports whether r is for keysPath.
func isKeysRequest(r *http.Request) bool {
	table, hasPrefix := strings.CutPrefix(r.URL.EscapedPath(), "/tables/")
	table, hasSuffix := strings.CutSuffix(table, "/keys")
	return hasPrefix && hasSuffix && table != "" && table != "." && table != ".." && !strings.Contains(table, "/")
}

// serveKeys passes an authorized request to the table, which checks its parameters and limits its body.
func (h *Handler) serveKeys(w http.ResponseWriter, r *http.Request) error {
	if r.URL.Query().Has("watch") {
		return h.serveKeysWatch(w, r)
	}
	if r.Method == http.MethodPut {
		r.Body = limitBody(w, r, maxValueBodyBytes)
	}
	return h.node.ServeKeys(w, r, r.PathValue("table"))
}

// maxValueBodyBytes limits the JSON form of a value. It equals the limit of package replica.
const maxValueBodyBytes = 8 << 20

// serveKeysWatch serves a watch as one of the handler's event streams, which Close ends.
func (h *Handler) serveKeysWatch(w http.ResponseWriter, r *http.Request) error {
	release, err := h.admitStream(r, "close some watches")
	if err != nil {
		return err
	}
	defer release()

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stop := context.AfterFunc(h.ctx, cancel)
	defer stop()
	return h.node.ServeKeys(w, r.WithContext(ctx), r.PathValue("table"))
}
