package tablestate

import (
	"bytes"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// An import writes a thousand new keys together, each on the condition that it is absent. Reading them one by one would
// cost almost as much as writing them. But the keys of an import often come in order, and fall into one gap between the
// stored keys. One seek then shows that all of them are absent.

const (
	// minAddedKeys is the number of keys from which a write is worth an iterator.
	minAddedKeys = 16
	// A seek cannot use the Bloom filters, so it costs more than a read. After trialSeeks, the seeks therefore continue
	// only while they settle minKeysPerSeek keys on average.
	trialSeeks     = 4
	minKeysPerSeek = 4
)

// addsManyKeys reports whether a write has many keys, and expects all of them to be absent.
func addsManyKeys(mutations []protocol.Mutation) bool {
	mayExist := func(m protocol.Mutation) bool { return m.Condition != protocol.IfAbsent }
	return len(mutations) >= minAddedKeys && !slices.ContainsFunc(mutations, mayExist)
}

// dropAbsent sets those keys to nil that a few seeks show to be absent. After an error it changes nothing, so that the
// reads of single keys decide. Unlike a seek, they do not fail at damage between the keys.
func dropAbsent(store kv.Reader, keys [][]byte) {
	order := make([]int, 0, len(keys))
	for i, key := range keys {
		if key != nil {
			order = append(order, i)
		}
	}
	slices.SortFunc(order, func(a, b int) int { return bytes.Compare(keys[a], keys[b]) })
	span := kv.Span{Start: keys[order[0]], End: kv.Successor(keys[order[len(order)-1]])}
	absent := make([]int, 0, len(order))
	err := kv.WithIterator(store, span, func(iterator kv.Iterator) error {
		for seeks := 0; len(order) > 0 && (seeks < trialSeeks || seeks*minKeysPerSeek <= len(absent)); seeks++ {
			gap, isStored := len(order), false
			if iterator.SeekGE(keys[order[0]]) {
				gap, isStored = slices.BinarySearchFunc(order, iterator.Key(), func(i int, stored []byte) int {
					return bytes.Compare(keys[i], stored)
				})
			}
			absent, order = append(absent, order[:gap]...), order[gap:]
			if isStored {
				order = order[1:]
			}
		}
		return nil
	})
	if err != nil {
		return
	}
	for _, i := range absent {
		keys[i] = nil
	}
}
