package main

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// valueType says what the JSON form of a table's values stands for. It is "" if it is unknown.
type valueType string

const (
	typeString valueType = "string" // a JSON string
	typeBytes  valueType = "bytes"  // a JSON string in base64
	typeJSON   valueType = "json"   // any other Go type
)

func valueTypeOf(header http.Header) valueType { return valueType(header.Get("Value-Type")) }

// tableEntry is a key with its value, as http/openapi.yaml describes it.
type tableEntry struct {
	Key   string          `json:"key"`
	Value json.RawMessage `json:"value,omitempty"`
	// KeyBase64 and ValueBase64 are the exact bytes of a key or a string that is not UTF-8.
	KeyBase64   []byte `json:"key_base64,omitempty"`
	ValueBase64 []byte `json:"value_base64,omitempty"`
	// Text describes a value that has no JSON form.
	Text     string             `json:"text,omitempty"`
	Revision uint64             `json:"revision,string"`
	TTL      string             `json:"ttl,omitempty"`
	Error    *adminclient.Error `json:"error,omitempty"`
	// Incomplete and TTLSetting are for "table import".
	Incomplete bool   `json:"incomplete,omitempty"`
	TTLSetting string `json:"ttl_setting,omitempty"`
}

// entryOptions make jsonv2 accept the values that encoding/json does. Unlike that, it reads its input only once.
var entryOptions = jsonv2.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

// content returns the exact bytes of a string or []byte value. It returns false for any other value.
func (e *tableEntry) content(kind valueType) (content []byte, ok bool) {
	switch {
	case e.ValueBase64 != nil:
		return e.ValueBase64, true
	case kind == typeBytes:
		var decoded []byte
		err := jsonv2.Unmarshal(e.Value, &decoded, entryOptions)
		return decoded, err == nil
	case kind == typeString && isVerbatimString(e.Value):
		return e.Value[1 : len(e.Value)-1], true
	case kind == typeString:
		var text string
		err := jsonv2.Unmarshal(e.Value, &text, entryOptions)
		return []byte(text), err == nil
	}
	return nil, false
}

// isVerbatimString reports whether valid JSON is a string whose content is the text between its quotes.
func isVerbatimString(value []byte) bool {
	return bytes.HasPrefix(value, []byte(`"`)) && bytes.IndexByte(value, '\\') < 0 && utf8.Valid(value)
}

// appendKey appends the key to a line of output.
func (e *tableEntry) appendKey(b []byte) []byte {
	if e.KeyBase64 != nil {
		return appendQuotedIfNeeded(b, e.KeyBase64)
	}
	return appendQuotedIfNeeded(b, []byte(e.Key))
}

// appendValue appends the value to a line of output.
func (e *tableEntry) appendValue(b []byte, kind valueType) []byte {
	content, ok := e.content(kind)
	switch {
	case ok && kind == typeBytes && !isText(content):
		return hex.AppendEncode(append(b, "0x"...), content)
	case ok:
		return appendQuotedIfNeeded(b, content)
	case e.Text != "":
		return append(b, textcheck.Escape(e.Text)...)
	case e.Error != nil:
		return fmt.Appendf(b, "(unreadable: %s)", textcheck.Escape(e.Error.Message))
	case bytes.IndexByte(e.Value, '\n') >= 0:
		return append(b, textcheck.Escape(string(appendEscapedJSON(nil, e.Value)))...)
	}
	return appendEscapedJSON(b, e.Value)
}

// printValue prints the value for a person, on as many lines as it needs.
func (e *tableEntry) printValue(out io.Writer, kind valueType) error {
	var text string
	content, ok := e.content(kind)
	switch {
	case ok && kind == typeBytes && !isText(content):
		text = hex.Dump(content)
	case ok:
		text = textcheck.EscapeLines(string(content))
	case e.Text != "":
		text = textcheck.Escape(e.Text)
	case e.Error != nil:
		return e.Error
	default:
		return printJSON(out, e.Value)
	}
	_, err := fmt.Fprintln(out, strings.TrimSuffix(text, "\n"))
	return err
}

// writeRaw writes the value in the form that "table put --file" reads.
func (e *tableEntry) writeRaw(out io.Writer, kind valueType) error {
	if e.Error != nil {
		return errors.Join(e.Error, errors.New("omit --raw to see a description of the value"))
	}
	content, ok := e.content(kind)
	if !ok {
		content = e.Value
	}
	_, err := out.Write(content)
	return err
}

// isText reports whether b is UTF-8 with only printable characters and common white space.
func isText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b[printableASCIILength(b):], func(r rune) bool {
		return !strconv.IsPrint(r) && !strings.ContainsRune("\t\r\n", r)
	})
}

// appendQuotedIfNeeded appends text as a Go string literal if it would otherwise be invisible, unsafe or ambiguous.
func appendQuotedIfNeeded(b, text []byte) []byte {
	rest := string(text[printableASCIILength(text):])
	if len(text) == 0 || text[0] == '"' || len(bytes.TrimSpace(text)) < len(text) || rest != textcheck.Escape(rest) {
		return strconv.AppendQuote(b, string(text))
	}
	return append(b, text...)
}
