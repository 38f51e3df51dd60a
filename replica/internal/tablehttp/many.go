package tablehttp

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// This file has what the calls that read and write many keys share. Neither is atomic. The response has a result for
// each key, in the order of the request. If any key has failed, it also has the status and the fields of an error.

const (
	// maxManyKeys limits the keys of one call.
	maxManyKeys = 10_000
	// maxKeyMessageBytes limits the message of one key's error.
	maxKeyMessageBytes = 400
	// bytesPerKey is what a call reserves for each key besides its name and its value. It covers an error.
	bytesPerKey = 512
)

var (
	errEmptyKey    = fmt.Errorf("%w: a key is empty: give its name", tableerr.ErrInvalid)
	errTooManyKeys = fmt.Errorf("%w: it has more than %d keys: divide it", tableerr.ErrTooLarge, maxManyKeys)
)

var byteOrderMark = []byte("\ufeff")

// serveMany serves a call for many keys.
func (t *Table) serveMany(w http.ResponseWriter, r *http.Request, query url.Values) error {
	if preconditionsOf(r) != (preconditions{}) {
		return fmt.Errorf("%w: a call for many keys has If-Match or If-None-Match: name one key, or use a transaction",
			tableerr.ErrInvalid)
	}
	r = r.WithContext(policy.MarkForClient(r.Context()))
	held := policy.NewReservation(r.Context())
	defer held.Release()
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPost:
		return t.serveReadMany(w, r, query, held)
	case http.MethodPut:
		return t.serveWriteMany(w, r, query, held)
	}
	return methodNotAllowed(w, "GET, HEAD, POST, PUT")
}

// manyBody is the body of a call for many keys. The values share the memory of the text.
type manyBody struct {
	text   []byte
	keys   []string
	values [][]byte
}

// readKeys reads a body that is a JSON array of keys, or a JSON object from keys to values, as opening says.
// held grows by the body, and by as much again for what the call makes of it.
func readKeys(
	w http.ResponseWriter, r *http.Request, opening jsontext.Kind, held *policy.Reservation,
) (manyBody, error) {
	announced := int(bodyBytes(r, maxBodyBytes))
	if err := held.Grow(announced); err != nil {
		return manyBody{}, err
	}
	body, err := readBody(w, r, maxBodyBytes)
	if err != nil {
		return manyBody{}, err
	}
	held.Shrink(announced)
	if err := held.Grow(2 * len(body)); err != nil {
		return manyBody{}, err
	}
	keys, values, err := parseKeys(body, opening)
	if err == nil || errors.Is(err, errEmptyKey) || errors.Is(err, errTooManyKeys) {
		return manyBody{text: body, keys: keys, values: values}, err
	}
	return manyBody{}, fmt.Errorf(`%w: the body of a %s for many keys is invalid: %.300s: `+
		`read keys with a POST of ["a","b"], and write them with a PUT of {"a":1,"b":2}`,
		tableerr.ErrInvalid, r.Method, err.Error())
}

// parseKeys skips a byte order mark. It leaves repeated names to its callers and to the codec.
func parseKeys(body []byte, opening jsontext.Kind) (keys []string, values [][]byte, _ error) {
	if !utf8.Valid(body) {
		return nil, nil, errors.New("it is not UTF-8, so convert it")
	}
	body = bytes.TrimPrefix(body, byteOrderMark)
	decoder := jsontext.NewDecoder(bytes.NewBuffer(body), jsontext.AllowDuplicateNames(true))
	if token, err := decoder.ReadToken(); err != nil || token.Kind() != opening {
		return nil, nil, fmt.Errorf("it does not start with %s", opening)
	}
	for {
		token, err := decoder.ReadToken()
		switch {
		case err != nil:
			return nil, nil, err
		case token.Kind() == ']' || token.Kind() == '}':
			if len(bytes.Trim(body[decoder.InputOffset():], " \t\r\n")) > 0 {
				return nil, nil, errors.New("it has more than one value")
			}
			return keys, values, nil
		case token.Kind() != '"':
			return nil, nil, errors.New("a key is not a string")
		case len(keys) == maxManyKeys:
			return nil, nil, errTooManyKeys
		}
		key := token.String()
		if key == "" {
			return nil, nil, errEmptyKey
		}
		keys = append(keys, key)
		if opening == '{' {
			value, err := decoder.ReadValue()
			if err != nil {
				return nil, nil, err
			}
			end := int(decoder.InputOffset())
			values = append(values, body[end-len(value):end]) // The next call of the decoder invalidates value itself.
		}
	}
}

// resultsStart is the start of each response. The results follow.
const resultsStart = `{"results":[`

// appendKey appends the start of a key's result.
func appendKey(b []byte, key string) []byte {
	// Unlike json.Marshal, this never makes a key longer than it was in the request's body.
	b, err := jsontext.AppendQuote(append(b, `{"key":`...), key)
	if err != nil { // The key is not UTF-8.
		b = appendBase64(append(b, `,"key_base64":`...), []byte(key))
	}
	return b
}

// appendKeyError appends the member "error" to a key's result.
func appendKeyError(b []byte, err error) []byte {
	_, described := describeError(err)
	described.Message = described.Message[:min(len(described.Message), maxKeyMessageBytes)]
	return described.appendTo(append(b, `,"error":`...))
}

// summarize returns the error of a call with failed keys, or nil. It wraps the error of one of them: the first whose
// outcome is unknown, or else the first.
func summarize(keys []string, failures tableerr.KeyErrors) error {
	if len(failures) == 0 {
		return nil
	}
	var example string
	for _, key := range keys {
		if err := failures[key]; errors.Is(err, tableerr.ErrUnknown) {
			example = key
			break
		} else if err != nil {
			example = cmp.Or(example, key)
		}
	}
	return fmt.Errorf("%d of %d keys failed, such as %.100q: %w", len(failures), len(keys), example, failures[example])
}

// writeResults sends a response that has resultsStart and the results. failure is nil if no key has failed.
func writeResults(w http.ResponseWriter, r *http.Request, b []byte, failure error) {
	b = append(b, ']')
	if failure == nil {
		writeBody(w, http.StatusOK, append(b, '}'))
		return
	}
	status, described := describeError(failure)
	if isNodeAPI(r.Context()) {
		b = append(described.appendTo(append(b, `,"error":`...)), '}')
	} else {
		b = append(append(b, ','), described.appendTo(nil)[1:]...) // Its members join the object.
	}
	setRetryAfter(w, status)
	writeBody(w, status, b)
}
