package engine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// The data of a log entry consists of:
//
//	the partition's clock and the entry's revision
//	the number of receipts, and for each a call's ID and result
//	changes until the end: a changeKind, a storage key and, for a put, the stored bytes
//
// The changes have the entry's revision, with one exception. An entry that combines several calls may change
// their key repeatedly. Each of those changes has the revision before that of the next one.

// changeKind is the kind of a change to storage.
type changeKind byte

const (
	changePut changeKind = iota + 1
	changeDelete
	// changeExpire is a delete that watchers see as an expiry.
	changeExpire
	// changeClear deletes all keys of a dropped table. changePurged ends a purge. Both have a dropKey.
	changeClear
	changePurged
)

// change is one blind write to storage. Its slices point into the entry.
type change struct {
	kind       changeKind
	key, value []byte
}

// entryBuilder encodes the data of an entry.
type entryBuilder struct {
	data     []byte
	now      clocks
	revision uint64
	changes  int
}

// reset starts an entry with a receipt for each call that has not failed.
func (b *entryBuilder) reset(now clocks, revision uint64, calls []protocol.Call) {
	*b = entryBuilder{data: b.data[:0], now: now, revision: revision}
	b.data = wire.AppendUint(wire.AppendDuration(b.data, now[partitionClock]), revision)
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

func (b *entryBuilder) add(kind changeKind, key []byte) {
	b.data = wire.AppendBytes(append(b.data, byte(kind)), key)
	b.changes++
}

// put replaces the record old by the value and the TTL of m.
// The caller may pass a zero old without having read it. The sweep then removes the old index entry.
func (b *entryBuilder) put(key []byte, old record, m *protocol.Mutation) {
	b.removeFromIndex(key, old)
	next := b.newRecord(cmp.Or(m.RestoredRevision, b.revision), m)
	if next.deadline != 0 {
		b.add(changePut, expiryKey(key, next.deadline))
		b.data = wire.AppendInt(b.data, 0)
	}
	b.addRecord(key, next)
}

// newRecord returns the record that a put writes.
func (b *entryBuilder) newRecord(revision uint64, m *protocol.Mutation) record {
	return record{
		revision: revision, value: m.Value,
		deadline: b.now.deadlineOf(m), ttl: max(m.TTL, 0), inheritsTTL: m.InheritsTTL,
	}
}

// addSuperseded adds the changes that precede the entry's last change of a key. They are for watchers. Storage
// applies an entry atomically, so no read sees them, and they need no place in the expiry index.
func (b *entryBuilder) addSuperseded(key []byte, mutations []protocol.Mutation) {
	revision := b.revision - uint64(len(mutations))
	for i := range mutations {
		if m := &mutations[i]; m.Delete {
			b.add(changeDelete, key)
		} else {
			b.addRecord(key, b.newRecord(revision, m))
		}
		revision++
	}
}

func (b *entryBuilder) addRecord(key []byte, next record) {
	var scratch [3 * binary.MaxVarintLen64]byte
	header := next.appendHeader(scratch[:0])
	b.add(changePut, key)
	b.data = wire.AppendInt(b.data, len(header)+len(next.value))
	b.data = append(append(b.data, header...), next.value...)
}

// remove deletes or expires the record old.
func (b *entryBuilder) remove(kind changeKind, key []byte, old record) {
	b.removeFromIndex(key, old)
	b.add(kind, key)
}

func (b *entryBuilder) removeFromIndex(key []byte, old record) {
	if old.deadline != 0 {
		b.add(changeDelete, expiryKey(key, old.deadline))
	}
}

// finish returns a copy of the entry's data.
func (b *entryBuilder) finish() []byte { return bytes.Clone(b.data) }

// entryReader decodes the data of an entry. An epoch mark has no receipts and no changes.
type entryReader struct {
	wire.Decoder
	clock    time.Duration
	revision uint64
	receipts int // number of unread receipts
}

func readEntry(data []byte) entryReader {
	r := entryReader{Decoder: wire.NewDecoder(data)}
	if len(data) > 0 {
		r.clock = r.Duration()
		r.revision = r.Uint()
		r.receipts = r.Count(len(protocol.CallID{}))
	}
	return r
}

// nextReceipt returns the next receipt, or false after the last one.
func (r *entryReader) nextReceipt() (id, result []byte, ok bool) {
	if r.receipts == 0 {
		return nil, nil, false
	}
	r.receipts--
	id = r.Fixed(len(protocol.CallID{}))
	result = r.Bytes()
	return id, result, r.Err() == nil
}

// nextChange returns the next change, or false after the last one or after an error.
func (r *entryReader) nextChange() (c change, ok bool) {
	for r.receipts > 0 {
		r.nextReceipt()
	}
	if !r.More() {
		return change{}, false
	}
	c.kind = changeKind(r.Byte())
	c.key = r.Bytes()
	if c.kind == changePut {
		c.value = r.Bytes()
	}
	minKeyBytes := keyPrefixBytes
	if c.concernsDrop() {
		minKeyBytes += dropIndexBytes
	}
	if c.kind < changePut || c.kind > changePurged || len(c.key) < minKeyBytes {
		r.Fail()
	}
	return c, r.Err() == nil
}

// nextEffectiveChange is like nextChange, but skips each change that the following one overwrites.
func (r *entryReader) nextEffectiveChange() (c change, ok bool) {
	c, ok = r.nextChange()
	for ok && r.More() {
		ahead := *r
		next, found := ahead.nextChange()
		if !found || !bytes.Equal(next.key, c.key) {
			break
		}
		c = next
		*r = ahead
	}
	return c, ok
}

// record returns the state of the key after the change. The key must not be in the expiry index.
func (c change) record() record {
	if c.kind != changePut {
		return record{}
	}
	r, _ := decodeRecord(c.value) // entryBuilder.put has encoded it, and checksums protect the log
	return r
}
