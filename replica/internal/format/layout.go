package format

import (
	"bytes"
	"encoding/binary"
	"math/bits"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Version is the version of the storage layout, of log batches and entries, and of the messages
// between nodes.
const Version = 1

// CheckVersion reads the first byte of an encoding. The error is version.ErrIncompatible unless that is Version.
func CheckVersion(d *wire.Decoder) error {
	if found := d.Byte(); found != Version && d.Err() == nil {
		return version.Only(Version).Check("the table data has format version", int(found))
	}
	return nil
}

// A storage key starts with the two-byte ordinal of a bucket and one of these kinds. The comments show
// the rest of the key.
const (
	KindState       = 1    // nothing; holds the AppliedState of the partition that starts with this bucket
	KindData        = 2    // table, NUL, name
	KindIdempotency = 3    // table, NUL, length of the name, name, idempotency key
	KindExpiry      = 4    // eight-byte deadline, and the key of the record without its ordinal
	KindCommandLog  = 5    // table, NUL, and a key of its CommandLog
	KindEnd         = 0xff // no key has this kind; it ends the span of a bucket
)

// OrdinalBytes and KeyPrefixBytes are the sizes of the ordinal, and of the ordinal with the kind.
const (
	OrdinalBytes   = 2
	KeyPrefixBytes = OrdinalBytes + 1
	deadlineBytes  = 8
)

// LayoutKey holds the node's layout. It follows the spans of all partitions.
var LayoutKey = []byte{0xff, 0xff, KindEnd, 'l'}

// Layout maps keys to buckets and buckets to partitions. The zero Layout has no partitions.
//
// A key's bucket is its hash modulo Buckets, and its partition is the same hash modulo Partitions.
// Buckets are stored in an order that makes every partition one contiguous span, for every partition
// count that doubling can reach. A split therefore moves no data.
type Layout struct {
	InitialPartitions, Partitions, Buckets int
}

// ordinal returns the position of a bucket in storage.
func (l Layout) ordinal(bucket int) int {
	perInitialPartition := l.Buckets / l.InitialPartitions
	width := bits.TrailingZeros(uint(perInitialPartition))                         //#nosec G115 -- positive
	reversed := bits.Reverse32(uint32(bucket/l.InitialPartitions)) >> (32 - width) //#nosec G115 -- below 65,536
	return bucket%l.InitialPartitions*perInitialPartition + int(reversed)
}

// Locate returns the partition and the bucket ordinal of a key name.
func (l Layout) Locate(hash ring.Hash, name string) (partition, ordinal int) {
	hashed, _ := protocol.HashTag(name)
	bucket := int(hash.Sum(hashed) % uint64(l.Buckets)) //#nosec G115 -- below 65,536
	return bucket % l.Partitions, l.ordinal(bucket)
}

// Ordinals returns the ordinals of a partition's first and last bucket.
func (l Layout) Ordinals(partition int) (first, last int) {
	first = l.ordinal(partition)
	return first, first + l.Buckets/l.Partitions - 1
}

// Span returns the keys of a partition.
func (l Layout) Span(partition int) kv.Span {
	first, last := l.Ordinals(partition)
	return kv.Span{Start: AppendKeyPrefix(nil, first, 0), End: AppendKeyPrefix(nil, last, KindEnd)}
}

// Gaps returns the spans before, between and after the partitions. Their only key is LayoutKey.
func (l Layout) Gaps() []kv.Span {
	var gaps []kv.Span
	var start []byte
	width := l.Buckets / l.Partitions
	for first := 0; first < l.Buckets; first += width {
		gaps = append(gaps, kv.Span{Start: start, End: AppendKeyPrefix(nil, first, 0)})
		start = AppendKeyPrefix(nil, first+width-1, KindEnd)
	}
	return append(gaps, kv.Span{Start: start, End: kv.KeySpan(LayoutKey).End})
}

// StateKey returns the key of a partition's AppliedState. It is inside the partition's span, so a
// snapshot includes it.
func (l Layout) StateKey(partition int) []byte {
	return AppendKeyPrefix(nil, l.ordinal(partition), KindState)
}

// Encode returns the value of LayoutKey.
func (l Layout) Encode() []byte {
	b := wire.AppendInt([]byte{Version}, l.InitialPartitions)
	b = wire.AppendInt(b, l.Partitions)
	return wire.AppendInt(b, l.Buckets)
}

// DecodeLayout reverses Layout.Encode. The error is version.ErrIncompatible or wire.ErrMalformed.
func DecodeLayout(b []byte) (Layout, error) {
	d := wire.NewDecoder(b)
	if err := CheckVersion(&d); err != nil {
		return Layout{}, err
	}
	l := Layout{InitialPartitions: d.Int(), Partitions: d.Int(), Buckets: d.Int()}
	if !l.IsValid() {
		d.Fail()
	}
	return l, d.Finish()
}

// IsValid reports whether the layout has partitions, and at least one bucket for each.
func (l Layout) IsValid() bool {
	return l.InitialPartitions > 0 && l.InitialPartitions <= l.Partitions && l.Partitions <= l.Buckets
}

// AppendKeyPrefix appends the start of a storage key: the ordinal of a bucket, and a kind such as KindData.
func AppendKeyPrefix(b []byte, ordinal int, kind byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(ordinal)), kind) //#nosec G115 -- below 65,536
}

// OrdinalOf returns the ordinal of the bucket in a storage key, which must have at least OrdinalBytes.
func OrdinalOf(key []byte) int { return int(binary.BigEndian.Uint16(key)) }

// OrdinalsOf returns the first and the last bucket that a span may overlap. A bound of a damaged span may be shorter
// than an ordinal.
func OrdinalsOf(span kv.Span) (first, last int) {
	return OrdinalOf(append(bytes.Clone(span.Start), 0, 0)), OrdinalOf(append(bytes.Clone(span.End), 0, 0))
}

// DataKey returns the storage key of a table's record.
func DataKey(ordinal int, table, name string) []byte {
	b := AppendKeyPrefix(make([]byte, 0, KeyPrefixBytes+len(table)+1+len(name)), ordinal, KindData)
	return AppendQualifiedName(b, table, name)
}

// TableSpan returns the keys of a table's records in one bucket.
func TableSpan(ordinal int, table string) kv.Span {
	start := DataKey(ordinal, table, "")
	end := bytes.Clone(start)
	end[len(end)-1]++ // the NUL after the table
	return kv.Span{Start: start, End: end}
}

// AppendQualifiedName appends the QualifiedName of a record.
func AppendQualifiedName(b []byte, table, name string) []byte {
	return append(append(append(b, table...), 0), name...)
}

// QualifiedName returns the part of a record's storage key that does not depend on its bucket.
func QualifiedName(table, name string) string { return table + "\x00" + name }

// QualifiedNameOf returns the QualifiedName in a storage key, or nil if the key is not a table's record.
func QualifiedNameOf(key []byte) []byte {
	if len(key) <= KeyPrefixBytes || key[OrdinalBytes] != KindData {
		return nil
	}
	return key[KeyPrefixBytes:]
}

// IdempotencyKey returns the storage key of the record that remembers a call.
func IdempotencyKey(ordinal int, scope protocol.Key, key string) []byte {
	b := append(append(AppendKeyPrefix(nil, ordinal, KindIdempotency), scope.Table...), 0)
	return append(wire.AppendBytes(b, scope.Name), key...)
}

// AppendExpiryPrefix appends the smallest key of a bucket's expiry index that has the given deadline.
func AppendExpiryPrefix(b []byte, ordinal int, d Deadline) []byte {
	b = AppendKeyPrefix(b, ordinal, KindExpiry)
	return binary.BigEndian.AppendUint64(b, uint64(d))
}

// ExpiryKey returns the key of a record's entry in the expiry index.
func ExpiryKey(recordKey []byte, d Deadline) []byte {
	b := make([]byte, 0, len(recordKey)+1+deadlineBytes)
	return append(AppendExpiryPrefix(b, OrdinalOf(recordKey), d), recordKey[OrdinalBytes:]...)
}

// ParseExpiryKey reverses ExpiryKey. It reports false if key is not in the expiry index.
func ParseExpiryKey(key []byte) (recordKey []byte, d Deadline, ok bool) {
	if len(key) < KeyPrefixBytes+deadlineBytes || key[OrdinalBytes] != KindExpiry {
		return nil, 0, false
	}
	d = Deadline(binary.BigEndian.Uint64(key[KeyPrefixBytes:]))
	recordKey = append(bytes.Clone(key[:OrdinalBytes]), key[KeyPrefixBytes+deadlineBytes:]...)
	return recordKey, d, true
}

// TableOf returns the table in a storage key, or nil if the key is not a table's record.
func TableOf(key []byte) []byte {
	name := QualifiedNameOf(key)
	if end := bytes.IndexByte(name, 0); end >= 0 {
		return name[:end]
	}
	return nil
}

// OwnerOf returns the table in the storage key of a record, of a remembered call or of a CommandLog.
func OwnerOf(key []byte) []byte {
	table, _, _ := bytes.Cut(key[KeyPrefixBytes:], []byte{0})
	return table
}

// IsReplicated reports whether log entries write a storage key. An entry holds the exact bytes of its changes, so the
// log position determines these keys, including overdue records and obsolete keys of the expiry index. Each
// replica writes the other keys by itself.
func IsReplicated(key []byte) bool {
	if len(key) < KeyPrefixBytes {
		return false
	}
	kind := key[OrdinalBytes]
	return kind == KindData || kind == KindIdempotency || kind == KindExpiry || kind == KindCommandLog
}

// NextKind returns the smallest key that follows all keys with the same bucket and kind.
func NextKind(key []byte) []byte { return AppendKeyPrefix(nil, OrdinalOf(key), key[OrdinalBytes]+1) }

// LayoutOf returns the layout that a topology requires. It may be invalid.
func LayoutOf(t *topology.Topology) Layout {
	return Layout{InitialPartitions: t.InitialPartitions, Partitions: len(t.Partitions), Buckets: t.Buckets}
}
