package format

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// The data of a log entry consists of:
//
//	the partition's clock and the entry's revision
//	the number of receipts, and for each a call's ID and result
//	changes until the end: a ChangeKind, a storage key and, for some kinds, more bytes
//
// The changes have the entry's revision, with one exception. An entry that combines several calls may change
// their key repeatedly. Each of those changes has the revision before that of the next one.

// ChangeKind is the kind of a change to storage.
type ChangeKind byte

const (
	// ChangePut stores a value.
	ChangePut ChangeKind = iota + 1
	// ChangeDelete removes a key.
	ChangeDelete
	// ChangeExpire is a delete that watchers see as an expiry.
	ChangeExpire
	// ChangeClear deletes all keys of a dropped table. It has a DropKey.
	ChangeClear
	// ChangePurged ends the purge of dropped tables from the expiry index. It has a DropKey too.
	ChangePurged
	// ChangeDeleteRange removes a part of a CommandLog. The end of the range takes the place of the stored bytes.
	ChangeDeleteRange
	// ChangePacked stands for several changes of a key that the same entry changes again later; see Change.Unpack.
	ChangePacked
)

func (k ChangeKind) hasValue() bool {
	return k == ChangePut || k == ChangeDeleteRange || k == ChangePacked
}

// Change is one blind write to storage. Its slices point into the entry.
type Change struct {
	Kind       ChangeKind
	Key, value []byte
}

// Builder encodes the data of an entry. The zero value is ready for Reset, and a Builder may be used again after
// Finish.
type Builder struct {
	// Now and Revision are the arguments of Reset. Changes counts the changes since then.
	Now      Clocks
	Revision uint64
	Changes  int

	data []byte
	// packed is the buffer of pack.
	packed []byte
}

// Reset starts an entry with a receipt for each call that has not failed.
func (b *Builder) Reset(now Clocks, revision uint64, calls []protocol.Call) {
	*b = Builder{data: b.data[:0], packed: b.packed, Now: now, Revision: revision}
	b.data = wire.AppendUint(wire.AppendDuration(b.data, now[PartitionClock]), revision)
	receipts := 0
	for i := range calls {
		if !calls[i].Failed {
			receipts++
		}
	}
	b.data = wire.AppendInt(b.data, receipts)
	for i := range calls {
		if !calls[i].Failed {
			b.data = wire.AppendBytes(append(b.data, calls[i].ID[:]...), calls[i].Result)
		}
	}
}

// Add appends a change without a value, such as a delete.
func (b *Builder) Add(kind ChangeKind, key []byte) {
	b.data = wire.AppendBytes(append(b.data, byte(kind)), key)
	b.Changes++
}

// Put replaces the record old by the value and the TTL of m.
// The caller may pass a zero old without having read it. The sweep then removes the old index entry.
func (b *Builder) Put(key []byte, old Record, m *protocol.Mutation) {
	b.removeFromIndex(key, old)
	next := b.newRecord(cmp.Or(m.RestoredRevision, b.Revision), m)
	if next.Deadline != 0 {
		b.Add(ChangePut, ExpiryKey(key, next.Deadline))
		b.data = wire.AppendInt(b.data, 0)
	}
	b.addRecord(key, next)
}

// newRecord returns the record that a put writes.
func (b *Builder) newRecord(revision uint64, m *protocol.Mutation) Record {
	return Record{
		Revision: revision, Value: m.Value,
		Deadline: b.Now.DeadlineOf(m), TTL: max(m.TTL, 0), inheritsTTL: m.InheritsTTL,
	}
}

// AddSuperseded adds the changes that precede the entry's last change of a key. They are for watchers. Storage
// applies an entry atomically, so no read sees them, and they need no place in the expiry index.
func (b *Builder) AddSuperseded(key []byte, mutations []protocol.Mutation) {
	start := len(b.data)
	revision := b.Revision - uint64(len(mutations))
	for i := range mutations {
		if m := &mutations[i]; m.Delete {
			b.Add(ChangeDelete, key)
		} else {
			b.addRecord(key, b.newRecord(revision, m))
		}
		revision++
	}
	b.pack(key, start)
}

func (b *Builder) addRecord(key []byte, next Record) {
	var scratch [3 * binary.MaxVarintLen64]byte
	header := next.AppendHeader(scratch[:0])
	b.Add(ChangePut, key)
	b.data = wire.AppendInt(b.data, len(header)+len(next.Value))
	b.data = append(append(b.data, header...), next.Value...)
}

// Remove deletes or expires the record old.
func (b *Builder) Remove(kind ChangeKind, key []byte, old Record) {
	b.removeFromIndex(key, old)
	b.Add(kind, key)
}

func (b *Builder) removeFromIndex(key []byte, old Record) {
	if old.Deadline != 0 {
		b.Add(ChangeDelete, ExpiryKey(key, old.Deadline))
	}
}

// Size returns the size of the entry so far, in bytes.
func (b *Builder) Size() int { return len(b.data) }

// Finish returns a copy of the entry's data.
func (b *Builder) Finish() []byte { return bytes.Clone(b.data) }

// Reader decodes the data of an entry. An epoch mark has no receipts and no changes.
type Reader struct {
	wire.Decoder
	// Clock and Revision are those that the primary has passed to Builder.Reset.
	Clock    time.Duration
	Revision uint64
	receipts int // number of unread receipts
}

// ReadEntry returns a Reader for the data of an entry. Its results point into data.
func ReadEntry(data []byte) Reader {
	r := Reader{Decoder: wire.NewDecoder(data)}
	if len(data) > 0 {
		r.Clock = r.Duration()
		r.Revision = r.Uint()
		r.receipts = r.Count(len(protocol.CallID{}))
	}
	return r
}

// NextReceipt returns the next receipt, or false after the last one.
func (r *Reader) NextReceipt() (id, result []byte, ok bool) {
	if r.receipts == 0 {
		return nil, nil, false
	}
	r.receipts--
	id = r.Fixed(len(protocol.CallID{}))
	result = r.Bytes()
	return id, result, r.Err() == nil
}

// NextChange returns the next change, or false after the last one or after an error.
func (r *Reader) NextChange() (c Change, ok bool) {
	for r.receipts > 0 {
		r.NextReceipt()
	}
	if !r.More() {
		return Change{}, false
	}
	c.Kind = ChangeKind(r.Byte())
	c.Key = r.Bytes()
	if c.Kind.hasValue() {
		c.value = r.Bytes()
	}
	minKeyBytes := KeyPrefixBytes
	if c.ConcernsDrop() {
		minKeyBytes += dropIndexBytes
	}
	if c.Kind < ChangePut || c.Kind > ChangePacked || len(c.Key) < minKeyBytes {
		r.Fail()
	}
	return c, r.Err() == nil
}

// NextEffectiveChange is like NextChange, but skips a ChangePacked, and each change that the following one overwrites.
func (r *Reader) NextEffectiveChange() (c Change, ok bool) {
	c, ok = r.NextChange()
	for ok && r.More() {
		ahead := *r
		next, found := ahead.NextChange()
		if !found || (c.Kind != ChangePacked && !bytes.Equal(next.Key, c.Key)) {
			break
		}
		c = next
		*r = ahead
	}
	return c, ok
}

// Record returns the state of the key after the change. The key must not be in the expiry index, and the change must
// not be packed.
func (c Change) Record() Record {
	if c.Kind != ChangePut {
		return Record{}
	}
	r, _ := DecodeRecord(c.value) // Builder.Put has encoded it, and checksums protect the log
	return r
}

// dropIndexBytes is the size of a Raft index in a DropKey.
const dropIndexBytes = 8

// DropKey returns the key of a ChangeClear or a ChangePurged. It is not a storage key. It has the kind of an
// AppliedState, so that no reader of entries takes it for a record.
func DropKey(index uint64, table string) []byte {
	return append(binary.BigEndian.AppendUint64(AppendKeyPrefix(nil, 0, KindState), index), table...)
}

// ConcernsDrop reports whether the change has a DropKey.
func (c Change) ConcernsDrop() bool { return c.Kind == ChangeClear || c.Kind == ChangePurged }

// Drop decodes a DropKey.
func (c Change) Drop() topology.DroppedTable {
	rest := c.Key[KeyPrefixBytes:]
	return topology.DroppedTable{Index: binary.BigEndian.Uint64(rest), Name: string(rest[dropIndexBytes:])}
}

// NextDropChange is NextChange for an entry whose changes concern a drop. Such an entry has no other changes and
// no receipts. For any other entry it returns false.
func (r *Reader) NextDropChange() (c Change, ok bool) {
	if r.receipts > 0 {
		return Change{}, false
	}
	c, ok = r.NextChange()
	return c, ok && c.ConcernsDrop()
}

// RecordChanges yields the changes that entries make to the records of tables, except for the packed ones.
func RecordChanges(entries []replog.Entry) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for _, entry := range entries {
			r := ReadEntry(entry.Data)
			for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
				if c.Kind != ChangePacked && QualifiedNameOf(c.Key) != nil && !yield(c) {
					return
				}
			}
		}
	}
}

// ExtractTable returns the data of an entry with only the changes to one table.
func ExtractTable(data, table []byte) []byte {
	r := ReadEntry(data)
	var b Builder
	b.Reset(Clocks{PartitionClock: r.Clock}, r.Revision, nil)
	for c, ok := r.NextChange(); ok; c, ok = r.NextChange() {
		if !bytes.Equal(TableOf(c.Key), table) {
			continue
		}
		b.Add(c.Kind, c.Key)
		if c.Kind.hasValue() {
			b.data = wire.AppendBytes(b.data, c.value)
		}
	}
	return b.Finish()
}
