package wal

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	magic           = "CKITWAL\n"
	formatVersion   = 1
	sectorSize      = 512
	batchHeaderSize = 16
	unused          = 0 // the generation of a segment without contents
	temporarySuffix = ".tmp"
	readBufferSize  = 256 << 10
)

var (
	segmentNames = [2]string{"segment-0.wal", "segment-1.wal"}
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

// header is the first sector of a segment.
type header struct {
	size       int64
	generation uint64
	// id marks the start of each batch. It is random, so neither old contents nor user data can imitate a batch.
	id uint64
	// previousEnd is the offset at which the previous generation ends.
	previousEnd int64
}

func (h *header) encode(sector []byte) {
	clear(sector)
	copy(sector, magic)
	binary.LittleEndian.PutUint32(sector[8:], formatVersion)
	binary.LittleEndian.PutUint64(sector[12:], uint64(h.size)) //#nosec G115 -- not negative
	binary.LittleEndian.PutUint64(sector[20:], h.generation)
	binary.LittleEndian.PutUint64(sector[28:], h.id)
	binary.LittleEndian.PutUint64(sector[36:], uint64(h.previousEnd)) //#nosec G115 -- not negative
	binary.LittleEndian.PutUint32(sector[44:], crc32.Checksum(sector[:44], castagnoli))
}

// segment is an open segment file.
type segment struct {
	header
	name   string
	file   file
	zeroer *zeroer
}

// open opens the file and reads its header. The caller must close s even after an error.
func (s *segment) open(dir directory, name string) error {
	f, size, err := dir.open(name)
	if err != nil {
		return err
	}
	s.name, s.file = name, f
	s.zeroer = new(zeroer)
	if size < sectorSize {
		return s.damagedAt(0)
	}
	sector := make([]byte, sectorSize)
	if _, err := f.ReadAt(sector, 0); err != nil {
		return err
	}
	if string(sector[:len(magic)]) != magic {
		return s.damagedAt(0)
	}
	found := int(binary.LittleEndian.Uint32(sector[8:]))
	if err := version.Only(formatVersion).Check(name+" has format version", found); err != nil {
		return err
	}
	if binary.LittleEndian.Uint32(sector[44:]) != crc32.Checksum(sector[:44], castagnoli) {
		return s.damagedAt(0)
	}
	s.header = header{
		size:        int64(binary.LittleEndian.Uint64(sector[12:])), //#nosec G115 -- checked below
		generation:  binary.LittleEndian.Uint64(sector[20:]),
		id:          binary.LittleEndian.Uint64(sector[28:]),
		previousEnd: int64(binary.LittleEndian.Uint64(sector[36:])), //#nosec G115 -- only compared
	}
	if s.size != size || size%sectorSize != 0 {
		return fmt.Errorf("%w: %s has %d bytes instead of %d", ErrDamaged, name, size, s.size)
	}
	return nil
}

func (s *segment) close() error {
	if s.file == nil {
		return nil
	}
	s.zeroer.writers.Wait()
	err := s.file.Close()
	s.file = nil
	return err
}

func (s *segment) damagedAt(offset int64) error {
	return fmt.Errorf("%w: %s is invalid at offset %d", ErrDamaged, s.name, offset)
}

// paddedSize returns the space that a batch of the given length occupies.
func paddedSize(length int64) int64 {
	return (batchHeaderSize + length + sectorSize - 1) / sectorSize * sectorSize
}

func (s *segment) checksum(batch []byte, offset int64) uint32 {
	seed := uint32(s.generation<<22) ^ uint32(offset/sectorSize) //#nosec G115 -- a segment has at most 2^22 sectors
	return crc32.Update(seed, castagnoli, batch)
}

func (s *segment) encodeBatch(sectors, batch []byte, offset int64) {
	binary.LittleEndian.PutUint64(sectors, s.id)
	binary.LittleEndian.PutUint32(sectors[8:], uint32(len(batch))) //#nosec G115 -- limited by maxSize
	binary.LittleEndian.PutUint32(sectors[12:], s.checksum(batch, offset))
	copy(sectors[batchHeaderSize:], batch)
	clear(sectors[batchHeaderSize+len(batch):])
}

// scan replays the valid batches. It returns the offset at which they end, and whether a torn batch starts there.
func (s *segment) scan(replay func([]byte) error) (end int64, torn bool, err error) {
	batches := io.NewSectionReader(s.file, sectorSize, s.size-sectorSize)
	reader := bufio.NewReaderSize(batches, int(min(readBufferSize, s.size)))
	buffer := make([]byte, sectorSize)
	for end = sectorSize; end < s.size; {
		if _, err := io.ReadFull(reader, buffer[:sectorSize]); err != nil {
			return 0, false, err
		}
		torn = binary.LittleEndian.Uint64(buffer) == s.id
		length := int64(binary.LittleEndian.Uint32(buffer[8:]))
		size := paddedSize(length)
		if !torn || end+size > s.size {
			return end, torn, s.checkTail(end)
		}
		buffer = slices.Grow(buffer, int(size-sectorSize))
		if _, err := io.ReadFull(reader, buffer[sectorSize:size]); err != nil {
			return 0, false, err
		}
		batch := buffer[batchHeaderSize : batchHeaderSize+length]
		if binary.LittleEndian.Uint32(buffer[12:]) != s.checksum(batch, end) {
			return end, true, s.checkTail(end)
		}
		if err := replay(batch); err != nil {
			return 0, false, err
		}
		end += size
	}
	return end, false, nil
}

// checkTail returns ErrDamaged if a batch starts after the invalid sector at end.
func (s *segment) checkTail(end int64) error {
	buffer := make([]byte, min(readBufferSize, s.size))
	for offset := end + sectorSize; offset < s.size; offset += readBufferSize {
		sectors := buffer[:min(readBufferSize, s.size-offset)]
		if _, err := s.file.ReadAt(sectors, offset); err != nil {
			return err
		}
		for sector := range slices.Chunk(sectors, sectorSize) {
			if binary.LittleEndian.Uint64(sector) == s.id {
				return s.damagedAt(end)
			}
		}
	}
	return nil
}
