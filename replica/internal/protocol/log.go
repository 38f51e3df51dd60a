package protocol

import "github.com/skshohagmiah/clusterkit/replica/internal/wire"

// LogChangeKind says what a write does to the command log of a state machine.
type LogChangeKind uint8

// The kinds. Only LogCommand is for clients.
const (
	// LogCommand appends the command Data for the key Write.Scope.Name. Its index is the revision of the write.
	// Package service responds when the primary's machine has applied it, and sets Response.Result.
	LogCommand LogChangeKind = iota + 1
	// LogResults appends Data, which has the hashes of the primary's recent results.
	LogResults
	// LogUpgrade appends an element that has only its Version, so that the replicas migrate without a command.
	LogUpgrade
	// LogTrim deletes the start of the log, up to and including the command Index.
	LogTrim
	// LogSkip deletes the command Index, and no other.
	LogSkip
	// LogRestart deletes all commands. The log then continues from the state whose last command is Index.
	LogRestart
	// LogBase stores Data at the offset Index of the snapshot from which a restored machine starts.
	LogBase
	// LogReplay stores commands of a backup, which a restored machine applies after its snapshot. They keep their
	// indexes and their stored forms; see LogChange.Replayed.
	LogReplay
)

const (
	// maxReplayBytes limits the Data of a LogReplay. It has room for the largest command with its key and its header.
	maxReplayBytes = MaxValueBytes + MaxKeyBytes + itemOverhead
	// replayedOverhead exceeds the bytes that a replayed command adds to a log entry, apart from Data and the table.
	replayedOverhead = 24
)

// LogChange is a change to the command log of a state machine in one partition. The zero value changes nothing.
type LogChange struct {
	Kind  LogChangeKind
	Index uint64
	// Data has at most MaxValueBytes. That of a LogReplay may have a little more.
	Data []byte
	// FreesSpace lets a LogCommand pass although a disk is full.
	FreesSpace bool
	// Version is the machine's version in force. The primary sets it from its catalog, so it is not encoded.
	Version int
}

// ChangesLog reports whether Log is set.
func (w *Write) ChangesLog() bool { return w.Log.Kind != 0 }

// Replayed calls visit for each command of a LogReplay, whose Data has the form of tablebackup.Part.Commands. The
// stored forms point into Data. The error is wire.ErrMalformed.
func (c *LogChange) Replayed(visit func(index uint64, stored []byte)) error {
	d := wire.NewDecoder(c.Data)
	for d.More() {
		if index, stored := d.Uint(), d.Bytes(); d.Err() == nil {
			visit(index, stored)
		}
	}
	return d.Finish()
}

// size returns an upper bound of the bytes that the change adds to the log entry of a write with that scope.
func (c *LogChange) size(scope Key) int {
	if c.Kind == 0 {
		return 0
	}
	if c.Kind == LogReplay {
		size := len(c.Data)
		_ = c.Replayed(func(uint64, []byte) { size += replayedOverhead + len(scope.Table) }) // See validateLog.
		return size
	}
	// A restart names the table most often: in both ends of a range, and in two keys.
	return itemOverhead + 4*len(scope.Table) + len(scope.Name) + len(c.Data)
}

func (w *Write) validateLog() *Error {
	switch {
	case !w.ChangesLog():
		return nil
	case w.Log.Kind > LogReplay:
		return invalid("unknown change %d of a command log: upgrade this node", w.Log.Kind)
	case w.Scope.Table == "" || len(w.Calls) != 1 || w.Calls[0].Failed || len(w.Mutations)+len(w.Reads) > 0:
		return invalid("a change of a command log needs a table and exactly one call, and no mutations or reads")
	case w.Log.Kind == LogReplay:
		if w.Log.Replayed(func(uint64, []byte) {}) != nil {
			return invalid("the commands to replay are malformed")
		}
		return checkLimit("the size of the commands in bytes", len(w.Log.Data), maxReplayBytes)
	}
	return checkLimit("the size of the command in bytes", len(w.Log.Data), MaxValueBytes)
}

func (c *LogChange) appendTo(b []byte) []byte {
	b = append(b, byte(c.Kind))
	if c.Kind == 0 {
		return b
	}
	return wire.AppendBool(wire.AppendBytes(wire.AppendUint(b, c.Index), c.Data), c.FreesSpace)
}

func (c *LogChange) decode(d *wire.Decoder) {
	if kind := LogChangeKind(d.Byte()); kind != 0 {
		*c = LogChange{Kind: kind, Index: d.Uint(), Data: d.Bytes(), FreesSpace: d.Bool()}
	}
}
