package main

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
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

// content returns the exact bytes of a string or []byte value. It returns false for any other value.
func (e *tableEntry) content(kind valueType) (content []byte, ok bool) {
	switch {
	case e.ValueBase64 != nil:
		return e.ValueBase64, true
	case kind == typeBytes:
		err := json.Unmarshal(e.Value, &content)
		return content, err == nil
	case kind == typeString:
		var text string
		err := json.Unmarshal(e.Value, &text)
		return []byte(text), err == nil
	}
	return nil, false
}

// formatKey returns the key for a line of output.
func (e *tableEntry) formatKey() string {
	if e.KeyBase64 != nil {
		return quoteIfNeeded(string(e.KeyBase64))
	}
	return quoteIfNeeded(e.Key)
}

// formatValue returns the value for a line of output.
func (e *tableEntry) formatValue(kind valueType) string {
	content, ok := e.content(kind)
	switch {
	case ok && kind == typeBytes && !isText(content):
		return "0x" + hex.EncodeToString(content)
	case ok:
		return quoteIfNeeded(string(content))
	case e.Text != "":
		return e.Text
	case e.Error != nil:
		return fmt.Sprintf("(unreadable: %s)", e.Error.Message)
	}
	return string(escapeJSON(e.Value))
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
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool {
		return !strconv.IsPrint(r) && !strings.ContainsRune("\t\r\n", r)
	})
}

// quoteIfNeeded returns s as a Go string literal if it would otherwise be invisible, unsafe or ambiguous.
func quoteIfNeeded(s string) string {
	if s == "" || s[0] == '"' || s != strings.TrimSpace(s) || s != textcheck.Escape(s) {
		return strconv.Quote(s)
	}
	return s
}
