package tablehttp

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// importLine is an entry of a listing that an import has read.
type importLine struct {
	key string
	// value is the JSON form of the value, and exact is the content of value_base64. At least one is not nil.
	value, exact []byte
	// ttl and ttlSetting are nil if the line has none.
	ttl, ttlSetting []byte
	// isListed means that the line has a revision, so it comes from a listing. The imported key gets a new one.
	isListed bool
}

const exampleLine = `{"key":"a","value":"b","ttl":"90s"}`

// trimLine removes white space, and the byte order marks that remain where files were joined.
func trimLine(text []byte) []byte {
	return bytes.TrimSpace(bytes.TrimLeft(text, "\ufeff"))
}

// lineParser parses one line after another. Its results share the memory of their lines. The zero value is ready.
type lineParser struct {
	input   bytes.Buffer
	decoder jsontext.Decoder
}

// lineFields has the JSON of each field of a line, or nil.
type lineFields struct {
	key, keyBase64, value, valueBase64, ttl, ttlSetting, incomplete, revision jsontext.Value
}

// parse parses a trimmed line that is not empty.
func (p *lineParser) parse(text []byte) (line importLine, _ error) {
	if len(text) > tableapi.MaxImportLineBytes {
		return line, fmt.Errorf("%w: the line has more than %d bytes",
			tableerr.ErrTooLarge, tableapi.MaxImportLineBytes)
	}
	fields, err := p.readFields(text)
	if err != nil {
		return line, explainSyntax(text, err)
	}
	shownKey, keyErr := stringField("key", fields.key)
	key, exactKeyErr := exactField("key", fields.keyBase64, fields.key)
	exact, exactErr := exactField("value", fields.valueBase64, fields.value)
	ttl, ttlErr := stringField("ttl", fields.ttl)
	ttlSetting, settingErr := stringField("ttl_setting", fields.ttlSetting)
	if err := cmp.Or(keyErr, exactKeyErr, exactErr, ttlErr, settingErr); err != nil {
		return line, err
	}
	if key == nil {
		key = shownKey
	}
	switch {
	case fields.incomplete != nil && fields.incomplete.Kind() != 'f':
		return line, invalidLine(`its value lacks stored data that JSON does not show, such as a field with json:"-", ` +
			`a field of another build, or the Go type in an interface: ` +
			`move it with "clusterkit table copy" or with a backup, or accept the loss with "jq -c 'del(.incomplete)'"`)
	case ttlSetting != nil && ttl == nil:
		return line, invalidLine(`it has "ttl_setting" without "ttl": give the time that the key has left, or neither`)
	case key == nil:
		return line, invalidLine(`it has no "key": write each line like ` + exampleLine)
	case fields.value == nil && exact == nil:
		return line, invalidLine(`it has no "value": add one, or scan without --keys-only`)
	}
	return importLine{
		key: string(key), value: fields.value, exact: exact, ttl: ttl, ttlSetting: ttlSetting,
		isListed: fields.revision != nil,
	}, nil
}

// readFields checks the syntax of a line, which includes that it is UTF-8 and repeats no name.
func (p *lineParser) readFields(text []byte) (fields lineFields, _ error) {
	p.input = *bytes.NewBuffer(text)
	p.decoder.Reset(&p.input)
	if token, err := p.decoder.ReadToken(); err != nil || token.Kind() != '{' {
		return fields, cmp.Or(err, errNotOneObject)
	}
	for {
		name, err := p.decoder.ReadToken()
		if err != nil {
			return fields, err
		}
		if name.Kind() == '}' {
			break
		}
		field, err := fields.named(name.String())
		if err != nil {
			return fields, err
		}
		value, err := p.decoder.ReadValue()
		if err != nil {
			return fields, err
		}
		if value.Kind() != 'n' || field == &fields.value { // jq gives null for a field that its input lacks.
			end := int(p.decoder.InputOffset())
			*field = text[end-len(value) : end] // The next call of the decoder invalidates value itself.
		}
	}
	if int(p.decoder.InputOffset()) < len(text) {
		return fields, errNotOneObject
	}
	return fields, nil
}

var errNotOneObject = errors.New("the line has more than one value")

func (f *lineFields) named(name string) (*jsontext.Value, error) {
	switch name {
	case "key":
		return &f.key, nil
	case "key_base64":
		return &f.keyBase64, nil
	case "value":
		return &f.value, nil
	case "value_base64":
		return &f.valueBase64, nil
	case "ttl":
		return &f.ttl, nil
	case "ttl_setting":
		return &f.ttlSetting, nil
	case "incomplete":
		return &f.incomplete, nil
	case "revision":
		return &f.revision, nil
	case "text", "error":
		return nil, invalidLine(fmt.Sprintf(`it has the field %q, as when a scan cannot show a value as JSON: `+
			`give the key a "value", or move it with "clusterkit table copy" or with a backup`, strings.Clone(name)))
	}
	return nil, invalidLine(fmt.Sprintf("the field %.60q is unknown: use key, value, ttl, key_base64 and value_base64",
		strings.Clone(name)))
}

// stringField returns the content of a field that must be a string. It returns nil only if the field is absent.
func stringField(name string, field jsontext.Value) ([]byte, error) {
	switch {
	case field == nil:
		return nil, nil
	case field.Kind() != '"':
		return nil, invalidLine(fmt.Sprintf("%q is not a string: write each line like %s", name, exampleLine))
	case bytes.IndexByte(field, '\\') < 0:
		return field[1 : len(field)-1], nil
	}
	return jsontext.AppendUnquote(nil, field)
}

// exactField returns the bytes of the field name_base64. It returns nil only if that is absent. A listing also has the
// field name, which is shown. If a user has changed only that, the import must not ignore the change.
func exactField(name string, field, shown jsontext.Value) ([]byte, error) {
	if field == nil {
		return nil, nil
	}
	encoded, err := stringField(name+"_base64", field)
	if err != nil {
		return nil, err
	}
	exact, err := base64.StdEncoding.AppendDecode([]byte{}, encoded)
	if err != nil {
		return nil, invalidLine(fmt.Sprintf(`"%s_base64" is not standard base64 with padding: %v`, name, err))
	}
	if text, _ := stringField(name, shown); shown != nil && string(text) != string(bytes.Runes(exact)) {
		return nil, invalidLine(fmt.Sprintf(`"%s" and "%[1]s_base64" differ: remove one of them`, name))
	}
	return exact, nil
}

// invalidLine is an ErrInvalid without the prefix of that error, because a client puts the line's number there.
type invalidLine string

func (e invalidLine) Error() string { return string(e) }

func (invalidLine) Unwrap() error { return tableerr.ErrInvalid }

// explainSyntax names the likely cause of an error of readFields, and the fix.
func explainSyntax(text []byte, err error) error {
	if _, isExplained := errors.AsType[invalidLine](err); isExplained {
		return err
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err = fmt.Errorf("the JSON is invalid at byte %d: %w", syntax.ByteOffset+1, syntax.Err)
	}
	cause := err.Error()
	switch {
	case bytes.HasPrefix(text, []byte("\x1f\x8b")):
		return invalidLine(`the input is compressed: pipe it through "gunzip"`)
	case bytes.IndexByte(text, 0) >= 0:
		return invalidLine("the input is binary, or UTF-16 without a byte order mark: save it as UTF-8")
	case !utf8.Valid(text):
		return invalidLine("it is not UTF-8: convert the input, or give exact bytes in key_base64 and value_base64")
	case text[0] == '[':
		cause = `the input is a JSON array: convert it with "jq -c '.[]'"`
	case text[0] != '{':
		cause = "it is not a JSON object: scan with -o json"
	case errors.Is(err, io.ErrUnexpectedEOF):
		cause = `the object does not end in this line, so the input is cut off or pretty-printed: ` +
			`convert it with "jq -c ."`
	}
	return invalidLine(cause + ". JSON Lines has one object in each line, such as " + exampleLine)
}

// expiry returns a mutation with only the fields that say when the key expires, in a table with the given default.
//
// The TTL of a hand-made line works as in a PUT. The entry of a listing instead describes a key that exists: without a
// TTL it never expires, and otherwise the TTL is the time that it has left. Suppose that a session in a table with a
// default of one hour has two seconds left. Its next Update must renew it for an hour, and not for two seconds. For a
// key with a TTL of its own, the listing has that in ttl_setting.
func (l *importLine) expiry(defaultTTL time.Duration) (m protocol.Mutation, err error) {
	if l.ttl == nil && !l.isListed {
		return m, nil
	}
	var ttl time.Duration
	if l.ttl != nil {
		if ttl, err = parseTTL(string(l.ttl)); err != nil {
			return m, err
		}
	}
	if l.ttlSetting != nil && ttl > 0 {
		setting, err := parseTTL(string(l.ttlSetting))
		if err == nil {
			m.TTL, err = rawtable.TTLSetting(max(setting, ttl))
		}
		m.Remaining = ttl
		return m, err
	}
	if l.isListed && ttl >= 0 && ttl <= defaultTTL && (ttl > 0 || defaultTTL == 0) {
		return protocol.Mutation{TTL: cmp.Or(defaultTTL, protocol.NoTTL), InheritsTTL: true, Remaining: ttl}, nil
	}
	m.TTL, err = rawtable.TTLSetting(ttl)
	return m, err
}

// content returns the bytes of the value for a table of strings or byte slices. It returns false unless the value has
// the form that a listing gives it. That saves the general conversion, which reads the JSON several times.
func (l *importLine) content(valueType string) (_ []byte, ok bool) {
	if l.exact != nil {
		return l.exact, true
	}
	content, err := stringField("value", l.value)
	if err == nil && valueType == "bytes" {
		content, err = strictBase64.AppendDecode([]byte{}, l.value[1:len(l.value)-1])
	}
	return content, err == nil
}

var strictBase64 = base64.StdEncoding.Strict()
