package tablehttp

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// appendEntry appends the JSON object of a record with a name, for the request of ctx. It is the only encoder of the
// schema Entry in http/openapi.yaml. The object has no line break. If the value cannot be shown, the object has the
// member "error" instead, which describes unshown.
func (t *Table) appendEntry(
	ctx context.Context, b []byte, record *protocol.Record, withValue bool,
) (_ []byte, unshown error) {
	forNodeAPI := isNodeAPI(ctx)
	b = codec.AppendString(append(b, `{"key":`...), record.Name)
	var shown shownValue
	if withValue {
		b, shown = t.appendValue(b, record.Name, record.Value, forNodeAPI)
	}
	if !utf8.ValidString(record.Name) {
		b = appendBase64(append(b, `,"key_base64":`...), []byte(record.Name))
	}
	if shown.exact != nil {
		b = appendBase64(append(b, `,"value_base64":`...), shown.exact)
	}
	if shown.text != "" {
		b = codec.AppendString(append(b, `,"text":`...), shown.text)
	}
	b = append(strconv.AppendUint(append(b, `,"revision":"`...), record.Revision, 10), '"')
	if record.Exists && record.Remaining != 0 {
		b = codec.AppendString(append(b, `,"ttl":`...), formatTTL(record.Remaining))
	}
	if shown.err != nil {
		_, described := describeError(shown.err)
		b = described.appendTo(append(b, `,"error":`...))
	}
	if shown.incomplete {
		b = append(b, `,"incomplete":true`...)
	}
	if setting := record.TTLSetting(); setting > 0 && forNodeAPI {
		b = codec.AppendString(append(b, `,"ttl_setting":`...), formatTTL(setting))
	}
	return append(b, '}'), shown.err
}

// shownValue is what an entry says about a value besides its JSON form.
type shownValue struct {
	// exact has the bytes of a string that is not UTF-8.
	exact []byte
	// err is the reason why there is no JSON form.
	err error

	// Only the node's own API gets the rest. text describes a value that has no JSON form.
	text string
	// incomplete tells an import that the JSON form lacks some stored data.
	incomplete bool
}

// appendValue appends a comma and the member "value", unless the value has no JSON form.
func (t *Table) appendValue(b []byte, key string, stored []byte, forNodeAPI bool) (_ []byte, shown shownValue) {
	const name = `,"value":`
	if t.appendWhole != nil {
		if extended, ok := t.appendWhole(append(b, name...), stored); ok {
			return extended, shown
		}
	}
	value, err := t.decode(key, stored)
	if err != nil {
		return b, shownValue{err: err}
	}
	if text := value.asString(); !utf8.ValidString(text) {
		shown.exact = []byte(text)
	}
	extended, err := value.appendJSON(append(b, name...))
	if err != nil {
		shown.err = err
		if forNodeAPI && errors.Is(err, codec.ErrNoJSON) {
			shown.text = value.toText()
		}
		return b, shown
	}
	shown.incomplete = forNodeAPI && t.encodePlain == nil && !value.isShownWhole()
	return extended, shown
}

// appendTo appends the JSON form of e.
func (e errorJSON) appendTo(b []byte) []byte {
	b = codec.AppendString(append(b, `{"code":`...), e.Code)
	return append(codec.AppendString(append(b, `,"message":`...), e.Message), '}')
}

func appendBase64(b, content []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(b, '"'), content), '"')
}

// appendCompact appends valid JSON as json.Marshal would write it.
func appendCompact(b, document []byte) ([]byte, error) {
	compact, err := json.Marshal(json.RawMessage(document))
	return append(b, compact...), err
}
