package engine

import (
	"bytes"
	"errors"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// CountKeys returns the number of records that a table has in a result of Engine.Span.
// It includes expired records that the primary has not removed yet.
// It calls interrupted before each bucket, and returns the first error from it.
func CountKeys(store kv.Reader, span kv.Span, table string, interrupted func() error) (int, error) {
	iterator, err := store.NewIterator(span)
	if err != nil {
		return 0, err
	}
	count := 0
	for ordinal := ordinalOf(span.Start); ordinal <= ordinalOf(span.End); ordinal++ {
		if err := interrupted(); err != nil {
			return 0, errors.Join(err, iterator.Close())
		}
		prefix := dataKey(ordinal, table, "")
		for ok := iterator.SeekGE(prefix); ok && bytes.HasPrefix(iterator.Key(), prefix); ok = iterator.Next() {
			count++
		}
	}
	return count, iterator.Close()
}
