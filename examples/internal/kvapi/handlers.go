package kvapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit"
)

const (
	maxBody = 1 << 20
	maxKey  = 4 << 10
	// tableName is the table whose grants apply to the store, even if the store uses no table.
	tableName = "kv"
)

// api is the HTTP API of one node.
type api struct {
	store  Store
	logger *slog.Logger

	uploads   slots // request bodies larger than LargeValue
	downloads slots // values larger than LargeValue
	scans     slots // calls of Store.Stats, which reads every key
}

// NewMux returns a mux that serves the API from store. The caller may add more routes.
// Unknown paths get a 404 response that lists the endpoints.
func NewMux(store Store, logger *slog.Logger) *http.ServeMux {
	a := &api{
		store: store, logger: logger,
		uploads: make(slots, transferSlots), downloads: make(slots, transferSlots), scans: make(slots, 1),
	}
	m := http.NewServeMux()
	m.HandleFunc("/kv/set", requireMethod(http.MethodPost, a.set))
	m.HandleFunc("/kv/delete", requireMethod(http.MethodPost, a.delete))
	m.HandleFunc("/kv/get", requireMethod(http.MethodGet, a.get))
	m.HandleFunc("/kv/stats", requireMethod(http.MethodGet, a.stats))
	m.HandleFunc("/kv/internal/", func(w http.ResponseWriter, _ *http.Request) {
		apiError{
			http.StatusForbidden, "forbidden", "", "internal endpoints are not available to clients",
		}.response().send(w)
	})
	m.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		apiError{
			http.StatusNotFound, "not_found", "",
			"use POST /kv/set, GET /kv/get?key=, POST /kv/delete or GET /kv/stats",
		}.response().send(w)
	})
	return m
}

// requireMethod wraps h and rejects all other methods with status 405.
func requireMethod(method string, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != method {
			w.Header().Set("Allow", method)
			apiError{http.StatusMethodNotAllowed, "method_not_allowed", "", "use " + method}.response().send(w)
			return
		}
		h(w, r)
	}
}

// response is an encoded response of the API.
type response struct {
	status int
	body   []byte // JSON
	retry  bool   // the client may try again after a second
}

func (a response) send(w http.ResponseWriter) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(a.body)))
	if a.retry {
		w.Header().Set("Retry-After", retryAfter)
	}
	w.WriteHeader(a.status)
	for chunk := range slices.Chunk(a.body, LargeValue) {
		if len(a.body) > LargeValue {
			// A client that stops reading must release its slot. Without support for deadlines,
			// the server's WriteTimeout still applies.
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(chunkTimeout))
		}
		if _, err := w.Write(chunk); err != nil {
			return // the client has disconnected or stalled
		}
	}
}

const (
	contentType = "application/json"
	retryAfter  = "1"
)

// apiError is an error response before encoding.
type apiError struct {
	status  int
	code    string
	field   string // the invalid request field, if any
	message string
}

func (p apiError) response() response {
	e := map[string]string{"code": p.code, "message": p.message}
	if p.field != "" {
		e["field"] = p.field
	}
	return jsonResponse(p.status, map[string]any{"error": e})
}

// rejectParameter writes a 400 response for an invalid request parameter.
func rejectParameter(w http.ResponseWriter, field, message string) {
	apiError{http.StatusBadRequest, "invalid_parameter", field, message}.response().send(w)
}

// jsonResponse returns a response whose body is v encoded as JSON.
func jsonResponse(status int, v any) response {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return response{status: http.StatusInternalServerError, body: []byte(`{"error":{"code":"internal"}}` + "\n")}
	}
	return response{status: status, body: b.Bytes()}
}

// writeRequest is the body of a set or a delete.
type writeRequest struct {
	Key   *string `json:"key"`
	Value *string `json:"value"`
}

// decodeBody decodes and validates the body of a set (wantValue) or a delete.
func decodeBody(b []byte, wantValue bool) (req writeRequest, bad *apiError) {
	if !utf8.Valid(b) {
		// The JSON decoder would replace the invalid bytes, and so change the key or value.
		return req, invalidBody("", "the body is not UTF-8: encode binary data, for example as base64")
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := d.Decode(&req)
	typeErr, mistyped := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case mistyped && typeErr.Field != "":
		return req, invalidBody(typeErr.Field, fmt.Sprintf("the field %s must be a string, not a %s",
			typeErr.Field, typeErr.Value))
	case errors.Is(err, io.EOF):
		return req, invalidBody("", `the body is empty: send {"key":"…","value":"…"}`)
	case err != nil:
		return req, invalidBody("", `the body is not {"key":"…","value":"…"}: `+err.Error())
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return req, invalidBody("", "unexpected data after the JSON object")
	}
	switch {
	case req.Key == nil:
		return req, invalidBody("key", "the field key is required")
	case !validKey(*req.Key):
		return req, invalidBody("key", keyRule)
	case wantValue && req.Value == nil:
		return req, invalidBody("value", "the field value is required")
	case !wantValue && req.Value != nil:
		return req, invalidBody("value", "the field value is not allowed in a delete")
	}
	return req, nil
}

func invalidBody(field, message string) *apiError {
	return &apiError{http.StatusBadRequest, "invalid_body", field, message}
}

var keyRule = fmt.Sprintf("key must have 1 to %d bytes", maxKey)

func validKey(key string) bool { return len(key) >= 1 && len(key) <= maxKey }

func (a *api) set(w http.ResponseWriter, r *http.Request) { a.write(w, r, true) }

func (a *api) delete(w http.ResponseWriter, r *http.Request) { a.write(w, r, false) }

// write handles a set or a delete. It reads more than LargeValue bytes only with an upload slot.
func (a *api) write(w http.ResponseWriter, r *http.Request, set bool) {
	limited := http.MaxBytesReader(w, r.Body, maxBody)
	var b bytes.Buffer
	_, err := b.ReadFrom(io.LimitReader(limited, LargeValue+1))
	if err == nil && b.Len() > LargeValue {
		release, busy := a.uploads.acquire(r)
		if busy != nil {
			a.errorResponse(busy).send(w)
			return
		}
		defer release()
		_, err = b.ReadFrom(limited)
	}
	_, exceeded := errors.AsType[*http.MaxBytesError](err)
	switch {
	case exceeded:
		tooLarge.response().send(w)
	case err != nil:
		invalidBody("", "cannot read the body: "+err.Error()).response().send(w)
	default:
		a.doWrite(storeContext(r), b.Bytes(), set).send(w)
	}
}

// storeContext returns the context for a call of the Store. The call completes even if the
// client disconnects; the Store applies its own timeout.
func storeContext(r *http.Request) context.Context { return context.WithoutCancel(r.Context()) }

var tooLarge = apiError{
	http.StatusRequestEntityTooLarge, "body_too_large", "", fmt.Sprintf("the body is larger than %d bytes", maxBody),
}

// doWrite decodes the request body b and applies it to the store.
func (a *api) doWrite(ctx context.Context, b []byte, set bool) response {
	in, bad := decodeBody(b, set)
	if bad != nil {
		return bad.response()
	}
	if err := clusterkit.CheckAccess(ctx, tableName, *in.Key, true); err != nil {
		return a.errorResponse(err)
	}
	var result WriteResponse
	var err error
	if set {
		result, err = a.store.Set(ctx, *in.Key, []byte(*in.Value))
	} else {
		result, err = a.store.Delete(ctx, *in.Key)
	}
	if err != nil {
		return a.errorResponse(err)
	}
	result.Status = "ok"
	return jsonResponse(http.StatusOK, result)
}

// get handles a read. It fetches and sends a large value only with a download slot.
func (a *api) get(w http.ResponseWriter, r *http.Request) {
	key := r.URL.Query().Get("key")
	switch {
	case !validKey(key):
		rejectParameter(w, "key", keyRule+": GET /kv/get?key=…")
		return
	case !utf8.ValidString(key):
		rejectParameter(w, "key", "key is not UTF-8")
		return
	}

	ctx := storeContext(r)
	if err := clusterkit.CheckAccess(ctx, tableName, key, false); err != nil {
		a.errorResponse(err).send(w)
		return
	}
	value, found, err := a.store.Get(withSizeLimit(ctx), key)
	if errors.Is(err, ErrLargeValue) || len(value) > LargeValue {
		release, busy := a.downloads.acquire(r)
		if busy != nil {
			a.errorResponse(busy).send(w)
			return
		}
		defer release()
		value, found, err = a.store.Get(ctx, key)
	}
	switch {
	case err != nil:
		a.errorResponse(err).send(w)
	case !found:
		apiError{http.StatusNotFound, "key_not_found", "key", "the key is not stored"}.response().send(w)
	default:
		jsonResponse(http.StatusOK, map[string]string{"key": key, "value": string(value)}).send(w)
	}
}

func (a *api) stats(w http.ResponseWriter, r *http.Request) {
	if err := clusterkit.CheckAccess(r.Context(), tableName, "", false); err != nil {
		a.errorResponse(err).send(w)
		return
	}
	release, err := a.scans.acquire(r)
	if err != nil {
		a.errorResponse(err).send(w)
		return
	}
	defer release()
	s, err := a.store.Stats()
	if err != nil {
		a.errorResponse(err).send(w)
		return
	}
	jsonResponse(http.StatusOK, s).send(w)
}

// errorResponse maps an error from the store or from a limiter to a response.
func (a *api) errorResponse(err error) response {
	code := ""
	switch {
	case errors.Is(err, clusterkit.ErrDenied):
		return apiError{http.StatusForbidden, "denied", "", err.Error()}.response()
	case errors.Is(err, clusterkit.ErrUnknown):
		code = CodeUnknown
	case errors.Is(err, clusterkit.ErrUnavailable):
		code = "unavailable"
	case errors.Is(err, ErrBusy):
		code = "busy"
	default:
		a.logger.Error("request failed", "error", err)
		return apiError{http.StatusInternalServerError, "internal", "", err.Error()}.response()
	}
	resp := apiError{http.StatusServiceUnavailable, code, "", err.Error()}.response()
	resp.retry = true
	return resp
}
