package protocol

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// MaxFilterLengths is the maximum number of distinct prefix lengths in a PrefixFilter. Each length adds to the
// cost of a match and to the rate of false positives.
const MaxFilterLengths = 16

const (
	filterWordBytes = 8
	// With five bits for each prefix and four prefixes in a word, about 0.5 % of other prefixes match.
	bitsPerPrefix   = 5
	prefixesPerWord = 4

	// The parameters of the 64-bit FNV-1a hash.
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// PrefixFilter matches all names that start with one of a set of prefixes, and a few other names. It takes two
// bytes for each prefix, and the receiver uses it without building an index. The zero PrefixFilter matches all names.
//
// It is a blocked Bloom filter; see Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters".
type PrefixFilter struct {
	// Lengths has the distinct lengths of the prefixes, in ascending order.
	Lengths []int
	// Words holds little-endian 64-bit words. The hash of a prefix selects one word, and some bits in it.
	Words []byte
}

// NewPrefixFilter returns the filter for about count prefixes, which have at most MaxFilterLengths lengths.
func NewPrefixFilter(prefixes iter.Seq[string], count int) PrefixFilter {
	f := PrefixFilter{Words: make([]byte, filterWordBytes*(count/prefixesPerWord+1))}
	for prefix := range prefixes {
		if i, found := slices.BinarySearch(f.Lengths, len(prefix)); !found {
			f.Lengths = slices.Insert(f.Lengths, i, len(prefix))
		}
		word, mask := f.locate(extendHash(fnvOffset, prefix))
		binary.LittleEndian.PutUint64(word, binary.LittleEndian.Uint64(word)|mask)
	}
	return f
}

// Matches reports whether name may start with one of the prefixes. The filter must be valid.
func (f *PrefixFilter) Matches(name []byte) bool {
	hash, hashed := uint64(fnvOffset), 0
	for _, length := range f.Lengths {
		if length > len(name) {
			break
		}
		hash = extendHash(hash, name[hashed:length])
		hashed = length
		if word, mask := f.locate(hash); binary.LittleEndian.Uint64(word)&mask == mask {
			return true
		}
	}
	return len(f.Words) == 0
}

func extendHash[T string | []byte](hash uint64, text T) uint64 {
	for i := range len(text) {
		hash = (hash ^ uint64(text[i])) * fnvPrime
	}
	return hash
}

// locate returns the word and the bits of a prefix with the given hash.
func (f *PrefixFilter) locate(hash uint64) (word []byte, mask uint64) {
	// FNV mixes the last bytes poorly, so the finalizer of SplitMix64 follows.
	hash = (hash ^ hash>>30) * 0xbf58476d1ce4e5b9
	hash = (hash ^ hash>>27) * 0x94d049bb133111eb
	hash ^= hash >> 31
	for range bitsPerPrefix {
		mask |= 1 << (hash % 64)
		hash /= 64
	}
	return f.Words[hash%uint64(len(f.Words)/filterWordBytes)*filterWordBytes:], mask
}

func (f *PrefixFilter) validate() *Error {
	if len(f.Words)%filterWordBytes != 0 || (len(f.Lengths) > 0 && len(f.Words) == 0) {
		return invalid("the prefix filter has an incomplete word")
	}
	if !slices.IsSorted(f.Lengths) || (len(f.Lengths) > 0 && f.Lengths[0] < 0) {
		return invalid("the lengths of the prefix filter are negative or not in ascending order")
	}
	return checkLimit("the number of lengths in the prefix filter", len(f.Lengths), MaxFilterLengths)
}

func (f *PrefixFilter) appendTo(b []byte) []byte {
	b = appendList(b, f.Lengths, func(length *int, b []byte) []byte { return wire.AppendInt(b, *length) })
	return wire.AppendBytes(b, f.Words)
}

func (f *PrefixFilter) decode(d *wire.Decoder) {
	count := d.Count(1)
	if count > MaxFilterLengths {
		d.Fail()
		return
	}
	for range count {
		f.Lengths = append(f.Lengths, d.Int())
	}
	f.Words = d.Bytes()
}
