package tablehttp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/duration"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// maxBodyBytes limits a request body. JSON can be several times as large as the stored form.
const maxBodyBytes = 8 << 20

// ServeHTTP serves the key that the path names, or the keys with a prefix if the path is empty.
func (t *Table) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-cache")
	if err := t.serve(w, r); err != nil {
		writeError(w, err)
	}
}

func (t *Table) serve(w http.ResponseWriter, r *http.Request) error {
	if err := checkHostMark(r); err != nil {
		return err
	}
	if err := t.raw.Err(); err != nil {
		return fmt.Errorf("the table is declared incorrectly: %s", err.Error()) // The client is not at fault.
	}
	r = t.raw.DB().Router().Tracer().ContinueHTTP(r)
	query, err := parseQuery(r)
	if err != nil {
		return err
	}
	key := keyOfPath(r.URL)
	if key == "" && query.Has("many") {
		return t.serveMany(w, r, query)
	}
	return t.serveKeyOrPrefix(w, r, key, query)
}

// serveKeyOrPrefix serves a request for a key, or for the keys with a prefix if key is empty.
func (t *Table) serveKeyOrPrefix(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	size := bodyBytes(r, maxBodyBytes)
	if key == "" && !query.Has("watch") {
		size = maxListBytes
	}
	release, err := policy.ReserveBytes(r.Context(), size)
	if err != nil {
		return err
	}
	defer release()
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case key == "":
		return t.servePrefix(w, r, query)
	case isRead && query.Has("watch"):
		return t.serveWatch(w, r, key, query)
	case isRead:
		return t.serveGet(w, r, key, query)
	case r.Method == http.MethodPut:
		return t.servePut(w, r, key, query)
	case r.Method == http.MethodDelete:
		return t.serveDelete(w, r, key, query)
	}
	return methodNotAllowed(w, "GET, HEAD, PUT, DELETE")
}

// keyOfPath returns the key that a path names. A leading slash is not part of the key unless it is escaped.
func keyOfPath(u *url.URL) string {
	if strings.HasPrefix(u.EscapedPath(), "/") {
		return u.Path[1:]
	}
	return u.Path
}

func methodNotAllowed(w http.ResponseWriter, allowed string) error {
	w.Header().Set("Allow", allowed)
	return fmt.Errorf("%w: use %s", errMethodNotAllowed, allowed)
}

// parseQuery is like URL.Query, but refuses malformed parameters instead of ignoring them.
func parseQuery(r *http.Request) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("%w: the query is malformed: %w", tableerr.ErrInvalid, err)
	}
	return query, nil
}

// switchParameters are either "true" or absent.
var switchParameters = []string{"all", "entry", "keys_only", "many", "overwrite", "reverse", "watch"}

// checkParameters refuses unknown and repeated query parameters, so that a typo cannot change a request's meaning.
func checkParameters(query url.Values, known ...string) error {
	for name, values := range query {
		if !slices.Contains(known, name) || len(values) > 1 {
			return fmt.Errorf("%w: the parameter %q is unknown or repeated: this request accepts %q",
				tableerr.ErrInvalid, name, known)
		}
		if slices.Contains(switchParameters, name) && values[0] != "true" {
			return fmt.Errorf("%w: the parameter %s is %q: use true, or omit it", tableerr.ErrInvalid, name, values[0])
		}
	}
	return nil
}

func (t *Table) serveGet(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if err := checkParameters(query, "entry"); err != nil {
		return err
	}
	conditions := preconditionsOf(r)
	if err := validateTags("If-Match", conditions.match); err != nil {
		return err
	}
	var record protocol.Record
	err := t.raw.Get(r.Context(), key, rawtable.ReadOptions{}, func(found protocol.Record) error {
		record = found
		record.Name = key
		return nil
	})
	if err != nil {
		return err
	}
	body, recycle := borrowBuffer(len(record.Value))
	defer recycle()
	isShown := false
	if t.appendWhole != nil && !query.Has("entry") {
		body, isShown = t.appendWhole(body, record.Value)
	}
	var value jsonValue
	if !isShown {
		if value, err = t.decode(key, record.Value); err != nil {
			return err
		}
	}
	w.Header().Set("ETag", entityTag(record.Revision))
	// Envoy would remove the ETag if it compressed the response.
	w.Header().Set("Cache-Control", w.Header().Get("Cache-Control")+", no-transform")
	if record.Remaining > 0 {
		w.Header().Set("TTL", formatTTL(record.Remaining))
	}
	if conditions.match != "" && !matchesTag(conditions.match, record.Revision) {
		return fmt.Errorf("%w: the key does not match If-Match", tableerr.ErrConditionFailed)
	}
	if matchesTag(conditions.noneMatch, record.Revision) {
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if query.Has("entry") {
		body, _ = t.appendEntry(r.Context(), body, &record, true) // The entry has the error.
	} else if !isShown {
		body, err = value.appendJSON(body)
	}
	if err != nil {
		return err
	}
	release, err := policy.ReserveBytes(r.Context(), int64(len(body)))
	if err != nil {
		return err
	}
	defer release()
	writeBody(w, http.StatusOK, body)
	return nil
}

func (t *Table) servePut(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if err := checkParameters(query, "ttl"); err != nil {
		return err
	}
	buffer, recycle := borrowBuffer(roomForBody(r, maxBodyBytes))
	defer recycle()
	body, err := readBodyInto(buffer, w, r, maxBodyBytes)
	if err != nil {
		return err
	}
	options := idempotencyOptions(r, body)
	if query.Has("ttl") {
		if err := setTTL(&options, query.Get("ttl")); err != nil {
			return err
		}
	}
	return t.update(w, r, key, options, func(state *combiner.State) error {
		encoded, err := t.encodeJSON(key, state.Exists, state.Value, body)
		if err == nil {
			state.Set(encoded, state.TTL)
		}
		return err
	})
}

func (t *Table) serveDelete(w http.ResponseWriter, r *http.Request, key string, query url.Values) error {
	if err := checkParameters(query); err != nil {
		return err
	}
	options := idempotencyOptions(r, nil)
	if preconditionsOf(r) == (preconditions{}) {
		return finishWrite(w, t.raw.Delete(r.Context(), key, options))
	}
	return t.update(w, r, key, options, func(state *combiner.State) error {
		if state.Exists { // A client cannot have decided by a value that this build cannot read.
			if _, err := t.decode(key, state.Value); err != nil {
				return err
			}
		}
		state.Delete()
		return nil
	})
}

// update applies a change if the request's preconditions hold, and responds.
func (t *Table) update(
	w http.ResponseWriter, r *http.Request, key string, options rawtable.WriteOptions,
	change func(*combiner.State) error,
) error {
	conditions := preconditionsOf(r)
	if err := conditions.validate(); err != nil {
		return err
	}
	_, err := t.raw.Update(r.Context(), key, options, func(state *combiner.State) error {
		if err := conditions.check(state); err != nil {
			return err
		}
		return change(state)
	})
	return finishWrite(w, err)
}

func finishWrite(w http.ResponseWriter, err error) error {
	if err != nil && !errors.Is(err, tableerr.ErrAlreadyApplied) {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// formatTTL rounds up to milliseconds, so that a key with a TTL never appears to have none.
func formatTTL(ttl time.Duration) string {
	if ttl == 0 {
		return ""
	}
	milliseconds := (ttl + time.Millisecond - 1).Milliseconds()
	return strconv.FormatFloat(float64(milliseconds)/1000, 'f', -1, 64) + "s"
}

// setTTL applies a duration from a request.
func setTTL(options *rawtable.WriteOptions, text string) error {
	ttl, err := parseTTL(text)
	if err == nil {
		options.SetTTL(ttl)
	}
	return err
}

func parseTTL(text string) (time.Duration, error) {
	ttl, err := duration.Parse(text)
	if err != nil {
		return 0, fmt.Errorf("%w: the TTL is %q: use a duration such as 90s", tableerr.ErrInvalid, text)
	}
	return ttl, nil
}

// idempotencyOptions returns the options for the Idempotency-Key header. They tell a repetition of the request
// from a different request with the same key.
func idempotencyOptions(r *http.Request, body []byte) (options rawtable.WriteOptions) {
	if keys := r.Header.Values("Idempotency-Key"); len(keys) > 0 {
		options.SetIdempotencyKey(keys[0])
		summary := fmt.Sprintf("%s %q %x", r.Method, preconditionsOf(r), xxhash.Sum64(body))
		options.RequestHash = xxhash.Sum64String(summary)
	}
	return options
}

// bodyBytes returns the most that readBody reads of a request.
func bodyBytes(r *http.Request, limit int64) int64 {
	if r.ContentLength < 0 {
		return limit
	}
	return min(r.ContentLength, limit)
}

// roomForBody returns the capacity of the buffer in which to start reading a body.
func roomForBody(r *http.Request, limit int64) int {
	if isNodeAPI(r.Context()) && r.ContentLength > 0 { // Elsewhere, anyone might announce a body and never send it.
		return int(bodyBytes(r, limit)) + bytes.MinRead
	}
	return bytes.MinRead
}

func readBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	return readBodyInto(make([]byte, 0, roomForBody(r, limit)), w, r, limit)
}

func readBodyInto(empty []byte, w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	body := bytes.NewBuffer(empty)
	_, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, limit))
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, fmt.Errorf("%w: the body has more than %d bytes", tableerr.ErrTooLarge, tooLarge.Limit)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the body is incomplete: %w", tableerr.ErrInvalid, err)
	}
	return body.Bytes(), nil
}

// writeBody sends a JSON document.
func writeBody(w http.ResponseWriter, status int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) //#nosec G705 -- it is JSON, and an error means that the client has left
}

func writeJSON(w http.ResponseWriter, status int, document any) error {
	body, err := json.Marshal(document)
	if err != nil {
		return err
	}
	writeBody(w, status, body)
	return nil
}

// checkHostMark returns an error if r has passed through [access.MarkUnknownHost]. A table's handlers call it, because
// they may run inside an application's server that accepts any name.
func checkHostMark(r *http.Request) error {
	if r.Header.Get(access.UnknownHostHeader) != "" {
		return access.UnknownHost(r)
	}
	return nil
}
