package format

import (
	"github.com/klauspost/compress/s2"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Packed changes
//
// Suppose that one entry combines 30 calls, each of which adds a point to a game room of 13 KB. Storage needs only the
// last room, but a watcher needs all 30. Sending and syncing 390 KB on each replica would cost more than the calls
// themselves. The rooms are nearly equal, so the entry holds the first 29 changes as one ChangePacked, whose stored
// bytes are their encoding in the S2 block format. Only a watch unpacks them.

const (
	// minPackedBytes is the size from which packing is worth its time. Less than a page of the disk costs little.
	minPackedBytes = 4 << 10
	// maxPackedBytes is more than the changes of any write take, with their storage keys and headers.
	maxPackedBytes = 2 * protocol.MaxWriteBytes
)

// pack replaces the changes of key from the offset start by a ChangePacked, if that halves their size.
func (b *Builder) pack(key []byte, start int) {
	changes := b.data[start:]
	if len(changes) < minPackedBytes {
		return
	}
	b.packed = s2.Encode(b.packed[:cap(b.packed)], changes) //nolint:staticcheck // the log stores S2
	if len(b.packed) <= len(changes)/2 {
		b.data = wire.AppendBytes(append(b.data[:start], byte(ChangePacked)), key)
		b.data = wire.AppendBytes(b.data, b.packed)
	}
}

// Unpack returns the changes in a ChangePacked, oldest first, and the size of the new memory to which they point.
// The error is wire.ErrMalformed.
func (c Change) Unpack() (changes []Change, size int, err error) {
	if size, err = s2.DecodedLen(c.value); err != nil || size > maxPackedBytes {
		return nil, 0, wire.ErrMalformed
	}
	data, err := s2.Decode(nil, c.value)
	if err != nil {
		return nil, 0, wire.ErrMalformed
	}
	r := Reader{Decoder: wire.NewDecoder(data)}
	for change, ok := r.NextChange(); ok; change, ok = r.NextChange() {
		changes = append(changes, change)
	}
	return changes, size, r.Err()
}
