package engine

import (
	"bytes"
	"errors"
	"math"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// maxSampledValues is the number of values of each table that a Sample visits.
const maxSampledValues = 64

// Sample finds the tables that have keys on a node, and visits some values of each. It serves the adoption of a
// DataDir from before the catalog. It is not safe for concurrent use.
type Sample struct {
	// logged has the data of the entries that storage has not applied.
	logged [][]byte
	counts map[string]int
}

// NewSample returns a Sample that includes the entries that the engine has recovered from its log.
func (e *Engine) NewSample() *Sample {
	s := &Sample{counts: make(map[string]int)}
	for _, p := range e.partitions {
		if p == nil || p.applied.Index >= p.lastIndex() {
			continue
		}
		for _, entry := range p.log().Entries(p.applied.Index, p.lastIndex(), math.MaxInt) {
			s.logged = append(s.logged, entry.Data)
		}
	}
	return s
}

// Run calls visit with 1 to 64 values of every table. A value is valid only during the call. Run seeks once per
// table and bucket. It may be called concurrently with the engine's methods. After an error, tables may be missing.
func (s *Sample) Run(store kv.Reader, visit func(table string, value []byte)) error {
	for _, data := range s.logged {
		r := readEntry(data)
		for c, ok := r.nextChange(); ok; c, ok = r.nextChange() {
			table, _, isRecord := bytes.Cut(qualifiedNameOf(c.key), []byte{0})
			if isRecord && c.kind == changePut && s.take(table) {
				visit(string(table), c.record().value)
			}
		}
	}
	start := appendKeyPrefix(nil, 0, kindData)
	iterator, err := store.NewIterator(kv.Span{Start: start, End: layoutKey})
	if err != nil {
		return err
	}
	for valid := iterator.SeekGE(start); valid; {
		key := iterator.Key()
		table, _, isRecord := bytes.Cut(qualifiedNameOf(key), []byte{0})
		switch {
		case !isRecord:
			valid = iterator.SeekGE(nextKind(key))
		case !s.take(table):
			valid = iterator.SeekGE(append(bytes.Clone(key[:keyPrefixBytes+len(table)]), 1))
		default:
			stored, err := decodeRecord(iterator.Value())
			if err != nil {
				return errors.Join(err, iterator.Close())
			}
			visit(string(table), stored.value)
			valid = iterator.Next()
		}
	}
	return iterator.Close()
}

// take counts a value of a table, and reports whether it belongs to the sample.
func (s *Sample) take(table []byte) bool {
	s.counts[string(table)]++
	return s.counts[string(table)] <= maxSampledValues
}
