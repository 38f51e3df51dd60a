package store

import (
	"encoding/binary"
	"errors"
	"io"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// entry is a change with its place in the series. Links, the history and temporary files all use one encoding:
//
//	partition (4) | key length (4) | data length (4) | from (16) | to (16) | key | data
type entry struct {
	Change
	step
}

const entryHeaderBytes = 44

var (
	byteOrder    = binary.BigEndian
	errMalformed = errors.New("a change is malformed")
)

func (e *entry) size() int { return entryHeaderBytes + len(e.Key) + len(e.Data) }

func appendEntry(b []byte, e *entry) []byte {
	for _, n := range [...]int{e.Partition, len(e.Key), len(e.Data)} {
		b = byteOrder.AppendUint32(b, uint32(n)) //#nosec G115 -- MaxPartitions and MaxChangeBytes limit them
	}
	for _, n := range [...]uint64{e.from.Epoch, e.from.Sequence, e.to.Epoch, e.to.Sequence} {
		b = byteOrder.AppendUint64(b, n)
	}
	return append(append(b, e.Key...), e.Data...)
}

// entryHeader is a buffer that begins with an encoded entry.
type entryHeader []byte

func (h entryHeader) partition() int { return int(byteOrder.Uint32(h)) }
func (h entryHeader) keyBytes() int  { return int(byteOrder.Uint32(h[4:])) }
func (h entryHeader) dataBytes() int { return int(byteOrder.Uint32(h[8:])) }
func (h entryHeader) size() int      { return entryHeaderBytes + h.keyBytes() + h.dataBytes() }

func (h entryHeader) step() step {
	return step{
		from: position{Epoch: byteOrder.Uint64(h[12:]), Sequence: byteOrder.Uint64(h[20:])},
		to:   position{Epoch: byteOrder.Uint64(h[28:]), Sequence: byteOrder.Uint64(h[36:])},
	}
}

func (h entryHeader) isValid() bool {
	bodyBytes := uint64(byteOrder.Uint32(h[4:])) + uint64(byteOrder.Uint32(h[8:]))
	return byteOrder.Uint32(h) < topology.MaxPartitions && bodyBytes <= MaxChangeBytes
}

// entryReader decodes a stream of entries.
type entryReader struct {
	from   io.Reader
	header [entryHeaderBytes]byte
}

// next returns an entry that shares no memory with others. The error is io.EOF only between two entries.
func (r *entryReader) next() (entry, error) {
	header := entryHeader(r.header[:])
	if _, err := io.ReadFull(r.from, header); err != nil {
		return entry{}, err
	}
	if !header.isValid() {
		return entry{}, errMalformed
	}
	body := make([]byte, header.keyBytes()+header.dataBytes())
	if _, err := io.ReadFull(r.from, body); err != nil {
		return entry{}, unexpectedEOF(err)
	}
	key, data := body[:header.keyBytes()], body[header.keyBytes():]
	return entry{Change{Partition: header.partition(), Key: string(key), Data: data}, header.step()}, nil
}

// unexpectedEOF converts the end of a stream that should have continued.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
