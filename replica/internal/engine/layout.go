package engine

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/ring"
)

// FormatVersion is the version of the storage layout, of log batches and entries, and of the messages
// between nodes.
const FormatVersion = 1

func checkVersion(d *wire.Decoder) error {
	if found := d.Byte(); found != FormatVersion && d.Err() == nil {
		return version.Only(FormatVersion).Check("the table data has format version", int(found))
	}
	return nil
}

// A storage key starts with the two-byte ordinal of a bucket and one of these kinds. The comments show
// the rest of the key.
const (
	kindState       = 1 // nothing; holds the appliedState of the partition that starts with this bucket
	kindData        = 2 // table, NUL, name
	kindIdempotency = 3 // table, NUL, length of the name, name, idempotency key
	kindExpiry      = 4 // eight-byte deadline, and the key of the record without its ordinal
	kindEnd         = 0xff

	ordinalBytes   = 2
	keyPrefixBytes = ordinalBytes + 1
	deadlineBytes  = 8
)

// layoutKey holds the node's layout. It follows the spans of all partitions.
var layoutKey = []byte{0xff, 0xff, kindEnd, 'l'}

// layout maps keys to buckets and buckets to partitions. The zero layout has no partitions.
//
// A key's bucket is its hash modulo buckets, and its partition is the same hash modulo partitions.
// Buckets are stored in an order that makes every partition one contiguous span, for every partition
// count that doubling can reach. A split therefore moves no data.
type layout struct {
	initialPartitions, partitions, buckets int
}

// ordinal returns the position of a bucket in storage.
func (l layout) ordinal(bucket int) int {
	perInitialPartition := l.buckets / l.initialPartitions
	width := bits.TrailingZeros(uint(perInitialPartition))                         //#nosec G115 -- positive
	reversed := bits.Reverse32(uint32(bucket/l.initialPartitions)) >> (32 - width) //#nosec G115 -- below 65,536
	return bucket%l.initialPartitions*perInitialPartition + int(reversed)
}

// locate returns the partition and the bucket ordinal of a key name.
func (l layout) locate(hash ring.Hash, name string) (partition, ordinal int) {
	hashed, _ := protocol.HashTag(name)
	bucket := int(hash.Sum(hashed) % uint64(l.buckets)) //#nosec G115 -- below 65,536
	return bucket % l.partitions, l.ordinal(bucket)
}

// ordinals returns the ordinals of a partition's first and last bucket.
func (l layout) ordinals(partition int) (first, last int) {
	first = l.ordinal(partition)
	return first, first + l.buckets/l.partitions - 1
}

// span returns the keys of a partition.
func (l layout) span(partition int) kv.Span {
	first, last := l.ordinals(partition)
	return kv.Span{Start: appendKeyPrefix(nil, first, 0), End: appendKeyPrefix(nil, last, kindEnd)}
}

// gaps returns the spans before, between and after the partitions. Their only key is layoutKey.
func (l layout) gaps() []kv.Span {
	var gaps []kv.Span
	var start []byte
	width := l.buckets / l.partitions
	for first := 0; first < l.buckets; first += width {
		gaps = append(gaps, kv.Span{Start: start, End: appendKeyPrefix(nil, first, 0)})
		start = appendKeyPrefix(nil, first+width-1, kindEnd)
	}
	return append(gaps, kv.Span{Start: start, End: kv.KeySpan(layoutKey).End})
}

// stateKey returns the key of a partition's appliedState. It is inside the partition's span, so a
// snapshot includes it.
func (l layout) stateKey(partition int) []byte {
	return appendKeyPrefix(nil, l.ordinal(partition), kindState)
}

func (l layout) encode() []byte {
	b := wire.AppendInt([]byte{FormatVersion}, l.initialPartitions)
	b = wire.AppendInt(b, l.partitions)
	return wire.AppendInt(b, l.buckets)
}

func decodeLayout(b []byte) (layout, error) {
	d := wire.NewDecoder(b)
	if err := checkVersion(&d); err != nil {
		return layout{}, err
	}
	l := layout{initialPartitions: d.Int(), partitions: d.Int(), buckets: d.Int()}
	if !l.isValid() {
		d.Fail()
	}
	return l, d.Finish()
}

func (l layout) isValid() bool {
	return l.initialPartitions > 0 && l.initialPartitions <= l.partitions && l.partitions <= l.buckets
}

func appendKeyPrefix(b []byte, ordinal int, kind byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(ordinal)), kind) //#nosec G115 -- below 65,536
}

func ordinalOf(key []byte) int { return int(binary.BigEndian.Uint16(key)) }

// ordinalsOf returns the first and the last bucket that a span may overlap. A bound of a damaged span may be shorter
// than an ordinal.
func ordinalsOf(span kv.Span) (first, last int) {
	return ordinalOf(append(bytes.Clone(span.Start), 0, 0)), ordinalOf(append(bytes.Clone(span.End), 0, 0))
}

// dataKey returns the storage key of a table's record.
func dataKey(ordinal int, table, name string) []byte {
	b := appendKeyPrefix(make([]byte, 0, keyPrefixBytes+len(table)+1+len(name)), ordinal, kindData)
	return appendQualifiedName(b, table, name)
}

func appendQualifiedName(b []byte, table, name string) []byte {
	return append(append(append(b, table...), 0), name...)
}

// qualifiedName returns the part of a record's storage key that does not depend on its bucket.
func qualifiedName(table, name string) string { return table + "\x00" + name }

// qualifiedNameOf returns the qualifiedName in a storage key, or nil if the key is not a table's record.
func qualifiedNameOf(key []byte) []byte {
	if len(key) <= keyPrefixBytes || key[ordinalBytes] != kindData {
		return nil
	}
	return key[keyPrefixBytes:]
}

// idempotencyKey returns the storage key of the record that remembers a call.
func idempotencyKey(ordinal int, scope protocol.Key, key string) []byte {
	b := append(append(appendKeyPrefix(nil, ordinal, kindIdempotency), scope.Table...), 0)
	return append(wire.AppendBytes(b, scope.Name), key...)
}

// appendExpiryPrefix appends the smallest key of a bucket's expiry index that has the given deadline.
func appendExpiryPrefix(b []byte, ordinal int, d deadline) []byte {
	b = appendKeyPrefix(b, ordinal, kindExpiry)
	return binary.BigEndian.AppendUint64(b, uint64(d))
}

// expiryKey returns the key of a record's entry in the expiry index.
func expiryKey(recordKey []byte, d deadline) []byte {
	b := make([]byte, 0, len(recordKey)+1+deadlineBytes)
	return append(appendExpiryPrefix(b, ordinalOf(recordKey), d), recordKey[ordinalBytes:]...)
}

// parseExpiryKey reverses expiryKey. It reports false if key is not in the expiry index.
func parseExpiryKey(key []byte) (recordKey []byte, d deadline, ok bool) {
	if len(key) < keyPrefixBytes+deadlineBytes || key[ordinalBytes] != kindExpiry {
		return nil, 0, false
	}
	d = deadline(binary.BigEndian.Uint64(key[keyPrefixBytes:]))
	recordKey = append(bytes.Clone(key[:ordinalBytes]), key[keyPrefixBytes+deadlineBytes:]...)
	return recordKey, d, true
}

// record is the stored state of a key. The zero record means that the key does not exist.
type record struct {
	revision uint64
	// ttl is that of the last write. It and deadline are 0 if the record does not expire.
	deadline deadline
	ttl      time.Duration
	// inheritsTTL is as in protocol.Record. The encoding then has the bitwise complement of ttl, which is negative.
	inheritsTTL bool
	value       []byte
}

func (r record) exists() bool { return r.revision != 0 }

func (r record) isOverdue(now clocks) bool {
	return r.deadline != 0 && r.deadline.time() <= now[r.deadline.clock()]
}

// appendHeader appends the encoding of the record without its value, which follows the header.
func (r record) appendHeader(b []byte) []byte {
	b = wire.AppendUint(b, r.revision)
	b = wire.AppendDuration(b, time.Duration(r.deadline)) //#nosec G115 -- a wall-clock deadline becomes negative
	if r.inheritsTTL {
		return wire.AppendDuration(b, ^r.ttl)
	}
	return wire.AppendDuration(b, r.ttl)
}

// decodeRecord returns a record whose value points into b.
func decodeRecord(b []byte) (record, error) {
	d := wire.NewDecoder(b)
	//#nosec G115 -- see appendHeader
	r := record{revision: d.Uint(), deadline: deadline(d.Duration()), ttl: d.Duration(), value: d.Rest()}
	if r.ttl < 0 {
		r.ttl = ^r.ttl
		r.inheritsTTL = true
	}
	return r, d.Finish()
}

// export returns the record as a response shows it at the given time.
func (r record) export(now clocks) protocol.Record {
	exported := protocol.Record{
		Exists: r.exists(), Value: r.value, Revision: r.revision, TTL: r.ttl, InheritsTTL: r.inheritsTTL,
	}
	if r.deadline != 0 {
		// A wall clock that was set back can leave more time than a Mutation accepts.
		exported.Remaining = min(max(r.deadline.time()-now[r.deadline.clock()], 1), protocol.MaxTTL)
	}
	if r.deadline.clock() == wallClock {
		exported.Deadline = int64(r.deadline.time())
	}
	return exported
}

// appliedState describes the last entry that storage has applied to a partition.
type appliedState struct {
	replog.Position
	// clock and revision are those of the last entry that is not an epoch mark.
	clock    time.Duration
	revision uint64
	// replayUntil is set by a recovery from a checkpoint. Storage may then have the effects of later entries, up
	// to this one. The encoding has it only until it is reached.
	replayUntil replog.Position
	// clearedDrop is the Raft index of the last dropped table whose keys are deleted, or 0. purgedDrop is the same
	// for the expiry index. The encoding has them only after the first drop.
	clearedDrop, purgedDrop uint64
}

func (s appliedState) encode() []byte {
	b := replog.AppendPosition(nil, s.Position)
	b = wire.AppendUint(wire.AppendDuration(b, s.clock), s.revision)
	if s.isReplaying() {
		b = replog.AppendPosition(b, s.replayUntil)
	} else if s.clearedDrop != 0 {
		b = replog.AppendPosition(b, replog.Position{})
	}
	if s.clearedDrop != 0 {
		b = wire.AppendUint(wire.AppendUint(b, s.clearedDrop), s.purgedDrop)
	}
	return b
}

func decodeAppliedState(b []byte) (appliedState, error) {
	d := wire.NewDecoder(b)
	s := appliedState{Position: replog.DecodePosition(&d), clock: d.Duration(), revision: d.Uint()}
	if d.More() {
		s.replayUntil = replog.DecodePosition(&d)
	}
	if d.More() {
		s.clearedDrop = d.Uint()
		s.purgedDrop = d.Uint()
	}
	return s, d.Finish()
}
