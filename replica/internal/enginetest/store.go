// Package enginetest builds the inputs for the tests of the engine and its components: a store in memory, and the
// topology and the log of one partition.
package enginetest

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// Store is a kv.Reader and a kv.Writer in memory. It is not safe for concurrent use.
type Store map[string][]byte

// Set implements kv.Writer.
func (s Store) Set(key, value []byte) { s[string(key)] = bytes.Clone(value) }

// Delete implements kv.Writer.
func (s Store) Delete(key []byte) { delete(s, string(key)) }

// DeleteRange implements kv.Writer.
func (s Store) DeleteRange(span kv.Span) { kv.Map(s).DeleteRange(span) }

// Get implements kv.Reader.
func (s Store) Get(key []byte) ([]byte, bool, error) {
	value, found := s[string(key)]
	return bytes.Clone(value), found, nil
}

// NewIterator implements kv.Reader. It copies the store.
func (s Store) NewIterator(span kv.Span) (kv.Iterator, error) { return kv.Map(s).NewIterator(span) }
