package format

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// The output of S2 may depend on its version and on the platform, so the file freezes only what a reader must accept.
func TestUnpack_ReadsStoredAndNewEntries(t *testing.T) {
	key := append(AppendKeyPrefix(nil, 0, KindData), QualifiedName("t", "a")...)
	mutations := []protocol.Mutation{{Value: bytes.Repeat([]byte("ab"), 4<<10)}, {Delete: true}, {Value: []byte("c")}}
	var b Builder
	b.Reset(Clocks{}, 10, nil)
	b.AddSuperseded(key, mutations)
	b.Remove(ChangeDelete, key, Record{})
	stored, err := os.ReadFile("testdata/v1-packed-entry.bin")
	if err != nil {
		t.Fatal(err)
	}
	matches := func(c Change, m protocol.Mutation) bool {
		return bytes.Equal(c.Key, key) && (c.Kind == ChangeDelete) == m.Delete && bytes.Equal(c.Record().Value, m.Value)
	}
	entries := map[string][]byte{"stored": stored, "new": b.Finish(), "extracted": ExtractTable(stored, []byte("t"))}
	for name, entry := range entries {
		r := ReadEntry(entry)
		packed, _ := r.NextChange()
		if changes, _, err := packed.Unpack(); err != nil || !slices.EqualFunc(changes, mutations, matches) {
			t.Errorf("the %s entry has %d changes that differ, and the error %v", name, len(changes), err)
		}
		packed.value = packed.value[:len(packed.value)-1]
		if _, _, err := packed.Unpack(); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("a truncated change of the %s entry has the error %v", name, err)
		}
	}
}
