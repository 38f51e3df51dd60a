package tablehttp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// errAmbiguousBody keeps a PUT whose key was forgotten from overwriting the keys that the fields of its value name.
var errAmbiguousBody = fmt.Errorf("%w: the request has no key, and its body is a valid value of this table: "+
	"add key=NAME to store it as one value, or many=true to write each member as a key", tableerr.ErrInvalid)

// serveWriteMany has the effect of a PUT for each member of the object in the body.
func (t *Table) serveWriteMany(
	w http.ResponseWriter, r *http.Request, query url.Values, held *policy.Reservation,
) error {
	if err := checkParameters(query, "many", "ttl"); err != nil {
		return err
	}
	if len(r.Header.Values("Idempotency-Key")) > 0 {
		return fmt.Errorf("%w: a write of many keys has an Idempotency-Key: name one key, or use a transaction",
			tableerr.ErrInvalid)
	}
	var options rawtable.WriteOptions
	if query.Has("ttl") {
		if err := setTTL(&options, query.Get("ttl")); err != nil {
			return err
		}
	}
	if options.Err != nil {
		return options.Err
	}
	body, err := readKeys(w, r, '{', held)
	if err != nil {
		return err
	}
	keys := body.keys
	if len(keys) > 0 && !query.Has("many") && t.isValue(body.text) {
		return errAmbiguousBody
	}
	if err := held.Grow(len(keys) * bytesPerKey); err != nil {
		return err
	}
	byKey := make(map[string][]byte, len(keys))
	for i, key := range keys {
		if byKey[key] = body.values[i]; len(byKey) == i {
			return fmt.Errorf("%w: the body repeats the key %.100q: write each key once", tableerr.ErrInvalid, key)
		}
	}
	failures := t.writeMany(r.Context(), keys, byKey, options, held)
	failure := summarize(keys, failures)
	if failure != nil && len(failures) < len(keys) && !errors.Is(failure, tableerr.ErrUnknown) {
		// The status of the key's own error would say that the request had no effect.
		failure = fmt.Errorf("%w: %s", errPartlyWritten, failure.Error())
	}
	const usualResultBytes = 64
	buffer, recycle := borrowBuffer(len(keys) * usualResultBytes)
	defer recycle()
	writeResults(w, r, appendOutcomes(append(buffer, resultsStart...), keys, failures), failure)
	return nil
}

// isValue reports whether a PUT of one key would accept a JSON object, apart from its size.
func (t *Table) isValue(object []byte) bool {
	if t.encodePlain != nil {
		return false // No object is a string, and this saves parsing it again.
	}
	_, err := t.encodeJSON("", false, nil, bytes.TrimPrefix(object, byteOrderMark))
	return err == nil || errors.Is(err, codec.ErrTooLarge)
}

// writeMany stores the documents of distinct keys. It returns the errors of the keys that have failed.
func (t *Table) writeMany(
	ctx context.Context, keys []string, documents map[string][]byte, options rawtable.WriteOptions,
	held *policy.Reservation,
) tableerr.KeyErrors {
	failures := make(tableerr.KeyErrors)
	valid := make([]string, 0, len(keys))
	for _, key := range keys {
		if err := tableerr.CheckKey(key); err != nil {
			failures[key] = err
		} else {
			valid = append(valid, key)
		}
	}
	err := t.raw.UpdateMany(ctx, valid, options, func(key string, exists bool, stored []byte) ([]byte, error) {
		document := documents[key]
		encoded, err := t.encodeJSON(key, exists, stored, document)
		if err != nil {
			return nil, err
		}
		// The value may have fields that the document omits.
		return encoded, held.Grow(max(len(encoded)-len(document), 0))
	})
	unwritten, _ := errors.AsType[tableerr.KeyErrors](err)
	maps.Copy(failures, unwritten)
	return failures
}

// appendOutcomes appends the result of each key.
func appendOutcomes(b []byte, keys []string, failures tableerr.KeyErrors) []byte {
	for i, key := range keys {
		if i > 0 {
			b = append(b, ',')
		}
		b = appendKey(b, key)
		switch err := failures[key]; {
		case err == nil:
			b = append(b, `,"outcome":"written"`...)
		case errors.Is(err, tableerr.ErrUnknown):
			b = appendKeyError(append(b, `,"outcome":"unknown"`...), err)
		default:
			b = appendKeyError(append(b, `,"outcome":"refused"`...), err)
		}
		b = append(b, '}')
	}
	return b
}
