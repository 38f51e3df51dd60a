package tablebackup

import (
	"iter"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// LogEntry has the changes that one entry of a partition's log has made atomically.
type LogEntry struct {
	// Index is comparable with the Snapshot.Index of the partition's tables.
	Index uint64
	// Clock is the partition's clock when the primary wrote the entry.
	Clock time.Duration
	// Changes is not empty. It has a key repeatedly, oldest first, if the entry combines several calls.
	Changes []Change
}

// ChangeKind says what a Change does.
type ChangeKind uint8

// The kinds. Their numbers are part of the format.
const (
	ChangePut ChangeKind = iota + 1
	ChangeDelete
	// ChangeExpire is a delete at the end of a key's TTL.
	ChangeExpire
	// ChangeCommand appends to the log of a state machine.
	ChangeCommand
)

// Change is a change to one key, or a command of a state machine.
type Change struct {
	Kind ChangeKind
	// Revision is that of the write. It is also the index of a command.
	Revision uint64
	// MachineVersion is the version of the machine that was in force for a command.
	MachineVersion int
	// Entry has only Table and Key for a delete and an expiry. For a put, Remaining counts from LogEntry.Clock.
	// A command has Table, and its stored form as Value.
	Entry
}

// LogPacker encodes log entries. Each change is five unsigned varints, followed by an entry of a Packer. Those are
// LogEntry.Index, LogEntry.Clock, Kind, Revision and MachineVersion. The zero value has no entries.
type LogPacker struct{ packer Packer }

// Add appends a copy of a change. The changes of one log entry must be consecutive, and no number may be negative.
func (p *LogPacker) Add(index uint64, clock time.Duration, c Change) {
	//#nosec G115 -- UnpackLog refuses a negative number
	for _, number := range [...]uint64{index, uint64(clock), uint64(c.Kind), c.Revision, uint64(c.MachineVersion)} {
		p.packer.packed = protowire.AppendVarint(p.packer.packed, number)
	}
	p.packer.Add(c.Entry)
}

// Grow makes room for that many further bytes.
func (p *LogPacker) Grow(bytes int) { p.packer.packed = slices.Grow(p.packer.packed, bytes) }

// Bytes returns the encoded entries.
func (p *LogPacker) Bytes() []byte { return p.packer.Bytes() }

// UnpackLog yields the entries in the result of a LogPacker, and stops after an error. The keys and values point into
// packed. LogEntry.Changes is valid only until the next entry.
func UnpackLog(packed []byte) iter.Seq2[LogEntry, error] {
	return func(yield func(LogEntry, error) bool) {
		u := unpacker{rest: packed}
		var entry LogEntry
		for len(u.rest) > 0 {
			index, clock := u.uint(math.MaxUint64), u.duration()
			change := Change{
				Kind:           ChangeKind(u.uint(uint64(ChangeCommand))), //#nosec G115 -- limited
				Revision:       u.uint(math.MaxUint64),
				MachineVersion: int(u.uint(math.MaxInt32)), //#nosec G115 -- limited
				Entry:          u.entry(),
			}
			if u.isMalformed || change.Kind == 0 {
				yield(LogEntry{}, errMalformedEntry)
				return
			}
			if index != entry.Index && len(entry.Changes) > 0 {
				if !yield(entry, nil) {
					return
				}
				entry.Changes = entry.Changes[:0]
			}
			entry = LogEntry{Index: index, Clock: clock, Changes: append(entry.Changes, change)}
		}
		if len(entry.Changes) > 0 {
			yield(entry, nil)
		}
	}
}

// AppendCommand appends a command to a Part.Commands: its index as an unsigned varint, and its stored form with a
// length prefix.
func AppendCommand(commands []byte, index uint64, stored []byte) []byte {
	return protowire.AppendBytes(protowire.AppendVarint(commands, index), stored)
}

// UnpackCommands calls visit for each command in a Part.Commands. The stored forms point into commands.
func UnpackCommands(commands []byte, visit func(index uint64, stored []byte)) error {
	for u := (unpacker{rest: commands}); len(u.rest) > 0; {
		index, stored := u.uint(math.MaxUint64), u.bytes()
		if u.isMalformed {
			return errMalformedEntry
		}
		visit(index, stored)
	}
	return nil
}
