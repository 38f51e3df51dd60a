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
	"strconv"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

const (
	maxBody = 1 << 20
	maxKey  = 4 << 10
	// copies are what there is of a value when it is sent: as it was read, as text, and as JSON while
	// that is made and after it.
	copies = 4
)

// api is the HTTP API of one node.
type api struct {
	store  Store
	logger *slog.Logger
}

// NewMux routes the API to a store. More routes may be added to the mux, which
// answers everything else with what there is.
func NewMux(store Store, logger *slog.Logger) *http.ServeMux {
	a := &api{store: store, logger: logger}
	m := http.NewServeMux()
	m.HandleFunc("/kv/set", only(http.MethodPost, a.set))
	m.HandleFunc("/kv/delete", only(http.MethodPost, a.delete))
	m.HandleFunc("/kv/get", only(http.MethodGet, a.get))
	m.Handle("/kv/stats", Shared(only(http.MethodGet, a.stats)))
	m.HandleFunc("/kv/internal/", func(w http.ResponseWriter, _ *http.Request) {
		problem{
			http.StatusForbidden, "forbidden", "", "what nodes say to each other is not for others",
		}.answer().send(w)
	})
	m.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		problem{
			http.StatusNotFound, "not_found", "",
			"use POST /kv/set, GET /kv/get?key=, POST /kv/delete or GET /kv/stats",
		}.answer().send(w)
	})
	return m
}

// only refuses every other method.
func only(method string, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != method {
			w.Header().Set("Allow", method)
			problem{http.StatusMethodNotAllowed, "method_not_allowed", "", "use " + method}.answer().send(w)
			return
		}
		h(w, r)
	}
}

// answer is a response of the API, however it is sent.
type answer struct {
	status int
	body   []byte // JSON
	retry  bool   // the client may try again after a second
	done   func() // to be called when it is sent; nil for most
}

func (a answer) send(w http.ResponseWriter) {
	if a.done != nil {
		defer a.done()
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(a.body)))
	if a.retry {
		w.Header().Set("Retry-After", retryAfter)
	}
	w.WriteHeader(a.status)
	_, _ = w.Write(a.body) // a client that is gone needs no answer
}

const (
	contentType = "application/json"
	retryAfter  = "1"
)

// problem is an error as the API tells it.
type problem struct {
	status  int
	code    string
	field   string // that is wrong, if one is
	message string
}

func (p problem) answer() answer {
	e := map[string]string{"code": p.code, "message": p.message}
	if p.field != "" {
		e["field"] = p.field
	}
	return encode(p.status, map[string]any{"error": e})
}

// Refuse answers that a parameter of a request is wrong, for a store that has
// parameters of its own.
func Refuse(w http.ResponseWriter, field, message string) {
	problem{http.StatusBadRequest, "invalid_parameter", field, message}.answer().send(w)
}

// encode answers with any value as JSON.
func encode(status int, v any) answer {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return answer{status: http.StatusInternalServerError, body: []byte(`{"error":{"code":"internal"}}` + "\n")}
	}
	return answer{status: status, body: b.Bytes()}
}

// body is that of a write.
type body struct {
	Key   *string `json:"key"`
	Value *string `json:"value"`
}

// decodeBody returns the body of a write, or what is wrong with it.
func decodeBody(b []byte, wantValue bool) (req body, bad *problem) {
	if !utf8.Valid(b) {
		// The decoder would replace what is not UTF-8, and store another key.
		return req, invalid("", "the body is not UTF-8: encode binary data, for example as base64")
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	err := d.Decode(&req)
	wrong, mistyped := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case mistyped && wrong.Field != "":
		return req, invalid(wrong.Field, fmt.Sprintf("the field %s must be a string, not a %s",
			wrong.Field, wrong.Value))
	case errors.Is(err, io.EOF):
		return req, invalid("", `the body is empty: send {"key":"…","value":"…"}`)
	case err != nil:
		return req, invalid("", `the body is not {"key":"…","value":"…"}: `+err.Error())
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return req, invalid("", "something follows the JSON object")
	}
	switch {
	case req.Key == nil:
		return req, invalid("key", "the field key is required")
	case !validKey(*req.Key):
		return req, invalid("key", keyRule)
	case wantValue && req.Value == nil:
		return req, invalid("value", "the field value is required")
	case !wantValue && req.Value != nil:
		return req, invalid("value", "a deletion has no field value")
	}
	return req, nil
}

func invalid(field, message string) *problem {
	return &problem{http.StatusBadRequest, "invalid_body", field, message}
}

var keyRule = fmt.Sprintf("key must have 1 to %d bytes", maxKey)

func validKey(key string) bool { return len(key) >= 1 && len(key) <= maxKey }

func (a *api) set(w http.ResponseWriter, r *http.Request) { a.write(w, r, true) }

func (a *api) delete(w http.ResponseWriter, r *http.Request) { a.write(w, r, false) }

func (a *api) write(w http.ResponseWriter, r *http.Request, set bool) {
	b, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		tooLarge.answer().send(w)
	case err != nil:
		invalid("", "the body ended early: "+err.Error()).answer().send(w)
	default:
		a.doWrite(r.Context(), strangers.From(r), b, set).send(w)
	}
}

var tooLarge = problem{
	http.StatusRequestEntityTooLarge, "body_too_large", "", fmt.Sprintf("the body is larger than %d bytes", maxBody),
}

// doWrite carries out a write of a body for a connection, see doGet. Large ones of
// strangers have as few places as their answers: each is sent to every replica.
func (a *api) doWrite(ctx context.Context, from *strangers.Conn, b []byte, set bool) answer {
	if len(b) > strangers.Large {
		done, ok := from.Carry(copies * len(b))
		if !ok {
			return a.failed(ErrBusy)
		}
		defer done()
	}
	in, bad := decodeBody(b, set)
	if bad != nil {
		return bad.answer()
	}
	var done Written
	var err error
	if set {
		done, err = a.store.Set(ctx, *in.Key, []byte(*in.Value))
	} else {
		done, err = a.store.Delete(ctx, *in.Key)
	}
	if err != nil {
		return a.failed(err)
	}
	done.Status = "ok"
	return encode(http.StatusOK, done)
}

func (a *api) get(w http.ResponseWriter, r *http.Request) {
	a.doGet(r.Context(), strangers.From(r), r.URL.Query().Get("key")).send(w)
}

// doGet carries out a read for a connection, which is nil when it is nobody's. A stranger
// has a large value when there is a place for it, see strangers.Conn.Carry.
func (a *api) doGet(ctx context.Context, from *strangers.Conn, key string) answer {
	switch {
	case !validKey(key):
		return problem{http.StatusBadRequest, "invalid_parameter", "key", keyRule + ": GET /kv/get?key=…"}.answer()
	case !utf8.ValidString(key):
		return problem{http.StatusBadRequest, "invalid_parameter", "key", "key is not UTF-8"}.answer()
	}
	var got answer
	value, found, done, err := a.read(ctx, from, key)
	switch {
	case err != nil:
		got = a.failed(err)
	case !found:
		got = problem{http.StatusNotFound, "key_not_found", "key", "the key is not stored"}.answer()
	default:
		got = encode(http.StatusOK, struct {
			Key   string `json:"key"`
			Value string `json:"value"`
		}{key, string(value)})
	}
	got.done = done
	return got
}

// read returns the value of a key, and what is to be called when it is sent, or nil.
func (a *api) read(
	ctx context.Context, from *strangers.Conn, key string,
) (value []byte, found bool, done func(), err error) {
	if from.IsKnown() {
		value, found, err = a.store.Get(ctx, key)
		return value, found, nil, err
	}
	value, found, err = a.store.Get(Brief(ctx), key)
	size := len(value)
	if long, ok := errors.AsType[TooLong](err); ok {
		size = int(long)
	}
	if size <= strangers.Large {
		return value, found, nil, err
	}
	value = nil // who waits keeps nothing
	done, ok := from.Carry(copies * size)
	if !ok {
		return nil, false, nil, ErrBusy
	}
	value, found, err = a.store.Get(ctx, key)
	return value, found, done, err
}

func (a *api) stats(w http.ResponseWriter, _ *http.Request) {
	s, err := a.store.Stats()
	if err != nil {
		a.failed(err).send(w)
		return
	}
	encode(http.StatusOK, s).send(w)
}

// failed answers a request that was valid and could not be carried out.
func (a *api) failed(err error) answer {
	code := ""
	switch {
	case errors.Is(err, ErrUnknown):
		code = CodeUnknown
	case errors.Is(err, ErrUnavailable):
		code = "unavailable"
	case errors.Is(err, ErrBusy):
		code = "busy"
	default:
		a.logger.Error("a request failed", "error", err)
		return problem{http.StatusInternalServerError, "internal", "", err.Error()}.answer()
	}
	again := problem{http.StatusServiceUnavailable, code, "", err.Error()}.answer()
	again.retry = true
	return again
}
