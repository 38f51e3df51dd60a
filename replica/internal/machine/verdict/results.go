package verdict

import (
	"encoding/binary"
	"slices"
)

const (
	// maxResultHashes limits the memory of a replica whose primary logs none, and the size of an element.
	maxResultHashes = 1 << 16
	resultHashBytes = 4
)

// resultHash stands for the result of the command with an index.
type resultHash struct {
	index uint64
	hash  uint32
}

// Results has the results of an instance that no element of the log has covered yet, oldest first.
type Results []resultHash

// Add appends the hash of a result. A full list forgets its oldest quarter.
func (h *Results) Add(index uint64, hash uint32) {
	if len(*h) == maxResultHashes {
		*h = slices.Delete(*h, 0, maxResultHashes/4)
	}
	*h = append(*h, resultHash{index: index, hash: hash})
}

// AppendTo encodes each result as its distance from the previous index, and its hash.
func (h Results) AppendTo(b []byte) []byte {
	previous := uint64(0)
	for _, result := range h {
		b = binary.BigEndian.AppendUint32(binary.AppendUvarint(b, result.index-previous), result.hash)
		previous = result.index
	}
	return b
}

// Settle forgets the results up to the last encoded one. It returns the first command after an index whose hashes
// differ, or 0.
func (h *Results) Settle(encoded []byte, after uint64) (differing uint64) {
	own, index := *h, uint64(0)
	for {
		distance, n := binary.Uvarint(encoded)
		if n <= 0 || len(encoded) < n+resultHashBytes {
			*h = append((*h)[:0], own...)
			return differing
		}
		index += distance
		hash := binary.BigEndian.Uint32(encoded[n:])
		encoded = encoded[n+resultHashBytes:]
		for ; len(own) > 0 && own[0].index <= index; own = own[1:] {
			if own[0].index == index && own[0].hash != hash && index > after && differing == 0 {
				differing = index
			}
		}
	}
}
