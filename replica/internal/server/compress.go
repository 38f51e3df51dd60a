package server

import (
	"github.com/klauspost/compress/s2"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Compressed packets
//
// Suppose that a node has missed 100,000 writes of 100 bytes. Each entry adds about 75 bytes for its key in storage,
// its revision and its receipt, and most of those bytes repeat from one entry to the next. The link therefore
// compresses the packets for a replica that catches up. No commit waits for them, so the CPU time adds no latency to a
// write.
const (
	// compressedMark precedes a packet in the S2 block format. An engine's packet starts with its format.Version.
	compressedMark = 0xff
	// minCompressedBytes is the size from which a packet has enough entries to repeat anything.
	minCompressedBytes = 1 << 10
)

// compressPacket returns a shorter form of a packet for decompressPacket, or the packet itself.
func compressPacket(packet []byte) []byte {
	if len(packet) < minCompressedBytes {
		return packet
	}
	compressed := make([]byte, 1+s2.MaxEncodedLen(len(packet)))
	compressed[0] = compressedMark
	size := 1 + len(s2.EncodeBetter(compressed[1:], packet)) //nolint:staticcheck // peers read only S2
	if size >= len(packet) {
		return packet
	}
	return compressed[:size]
}

// decompressPacket reverses compressPacket. The error is wire.ErrMalformed.
func decompressPacket(packet []byte) ([]byte, error) {
	if len(packet) == 0 || packet[0] != compressedMark {
		return packet, nil
	}
	if size, err := s2.DecodedLen(packet[1:]); err != nil || size > rpc.MaxPayload {
		return nil, wire.ErrMalformed
	}
	decompressed, err := s2.Decode(nil, packet[1:])
	if err != nil {
		return nil, wire.ErrMalformed
	}
	return decompressed, nil
}
