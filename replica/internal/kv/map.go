package kv

import (
	"bytes"
	"maps"
)

// Map is a Writer in memory.
type Map map[string][]byte

// Set implements Writer.
func (w Map) Set(key, value []byte) { w[string(key)] = bytes.Clone(value) }

// Delete implements Writer.
func (w Map) Delete(key []byte) { delete(w, string(key)) }

// DeleteRange implements Writer.
func (w Map) DeleteRange(span Span) {
	start, end := string(span.Start), string(span.End)
	maps.DeleteFunc(w, func(key string, _ []byte) bool { return start <= key && key < end })
}
