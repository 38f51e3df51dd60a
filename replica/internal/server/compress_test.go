package server

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

func TestCompressPacket_LeavesLittleMoreThanTheCommands(t *testing.T) {
	t.Parallel()
	const count, start = 1000, 1_798_000_000 * time.Second
	log := format.Layout{InitialPartitions: 16, Partitions: 16, Buckets: 256}.CommandLog(3, "ledger")
	var entries []replog.Entry
	commandBytes := 0
	for i := range uint64(count) {
		call := protocol.Call{ID: protocol.CallID([]byte("a client........"))}
		binary.BigEndian.PutUint64(call.ID[8:], 17*i)
		elapsed := time.Duration(i) * 987_654
		key, value := fmt.Sprint("tenant-", i*7919%10_000), make([]byte, 100)
		rand.Read(value) // The commands themselves cannot be compressed.
		var entry format.Builder
		entry.Reset(format.Clocks{time.Hour + elapsed, start + elapsed}, uint64(start)+i, []protocol.Call{call})
		log.AddChange(&entry, key, &protocol.LogChange{Kind: protocol.LogCommand, Data: value})
		position := replog.Position{Epoch: uint64(start / time.Microsecond), Index: i + 1}
		entries = append(entries, replog.Entry{Position: position, Data: entry.Finish()})
		commandBytes += len(key) + len(value)
	}
	packet := replog.AppendEntries([]byte{format.Version}, replog.Position{}, entries)

	compressed := compressPacket(packet)
	before, after := float64(len(packet))/float64(commandBytes), float64(len(compressed))/float64(commandBytes)
	t.Logf("the packet has %.2f times the bytes of its commands, and %.2f times when it is compressed", before, after)
	if after > 1.4 {
		t.Error("want at most 1.4")
	}
	for _, sent := range [][]byte{packet, compressed} {
		if got, err := decompressPacket(sent); !bytes.Equal(got, packet) || err != nil {
			t.Errorf("got %d bytes, %v; want %d", len(got), err, len(packet))
		}
	}
	for _, malformed := range [][]byte{compressed[:100], compressPacket(make([]byte, rpc.MaxPayload+1))} {
		if _, err := decompressPacket(malformed); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("got %v, want ErrMalformed", err)
		}
	}
}
