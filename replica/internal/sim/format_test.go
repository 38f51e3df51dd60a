package sim

import (
	"encoding/binary"
	"math/bits"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// This file decodes the engine's formats. It shares no code with the engine, so that a mistake there
// cannot hide itself.

// The kinds of storage keys.
const (
	kindState = iota + 1
	kindData
	kindIdempotency
	kindExpiry
)

// The kinds of changes in an entry.
const (
	changePut = iota + 1
	changeDelete
	changeExpire
	changeClear
)

// version is one value of a key.
type version struct {
	revision      uint64
	deadline, ttl time.Duration
	value         []byte
	// expiresAfter is the partition's service time before which the version must not expire.
	expiresAfter time.Duration
}

func decodeVersion(b []byte) *version {
	d := wire.NewDecoder(b)
	return &version{revision: d.Uint(), deadline: d.Duration(), ttl: d.Duration(), value: d.Rest()}
}

// change is a change to a table's record. Its version is nil unless it is a put.
type change struct {
	key     int
	kind    byte
	version *version
	// later is the number of changes that the same entry makes to the key after this one.
	later uint64
}

func (s *simulation) keyOf(storageKey []byte) int {
	table, name, _ := strings.Cut(string(storageKey[3:]), "\x00")
	key, known := s.keyIndexes[protocol.Key{Table: table, Name: name}]
	if !known {
		s.failf("no client has written the key %q", storageKey)
	}
	return key
}

// decodeEntry fills in the fields of e that its data determines. It returns the IDs and the results of
// the receipts.
func (s *simulation) decodeEntry(e *entry) (ids []protocol.CallID, results [][]byte) {
	d := wire.NewDecoder(e.data)
	e.clock = d.Duration()
	e.revision = d.Uint()
	for range d.Int() {
		ids = append(ids, protocol.CallID(d.Fixed(len(protocol.CallID{}))))
		results = append(results, d.Bytes())
	}
	for d.More() {
		c := change{kind: d.Byte()}
		key := d.Bytes()
		var value []byte
		if c.kind == changePut {
			value = d.Bytes()
		}
		if key[2] == kindIdempotency && c.kind != changePut && !s.clocksAdvanced {
			s.failf("entry %v removes an idempotency key early", e.Position)
		}
		if c.kind == changeClear {
			s.evaluateClear(e, key)
		}
		if key[2] != kindData {
			continue
		}
		c.key = s.keyOf(key)
		if c.kind == changePut {
			c.version = decodeVersion(value)
		}
		for i := range e.changes {
			if e.changes[i].key == c.key {
				e.changes[i].later++
			}
		}
		e.changes = append(e.changes, c)
	}
	return ids, results
}

// firstResult returns the result in the first receipt of an entry, or nil.
func firstResult(data []byte) []byte {
	d := wire.NewDecoder(data)
	d.Duration()
	d.Uint()
	if d.Int() == 0 {
		return nil
	}
	d.Fixed(len(protocol.CallID{}))
	return d.Bytes()
}

// partitionCount returns the number of partitions in the layout of a store.
func (m image) partitionCount() int {
	if len(m) == 0 {
		return 0
	}
	d := wire.NewDecoder(m[len(m)-1].value[1:]) // The layout has the last key.
	d.Int()
	return d.Int()
}

// span returns the storage keys of a partition, when there are count partitions.
func (s *simulation) span(partition, count int) kv.Span {
	const width = maxSplits + 1
	first := partition%s.partitions<<width + int(bits.Reverse8(uint8(partition/s.partitions))>>(8-width))
	end := first + s.partitions<<width/count
	return kv.Span{
		Start: binary.BigEndian.AppendUint16(nil, uint16(first)), End: binary.BigEndian.AppendUint16(nil, uint16(end)),
	}
}

// appliedPosition returns the position in the keys of one partition.
func (m image) appliedPosition() replog.Position {
	if len(m) == 0 || m[0].key[2] != kindState {
		return replog.Position{}
	}
	d := wire.NewDecoder(m[0].value)
	return replog.DecodePosition(&d)
}

// expiryKey returns the key of a record's entry in the expiry index.
func expiryKey(key []byte, deadline time.Duration) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{key[0], key[1], kindExpiry}, uint64(deadline)), key[2:]...)
}

// isReplaying reports whether the state in the keys of one partition says that they may be ahead of its position.
func (m image) isReplaying() bool {
	if len(m) == 0 || m[0].key[2] != kindState {
		return false
	}
	d := wire.NewDecoder(m[0].value)
	replog.DecodePosition(&d)
	d.Duration()
	d.Uint()
	return d.More() && replog.DecodePosition(&d) != replog.Position{}
}
