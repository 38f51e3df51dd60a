package codec

import (
	"slices"

	"github.com/cespare/xxhash/v2"
)

// The major types of CBOR that have a length, and the values of the low five bits that are not a length themselves.
const (
	cborBytes, cborText, cborList, cborMap, cborTag = 2, 3, 4, 5, 6
	cborOneByte, cborIndefinite                     = 24, 31
)

// unknownShape makes hashItem take an item as it is.
var unknownShape = &shape{}

// ContentHash is Digest for values that two builds have computed. data must be a result of Encode. An empty field of a
// struct counts as a missing one, and an empty map or slice as nil, because a snapshot may turn one into the other.
// It does not allocate, unless the value has an interface or a part that encodes itself.
func (t *Typed[V]) ContentHash(data []byte) uint64 {
	if t.format != cborFormat || t.encodingVaries {
		return t.Digest(data)
	}
	sum, _ := hashItem(t.shape, data)
	return sum
}

// hashItem hashes the first item of well-formed CBOR, and returns what follows it. An empty item has the hash 0.
func hashItem(s *shape, data []byte) (sum uint64, rest []byte) {
	major, length, rest := readHead(data)
	switch {
	case major == cborMap && s.kind == kindStruct:
		for range length {
			name, value := cutItem(rest)
			fieldShape := unknownShape // The library names a few fields in its own way.
			if known, ok := s.fields[rawKey(name)]; ok {
				fieldShape = known.shape
			}
			var element uint64
			if element, rest = hashItem(fieldShape, value); element != 0 {
				sum += hashPair(xxhash.Sum64(name), element)
			}
		}
	case (major == cborMap && s.kind == kindMap) || (major == cborList && s.kind == kindList):
		for range length {
			var key []byte
			if major == cborMap {
				key, rest = cutItem(rest) // The encoder has sorted the keys.
			}
			var element uint64
			element, rest = hashItem(s.elem, rest)
			sum = hashPair(sum+xxhash.Sum64(key), element)
		}
	default:
		var item []byte
		item, rest = cutItem(data)
		if !slices.ContainsFunc(cborFormat.empty, func(empty string) bool { return empty == string(item) }) {
			sum = xxhash.Sum64(item)
		}
	}
	return sum, rest
}

// readHead decodes the start of an item.
func readHead(data []byte) (major byte, argument uint64, rest []byte) {
	major, low := data[0]>>5, data[0]&cborIndefinite
	if low < cborOneByte || low == cborIndefinite {
		return major, uint64(low), data[1:]
	}
	end := 1 + 1<<(low-cborOneByte)
	for _, b := range data[1:end] {
		argument = argument<<8 | uint64(b)
	}
	return major, argument, data[end:]
}

// cutItem divides well-formed CBOR after its first item.
func cutItem(data []byte) (item, rest []byte) {
	major, length, rest := readHead(data)
	switch {
	case (major >= cborList && major <= cborTag) || data[0]&cborIndefinite == cborIndefinite:
		rest, _ = cborDecoder.UnmarshalFirst(data, new(rawValue)) // The encoder has checked it.
	case major == cborBytes || major == cborText:
		rest = rest[length:]
	}
	return data[:len(data)-len(rest)], rest
}
