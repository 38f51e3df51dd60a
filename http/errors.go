package http

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/topology"
)

// code is a stable name of an error, which has a status.
type code string

var (
	statusOf = make(map[code]int)
	codeOf   = make(map[topology.OutcomeKind]code)
)

// define gives a code its status, and makes it that of operations with one of the outcomes.
func define(c code, status int, outcomes ...topology.OutcomeKind) code {
	statusOf[c] = status
	for _, kind := range outcomes {
		codeOf[kind] = c
	}
	return c
}

var (
	codeNotReady       = define("not_ready", http.StatusServiceUnavailable)
	codeNoLeader       = define("no_leader", http.StatusServiceUnavailable, topology.OutcomeUnavailable)
	codeBusy           = define("too_many_streams", http.StatusServiceUnavailable)
	codeMissing        = define("missing_parameter", http.StatusBadRequest)
	codeInvalid        = define("invalid_parameter", http.StatusBadRequest, topology.OutcomeInvalid)
	codeBadRequest     = define("bad_request", http.StatusBadRequest)
	codeUnauthorized   = define("unauthorized", http.StatusUnauthorized)
	codeForbidden      = define("forbidden", http.StatusForbidden)
	codeNotFound       = define("not_found", http.StatusNotFound, topology.OutcomeNotFound)
	codeMethod         = define("method_not_allowed", http.StatusMethodNotAllowed)
	codeConflict       = define("conflict", http.StatusConflict, topology.OutcomeConflict, topology.OutcomeNotPrimary)
	codeBody           = define("body_too_large", http.StatusRequestEntityTooLarge)
	codeURI            = define("uri_too_long", http.StatusRequestURITooLong)
	codeMediaType      = define("unsupported_media_type", http.StatusUnsupportedMediaType)
	codeMisdirected    = define("misdirected", http.StatusMisdirectedRequest)
	codeHeaders        = define("headers_too_large", http.StatusRequestHeaderFieldsTooLarge)
	codeInternal       = define("internal", http.StatusInternalServerError)
	codeNotImplemented = define("not_implemented", http.StatusNotImplemented)
	_                  = define("unknown", http.StatusGatewayTimeout, topology.OutcomeUnknown)
)

// failure is an error on its way to the client. Its message names what was
// wrong and what to do.
type failure struct {
	code    code
	message string
}

// errorf returns a failure with this code.
func (c code) errorf(format string, args ...any) error {
	return &failure{c, fmt.Sprintf(format, args...)}
}

func (f *failure) Error() string { return f.message }

// codeFor returns the code of an error: its own, or that of the outcome that it is.
func codeFor(err error) code {
	if f, ok := errors.AsType[*failure](err); ok {
		return f.code
	}
	if kind, known := topology.KindOf(err); known {
		return codeOf[kind]
	}
	return codeInternal
}

// fail answers with an error.
func fail(w http.ResponseWriter, err error) {
	c := codeFor(err)
	switch statusOf[c] {
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="clusterkit"`)
	}
	write(w, statusOf[c], map[string]any{"error": map[string]string{"code": string(c), "message": err.Error()}})
}

// answer answers with a value.
func answer(w http.ResponseWriter, v any) error {
	write(w, http.StatusOK, v)
	return nil
}

// write encodes first and sends then, so that the length is known and HEAD
// has the headers of GET.
func write(w http.ResponseWriter, status int, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		status, body = http.StatusInternalServerError,
			[]byte(`{"error":{"code":"internal","message":"the answer cannot be encoded: this is a bug"}}`)
	}
	w.Header().Set("Cache-Control", "no-store")
	send(w, status, "application/json", append(body, '\n'))
}

// onePiece is what is written at once.
const onePiece = 64 << 10

// send sends a whole body, which may be in pieces.
func send(w http.ResponseWriter, status int, contentType string, body ...[]byte) {
	size := 0
	for _, b := range body {
		size += len(b)
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(size))
	w.WriteHeader(status)
	if rec, ok := w.(*recorder); ok && rec.conn != nil && size > strangers.SendBuffer {
		// Others share the bytes, but not for ever: the map changes.
		rec.conn.Weigh(strangers.SendBuffer + size/4)
		defer rec.conn.Weigh(-strangers.SendBuffer - size/4)
	}
	for _, b := range body {
		for piece := range slices.Chunk(b, onePiece) { // whole, they would weigh as if nobody shared them
			//#nosec G705 -- every caller names a type that is no page, the dashboard apart, and browsers may not sniff
			if _, err := w.Write(piece); err != nil {
				return // the client is gone: nobody to tell
			}
		}
	}
}
