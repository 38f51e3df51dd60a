package sstables

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/bits"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Checksums of blocks
//
// Pebble verifies each block that it reads. After a mismatch, however, it searches for a single flipped bit, only to
// mention it in the error: it computes the checksum again for each bit of the first 40 KiB. A block that holds a value
// of 1 MiB thus costs 327,680 checksums of 1 MiB, on every read, and nothing can interrupt that. The store therefore
// verifies each block first, and hands pebble an error instead of a bad block.

// ErrBadBlock reports a block whose checksum is wrong.
var ErrBadBlock = fmt.Errorf("%w: checksum mismatch", pebble.ErrCorruption)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ReadBlock is the ReadAt of an sstable at a path. It fills p with one block and its trailer, or with the footer. It
// repeats a read that fails, as Retry does. The error wraps ErrBadBlock if the checksum is wrong.
func ReadBlock(file vfs.File, path string, p []byte, offset int64) (int, error) {
	return Retry(path, func() (int, error) { return readBlock(file, p, offset) })
}

// readBlock fills p with a block whose checksum is right, or with the footer, which pebble checks cheaply.
func readBlock(file vfs.File, p []byte, offset int64) (int, error) {
	n, err := file.ReadAt(p, offset)
	if err != nil && (n < len(p) || !errors.Is(err, io.EOF)) {
		return n, err
	}
	if hasValidChecksum(p) {
		return n, nil
	}
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	if isFooter := offset+int64(n) == info.Size(); isFooter {
		return n, nil
	}
	return 0, fmt.Errorf("%w in the block at offset %d", ErrBadBlock, offset)
}

// hasValidChecksum reports whether a block ends with the masked CRC-32C of its other bytes. The mask is part of the
// sstable format, which pebble has inherited from LevelDB.
func hasValidChecksum(block []byte) bool {
	const maskRotation, maskDelta = -15, 0xa282ead8
	end := len(block) - crc32.Size
	if end < 0 {
		return false
	}
	masked := bits.RotateLeft32(crc32.Checksum(block[:end], castagnoli), maskRotation) + maskDelta
	return masked == binary.LittleEndian.Uint32(block[end:])
}
