package format

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// A key of a command log ends with one of these sections and an eight-byte number. The comments show the number, and
// the value. A trim deletes the first two sections with one range.
const (
	sectionBase      = 'b' // an offset; a piece of a restored snapshot
	sectionCommands  = 'c' // an index; a Command
	sectionDiscarded = 'd' // a revision; the Removal
	sectionFloor     = 'f' // zero; the Floor

	logSuffixBytes = 1 + 8
)

// CommandLog locates the log of one state machine in one partition. It is immutable.
//
// Suppose that the log of "ledger" has the floor 7,040 and the commands 7,043 and 7,050. A state whose last command is
// 7,040 or 7,043 can catch up from it. One whose last command is 7,001 is too old. One whose last command is 7,045
// has applied a command that the partition has lost.
//
// The index of a command is the revision of its entry. Indexes therefore have gaps, but a failover never issues one
// again, so an index alone identifies the whole history up to it. Raft needs a term for that.
//
// The log is in the first bucket of its partition. A split leaves it to the child with the parent's index. Only
// a Removal is in every bucket, because a discarded call may be repeated in either child.
type CommandLog struct {
	prefix []byte
	// partitions is Layout.Partitions.
	partitions int
}

// CommandLog returns the log of the table with the given name in storage.
func (l Layout) CommandLog(partition int, table string) CommandLog {
	prefix := AppendKeyPrefix(make([]byte, 0, KeyPrefixBytes+len(table)+1), l.ordinal(partition), KindCommandLog)
	return CommandLog{prefix: AppendQualifiedName(prefix, table, ""), partitions: l.Partitions}
}

// Span returns the keys of the log.
func (l CommandLog) Span() kv.Span { return kv.Span{Start: l.key(0, 0), End: l.key(KindEnd, 0)} }

func (l CommandLog) key(section byte, number uint64) []byte {
	key := append(make([]byte, 0, len(l.prefix)+logSuffixBytes), l.prefix...)
	return binary.BigEndian.AppendUint64(append(key, section), number)
}

// numberOf returns the number in a key, or false if the key is not in the given section of the log.
func (l CommandLog) numberOf(key []byte, section byte) (uint64, bool) {
	suffix, ok := bytes.CutPrefix(key, l.prefix)
	if !ok || len(suffix) != logSuffixBytes || suffix[0] != section {
		return 0, false
	}
	return binary.BigEndian.Uint64(suffix[1:]), true
}

// Command is an element of a CommandLog. Its slices point into the bytes from which it was decoded.
type Command struct {
	Index uint64
	// Partitions is the number of partitions at the time of the command.
	Partitions int
	// Version is the machine's version in the primary's catalog. The highest one so far in the log is in force.
	Version int
	// Time is the primary's wall clock, since 1970.
	Time time.Duration
	// Kind is that of the change which has appended the element.
	Kind       protocol.LogChangeKind
	Key, Value []byte
}

// IsProposed reports whether the element is a command of the application. The nodes append the others for themselves.
func (c *Command) IsProposed() bool { return c.Kind == protocol.LogCommand }

// DecodeCommand returns the element with an index and a stored form. The error is wire.ErrMalformed.
func DecodeCommand(index uint64, b []byte) (Command, error) {
	d := wire.NewDecoder(b)
	c := Command{Index: index, Partitions: d.Int(), Time: d.Duration(), Kind: protocol.LogChangeKind(d.Byte())}
	c.Version, c.Key, c.Value = d.Int(), d.Bytes(), d.Rest()
	return c, d.Finish()
}

// Floor says where a log starts. The zero value belongs to a log that was never trimmed.
type Floor struct {
	// Index is the last command that the log no longer has. It is 0 if the log starts from an empty state.
	Index uint64
	// Partitions is the number of partitions when the floor was written.
	Partitions int
}

// IsSet reports whether the log has been trimmed or restarted.
func (f Floor) IsSet() bool { return f.Partitions != 0 }

// IsBroken reports whether the log may have lost any of its keys; see MarkBroken.
func (f Floor) IsBroken() bool { return f.Index == BrokenFloor }

// BrokenFloor is the Floor.Index of a broken log. No state reaches it.
const BrokenFloor = math.MaxUint64

// MarkBroken records that keys of the log were discarded with a damaged file. Indexes have gaps, so a replay could not
// notice the missing commands. Only a LogRestart makes the log usable again.
func (l CommandLog) MarkBroken(w kv.Writer) {
	w.Set(l.key(sectionFloor, 0), l.encodeFloor(BrokenFloor))
}

func (l CommandLog) encodeFloor(index uint64) []byte {
	return wire.AppendInt(wire.AppendUint(nil, index), l.partitions)
}

func decodeFloor(b []byte) (Floor, error) {
	d := wire.NewDecoder(b)
	floor := Floor{Index: d.Uint(), Partitions: d.Int()}
	return floor, d.Finish()
}

// AddChange adds the effects of a valid change to an entry. key is that of a command.
func (l CommandLog) AddChange(entry *Builder, key string, change *protocol.LogChange) {
	setFloor := func() { entry.addBytes(ChangePut, l.key(sectionFloor, 0), l.encodeFloor(change.Index)) }
	recordDiscard := func() {
		removal := wire.AppendUint([]byte{byte(change.Kind)}, change.Index)
		entry.addBytes(ChangePut, l.key(sectionDiscarded, entry.Revision), removal)
	}
	switch change.Kind {
	case protocol.LogCommand, protocol.LogResults, protocol.LogUpgrade:
		var scratch [64]byte
		header := wire.AppendDuration(wire.AppendInt(scratch[:0], l.partitions), entry.Now[WallClock])
		header = wire.AppendBytes(wire.AppendInt(append(header, byte(change.Kind)), change.Version), key)
		entry.Add(ChangePut, l.key(sectionCommands, entry.Revision))
		entry.data = append(append(wire.AppendInt(entry.data, len(header)+len(change.Data)), header...), change.Data...)
	case protocol.LogTrim:
		entry.addBytes(ChangeDeleteRange, l.key(sectionBase, 0), l.key(sectionCommands, change.Index+1))
		setFloor()
	case protocol.LogSkip:
		entry.addBytes(ChangeDeleteRange, l.key(sectionCommands, change.Index), l.key(sectionCommands, change.Index+1))
		recordDiscard()
	case protocol.LogRestart:
		entry.addBytes(ChangeDeleteRange, l.key(sectionBase, 0), l.key(sectionDiscarded, 0))
		recordDiscard()
		setFloor()
	case protocol.LogBase:
		entry.addBytes(ChangePut, l.key(sectionBase, change.Index), change.Data)
	case protocol.LogReplay:
		_ = change.Replayed(func(index uint64, stored []byte) { // The change is valid.
			entry.addBytes(ChangePut, l.key(sectionCommands, index), stored)
		})
	}
}

func (b *Builder) addBytes(kind ChangeKind, key, value []byte) {
	b.Add(kind, key)
	b.data = wire.AppendBytes(b.data, value)
}

// ConcernsCommandLog reports whether the key of the change belongs to a CommandLog. OwnerOf then returns its table.
func (c Change) ConcernsCommandLog() bool { return c.Key[OrdinalBytes] == KindCommandLog }

// Command returns the command that a change of a CommandLog appends, or false.
func (c Change) Command() (Command, bool) {
	suffix := c.Key[len(c.Key)-logSuffixBytes:]
	if c.Kind != ChangePut || suffix[0] != sectionCommands {
		return Command{}, false
	}
	command, err := DecodeCommand(binary.BigEndian.Uint64(suffix[1:]), c.value)
	return command, err == nil
}

// Stored returns the bytes that a ChangePut stores. They point into the entry.
func (c Change) Stored() []byte { return c.value }

// Floor returns the floor that a change of a CommandLog sets, or false.
func (c Change) Floor() (Floor, bool) {
	if c.Kind != ChangePut || c.Key[len(c.Key)-logSuffixBytes] != sectionFloor {
		return Floor{}, false
	}
	floor, err := decodeFloor(c.value)
	return floor, err == nil
}

// Removal is the record of a LogSkip or a LogRestart. No trim deletes it.
type Removal struct {
	// Revision is that of the entry. Kind and Index are those of its protocol.LogChange.
	Revision uint64
	Kind     protocol.LogChangeKind
	Index    uint64
}

func decodeRemoval(revision uint64, b []byte) (Removal, error) {
	d := wire.NewDecoder(b)
	removal := Removal{Revision: revision, Kind: protocol.LogChangeKind(d.Byte()), Index: d.Uint()}
	return removal, d.Finish()
}

// Skipped returns the command that a change with IsDiscard skips, or false.
func (c Change) Skipped() (index uint64, ok bool) {
	removal, err := decodeRemoval(0, c.value)
	return removal.Index, err == nil && removal.Kind == protocol.LogSkip
}

// IsDiscard reports whether a change of a CommandLog stores a Removal.
func (c Change) IsDiscard() bool {
	return c.Kind == ChangePut && c.Key[len(c.Key)-logSuffixBytes] == sectionDiscarded
}

// The following methods read a log through an iterator over its Span. Their results are valid only if the iterator then
// closes without an error. Their own error is wire.ErrMalformed.

// seek moves to the first key of a section that has at least the given number, and returns its number.
func (l CommandLog) seek(iterator kv.Iterator, section byte, number uint64) (uint64, bool) {
	kv.SetLimit(iterator, l.key(section+1, 0))
	if !iterator.SeekGE(l.key(section, number)) {
		return 0, false
	}
	return l.numberOf(iterator.Key(), section)
}

// ReadFloor returns where the log starts.
func (l CommandLog) ReadFloor(iterator kv.Iterator) (Floor, error) {
	if _, found := l.seek(iterator, sectionFloor, 0); !found {
		return Floor{}, nil
	}
	return decodeFloor(iterator.Value())
}

// Has reports whether the log has the command with an index.
func (l CommandLog) Has(iterator kv.Iterator, index uint64) bool {
	next, found := l.seek(iterator, sectionCommands, index)
	return found && next == index
}

// ReadCommands returns the commands after an index, until their size has reached maxBytes. The caller owns them.
// more is false if they are the last ones.
func (l CommandLog) ReadCommands(iterator kv.Iterator, after uint64, maxBytes int) (_ []Command, more bool, _ error) {
	var commands []Command
	size := 0
	index, found := l.seek(iterator, sectionCommands, after+1)
	for found && size < maxBytes {
		command, err := DecodeCommand(index, bytes.Clone(iterator.Value()))
		if err != nil {
			return nil, false, err
		}
		commands = append(commands, command)
		size += command.Size()
		if found = iterator.Next(); found {
			index, found = l.numberOf(iterator.Key(), sectionCommands)
		}
	}
	return commands, found, nil
}

// commandOverhead is about what a Command needs in memory or in storage, apart from its key and its value.
const commandOverhead = 64

// Size returns about how many bytes the command takes.
func (c *Command) Size() int { return commandOverhead + len(c.Key) + len(c.Value) }

// ReadBase returns the piece of the restored snapshot that starts at an offset, or nil. The caller owns it.
func (l CommandLog) ReadBase(iterator kv.Iterator, offset uint64) []byte {
	if start, found := l.seek(iterator, sectionBase, offset); !found || start != offset {
		return nil
	}
	return bytes.Clone(iterator.Value())
}

// IsUsed reports whether the machine may differ from a new one: the log has a restored snapshot or a command, or has
// been trimmed. Other elements do not count.
func (l CommandLog) IsUsed(iterator kv.Iterator) (bool, error) {
	for _, section := range []byte{sectionBase, sectionFloor} {
		if _, found := l.seek(iterator, section, 0); found {
			return true, nil
		}
	}
	return l.HasCommandAfter(iterator, 0)
}

// HasCommandAfter reports whether a command follows an index. Other elements do not count.
func (l CommandLog) HasCommandAfter(iterator kv.Iterator, index uint64) (bool, error) {
	for {
		var found bool
		if index, found = l.seek(iterator, sectionCommands, index+1); !found {
			return false, nil
		}
		if command, err := DecodeCommand(index, iterator.Value()); err != nil || command.IsProposed() {
			return err == nil, err
		}
	}
}

// ReadRemovals returns all removals, oldest first.
func (l CommandLog) ReadRemovals(iterator kv.Iterator) (removals []Removal, _ error) {
	revision, found := l.seek(iterator, sectionDiscarded, 0)
	for found {
		removal, err := decodeRemoval(revision, iterator.Value())
		if err != nil {
			return nil, err
		}
		removals = append(removals, removal)
		revision, found = l.seek(iterator, sectionDiscarded, revision+1)
	}
	return removals, nil
}

// WasDiscarded reports whether a Removal covers any index from first to last.
func (l CommandLog) WasDiscarded(iterator kv.Iterator, first, last uint64) (bool, error) {
	removals, err := l.ReadRemovals(iterator)
	return slices.ContainsFunc(removals, func(r Removal) bool {
		if r.Kind == protocol.LogSkip {
			return first <= r.Index && r.Index <= last
		}
		return first <= r.Revision && r.Index < last
	}), err
}
