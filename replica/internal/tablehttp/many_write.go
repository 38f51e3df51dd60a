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
	if !query.Has("many") {
		if err := t.checkMeantForMany(body); err != nil {
			return err
		}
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

// checkMeantForMany returns an error if the body of a PUT without many=true may be one value whose key was forgotten.
// Its fields would otherwise overwrite the keys with their names. Such a body is either a valid value, or has a mistake
// that also makes one of its members invalid.
func (t *Table) checkMeantForMany(body manyBody) error {
	if len(body.keys) == 0 || t.encodePlain != nil { // No object is a string.
		return nil
	}
	_, err := t.encodeJSON("", false, nil, bytes.TrimPrefix(body.text, byteOrderMark))
	if err == nil || errors.Is(err, codec.ErrTooLarge) {
		return fmt.Errorf("%w: the request has no key, and its body is a valid value of this table: "+
			"add key=NAME to store it as one value, or many=true to write each member as a key", tableerr.ErrInvalid)
	}
	for i, key := range body.keys {
		if _, err := t.encodeJSON(key, false, nil, body.values[i]); errors.Is(err, codec.ErrInvalidJSON) {
			return fmt.Errorf("%w; no key is written: correct that member, add key=NAME if the body is one value, "+
				"or add many=true to write the valid members", err)
		}
	}
	return nil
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
