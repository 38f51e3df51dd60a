package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/raft"
)

// Every stored entry has a trailer at the end of its Extensions: trailerVersion, followed by the CRC-32C of
// the index, term, type, data and original extensions. The trailer exists only on disk, and is not sent to
// peers.
const (
	trailerVersion = 1
	trailerSize    = 1 + crc32.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// entryChecksum returns the CRC-32C of an entry. extensions is the entry's Extensions without the trailer.
func entryChecksum(entry *raft.Log, extensions []byte) uint32 {
	var head [8 + 8 + 8 + 1]byte // index, term, data length and type
	binary.BigEndian.PutUint64(head[0:], entry.Index)
	binary.BigEndian.PutUint64(head[8:], entry.Term)
	// Including the length detects a shifted boundary between data and extensions.
	binary.BigEndian.PutUint64(head[16:], uint64(len(entry.Data)))
	head[24] = byte(entry.Type)
	sum := crc32.Update(0, castagnoli, head[:])
	sum = crc32.Update(sum, castagnoli, entry.Data)
	return crc32.Update(sum, castagnoli, extensions)
}

// appendChecksum returns a copy of the entry with a checksum trailer.
func appendChecksum(entry *raft.Log) *raft.Log {
	stored := *entry
	stored.Extensions = append(slices.Clone(entry.Extensions), trailerVersion)
	stored.Extensions = binary.BigEndian.AppendUint32(stored.Extensions, entryChecksum(entry, entry.Extensions))
	return &stored
}

// stripChecksum verifies the entry's checksum and index, and removes the trailer.
func stripChecksum(index uint64, entry *raft.Log) error {
	trailerStart := len(entry.Extensions) - trailerSize
	if trailerStart < 0 || entry.Extensions[trailerStart] != trailerVersion {
		return fmt.Errorf("entry %d carries no checksum of version %d", index, trailerVersion)
	}
	extensions := entry.Extensions[:trailerStart]
	if entry.Index != index ||
		entryChecksum(entry, extensions) != binary.BigEndian.Uint32(entry.Extensions[trailerStart+1:]) {
		return fmt.Errorf("entry %d does not match its checksum", index)
	}
	entry.Extensions = extensions
	if trailerStart == 0 {
		entry.Extensions = nil
	}
	return nil
}

// appendValueChecksum returns a copy of a stable store value, such as the term or the vote, with a checksum
// trailer. The checksum also covers the key.
func appendValueChecksum(key, value []byte) []byte {
	b := append(slices.Clone(value), trailerVersion)
	return binary.BigEndian.AppendUint32(b, valueChecksum(key, value))
}

// stripValueChecksum verifies a stable store value, and returns it without the trailer.
func stripValueChecksum(key, b []byte) ([]byte, error) {
	trailerStart := len(b) - trailerSize
	if trailerStart < 0 || b[trailerStart] != trailerVersion ||
		valueChecksum(key, b[:trailerStart]) != binary.BigEndian.Uint32(b[trailerStart+1:]) {
		return nil, errors.New("the value does not match its checksum")
	}
	return b[:trailerStart:trailerStart], nil
}

// valueChecksum returns the CRC-32C of the key's length, the key and the value.
func valueChecksum(key, value []byte) uint32 {
	sum := crc32.Update(0, castagnoli, binary.BigEndian.AppendUint64(nil, uint64(len(key))))
	return crc32.Update(crc32.Update(sum, castagnoli, key), castagnoli, value)
}
