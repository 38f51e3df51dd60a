package http

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// errorCode is the stable, machine-readable name of an API error. Each code has one HTTP status.
type errorCode string

var (
	statusByCode  = make(map[errorCode]int)
	codeByOutcome = make(map[fsm.OutcomeKind]errorCode)
)

// defineCode registers the HTTP status of a code, and the command outcomes that map to the code.
func defineCode(c errorCode, status int, outcomes ...fsm.OutcomeKind) errorCode {
	statusByCode[c] = status
	for _, kind := range outcomes {
		codeByOutcome[kind] = c
	}
	return c
}

// invalidOutcomes are the outcomes that the API reports as an invalid parameter.
var invalidOutcomes = []fsm.OutcomeKind{fsm.OutcomeInvalid, fsm.OutcomeIncompatibleVersion}

var (
	codeNotReady        = defineCode("not_ready", http.StatusServiceUnavailable)
	codeNoLeader        = defineCode("no_leader", http.StatusServiceUnavailable, fsm.OutcomeUnavailable)
	codeBusy            = defineCode("too_many_streams", http.StatusServiceUnavailable)
	codeMissingParam    = defineCode("missing_parameter", http.StatusBadRequest)
	codeInvalidParam    = defineCode("invalid_parameter", http.StatusBadRequest, invalidOutcomes...)
	codeBadRequest      = defineCode("bad_request", http.StatusBadRequest)
	codeUnauthorized    = defineCode("unauthorized", http.StatusUnauthorized)
	codeForbidden       = defineCode("forbidden", http.StatusForbidden)
	codeDenied          = defineCode("denied", http.StatusForbidden)
	codeConnections     = defineCode("too_many_connections", http.StatusTooManyRequests)
	codeOverloaded      = defineCode("overloaded", http.StatusTooManyRequests)
	codeNotFound        = defineCode("not_found", http.StatusNotFound, fsm.OutcomeNotFound)
	codeNoTables        = defineCode("no_tables", http.StatusNotFound)
	codeMethod          = defineCode("method_not_allowed", http.StatusMethodNotAllowed)
	_                   = defineCode("conflict", http.StatusConflict, fsm.OutcomeConflict, fsm.OutcomeNotPrimary)
	codeWrongCluster    = defineCode("wrong_cluster", http.StatusConflict)
	codeUnreachable     = defineCode("unreachable", http.StatusBadGateway)
	codeBodyTooLarge    = defineCode("body_too_large", http.StatusRequestEntityTooLarge)
	codeURITooLong      = defineCode("uri_too_long", http.StatusRequestURITooLong)
	codeMediaType       = defineCode("unsupported_media_type", http.StatusUnsupportedMediaType)
	codeMisdirected     = defineCode("misdirected", http.StatusMisdirectedRequest)
	codeHeadersTooLarge = defineCode("headers_too_large", http.StatusRequestHeaderFieldsTooLarge)
	codeInternal        = defineCode("internal", http.StatusInternalServerError)
	codeNotImplemented  = defineCode("not_implemented", http.StatusNotImplemented)
	_                   = defineCode("unknown", http.StatusGatewayTimeout, fsm.OutcomeUnknown)
)

// apiError is an error that is sent to the client. Its message states the problem and how to fix it.
type apiError struct {
	code    errorCode
	message string
}

// errorf returns an apiError with code c.
func (c errorCode) errorf(format string, args ...any) error {
	return &apiError{c, fmt.Sprintf(format, args...)}
}

// MissingParameter returns an error with the code missing_parameter.
func MissingParameter(message string) error { return &apiError{codeMissingParam, message} }

// NoTables returns an error with the code no_tables. With not_found, a client might conclude that its data is gone.
func NoTables(message string) error { return &apiError{codeNoTables, message} }

func (e *apiError) Error() string { return e.message }

// codeFor returns the code of an apiError or of a command outcome. Any other error is internal.
func codeFor(err error) errorCode {
	if apiErr, ok := errors.AsType[*apiError](err); ok {
		return apiErr.code
	}
	if kind, known := fsm.KindOf(err); known {
		return codeByOutcome[kind]
	}
	return codeInternal
}

// maxMessageBytes limits the message of an error, which may repeat a part of the request.
const maxMessageBytes = 8 << 10

// writeError writes err as a JSON error response.
func writeError(w http.ResponseWriter, err error) {
	c := codeFor(err)
	switch statusByCode[c] {
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "1")
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", access.TokenChallenge)
	}
	message := err.Error()
	message = message[:min(len(message), maxMessageBytes)]
	writeJSON(w, statusByCode[c], map[string]any{"error": map[string]string{"code": string(c), "message": message}})
}

// WriteOK writes v as JSON with status 200. It always returns nil, so an endpoint can return its
// result.
func WriteOK(w http.ResponseWriter, v any) error {
	writeJSON(w, http.StatusOK, v)
	return nil
}

// writeJSON encodes v before it writes the headers. The response therefore has a Content-Length, and
// HEAD returns the same headers as GET.
func writeJSON(w http.ResponseWriter, status int, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		status = http.StatusInternalServerError
		body = []byte(`{"error":{"code":"internal","message":"cannot encode the response: this is a bug"}}`)
	}
	w.Header().Set("Cache-Control", "no-store")
	WriteBody(w, status, "application/json", append(body, '\n'))
}

// writeChunkBytes is the size of one write. Each write counts as activity, so a slow download does not
// look idle.
const writeChunkBytes = 64 << 10

// WriteBody writes a complete response. The body is the concatenation of the given slices.
// If the client has no room for it, WriteBody responds with that error instead.
func WriteBody(w http.ResponseWriter, status int, contentType string, body ...[]byte) {
	size := 0
	for _, b := range body {
		size += len(b)
	}
	release, err := reserveResponse(w, size)
	if err != nil {
		w.Header().Del("ETag")
		writeError(w, err)
		return
	}
	defer release()
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(size))
	w.WriteHeader(status)
	for _, b := range body {
		for chunk := range slices.Chunk(b, writeChunkBytes) {
			//#nosec G705 -- only the dashboard's static page is sent as HTML, and nosniff is always set
			if _, err := w.Write(chunk); err != nil {
				return // the client has disconnected
			}
		}
	}
}
