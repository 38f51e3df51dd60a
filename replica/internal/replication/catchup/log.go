package catchup

import (
	"math"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// maxPieces limits the memory for the index of the catch-up log to about 32 MiB.
const maxPieces = 1 << 18

// Config holds the parameters of a Log and a Tracker. All sizes must be positive.
type Config struct {
	// Volatile means that the node has no disk.
	Volatile bool
	// PieceBytes is the size at which a piece is complete.
	PieceBytes int
	// WindowBytes limits the entries in flight to the copies on one node.
	WindowBytes int
	// MaxUnwrittenBytes limits the pieces that wait in memory for the disk.
	MaxUnwrittenBytes int64
}

// Env connects a Log and a Tracker to their node.
type Env struct {
	// Clock measures all times.
	Clock *uptime.Clock
	// StartTask passes a task to the driver.
	StartTask func(Task)
	// PieceReady reports that Link.NextAppend has a message for a node.
	PieceReady func(node string)
	// CanSendSnapshot reports whether the local primary of a partition could send a complete snapshot now.
	CanSendSnapshot func(partition int) bool
	// SnapshotPreferred reports that a follower of a partition has changed to the state replog.NeedsSnapshot.
	SnapshotPreferred func(partition int)
}

// Log is the catch-up log of one node. All its sizes include replog.EntryOverhead.
type Log struct {
	config Config
	env    Env
	// files are those with live pieces, oldest first. bytes and pieces are their totals.
	files  []*file
	bytes  int64
	pieces int
	// filling collects the pieces until the next FinishFile, or is nil.
	filling    *file
	lastFileID uint64
	// unwritten is the size of the files that are not on disk yet.
	unwritten int64
	budget    int64
}

type file struct {
	id     uint64
	pieces []*piece
	bytes  int64
	// live counts the pieces that are not released, and tasks counts the reads and writes in flight.
	live, tasks int
}

// piece holds consecutive entries of one partition and one epoch.
type piece struct {
	file *file
	// tail is nil after the piece is released.
	tail       *Tail
	prev, last replog.Position
	// logOffset is the replog.Log.Offset of prev.
	logOffset, bytes int64
	// entries is nil once the piece is on disk, at fileOffset.
	entries    []replog.Entry
	fileOffset int64
	fileBytes  int
}

// NewLog returns an empty log. It keeps nothing until SetSpace has given it a budget.
func NewLog(config Config, env Env) *Log { return &Log{config: config, env: env} }

// Bytes returns an upper bound of the size of the log. The node frees that space when it needs it.
func (l *Log) Bytes() int64 { return l.bytes }

// SetSpace sets the budget in bytes. The argument limit is the configured maximum. The argument spare is how many more
// bytes storage can take before it is full. The log leaves at least as much spare space as it uses, so it is gone
// before the node refuses a write.
func (l *Log) SetSpace(limit, spare int64) {
	share := (l.bytes - l.unwritten + spare) / 2
	if l.config.Volatile {
		// Storage does not count the pieces, and the garbage collector doubles their cost.
		share = spare / 4
	}
	l.budget = max(min(limit, share), 0)
	l.enforceBudget()
}

func (l *Log) enforceBudget() {
	for l.bytes > l.budget || l.pieces > maxPieces {
		discard(l.files[0].pieces...)
	}
}

// FinishFile starts to write the pieces that Tail.Keep has collected since the last call.
func (l *Log) FinishFile() {
	f := l.filling
	if f == nil {
		return
	}
	l.filling = nil
	f.live = len(f.pieces)
	l.files = append(l.files, f)
	l.bytes += f.bytes
	l.pieces += len(f.pieces)
	if !l.config.Volatile && f.bytes <= l.budget {
		l.unwritten += f.bytes
		f.tasks++
		l.env.StartTask(&writeTask{log: l, file: f})
	}
	l.enforceBudget()
}

// discard releases pieces together with the earlier ones of their partitions.
func discard(pieces ...*piece) {
	for _, p := range pieces {
		if p.tail != nil {
			p.tail.Release(p.last.Index)
		}
	}
}

func (l *Log) deleteIfUnused(f *file) {
	if f.live == 0 && f.tasks == 0 && !l.config.Volatile {
		l.env.StartTask(deleteTask{id: f.id})
	}
}

// Tail is one partition's part of the catch-up log: the entries before those in memory.
type Tail struct {
	log       *Log
	partition int
	replica   *replog.Replica
	// pieces are in the order of their entries.
	pieces []*piece
}

// NewTail returns the empty tail of a local replica. The tail tells the replica which entries it has.
func (l *Log) NewTail(partition int, replica *replog.Replica) *Tail {
	return &Tail{log: l, partition: partition, replica: replica}
}

// IsEmpty reports whether the tail has no entries.
func (t *Tail) IsEmpty() bool { return len(t.pieces) == 0 }

// Keep takes the entries up to the index through, if anyone may lack those after the index neededAfter. The caller
// must then trim them from the log in memory, and call Log.FinishFile after the last partition.
func (t *Tail) Keep(through, neededAfter uint64) {
	l, memory := t.log, t.replica.Log()
	if neededAfter >= through || l.budget == 0 || l.unwritten >= l.config.MaxUnwrittenBytes {
		t.Release(math.MaxUint64)
		return
	}
	if l.filling == nil {
		l.lastFileID++
		l.filling = &file{id: l.lastFileID}
	}
	for prev := memory.Base(); prev.Index < through; {
		entries := memory.Entries(prev.Index, through, l.config.PieceBytes)
		count := sort.Search(len(entries), func(i int) bool { return entries[i].Epoch != entries[0].Epoch })
		last := entries[count-1].Position
		p := &piece{
			file: l.filling, tail: t, prev: prev, last: last, entries: slices.Clone(entries[:count]),
			logOffset: memory.Offset(prev.Index), bytes: int64(memory.Bytes(prev.Index, last.Index)),
		}
		l.filling.pieces = append(l.filling.pieces, p)
		l.filling.bytes += p.bytes
		t.pieces = append(t.pieces, p)
		t.replica.ExtendCatchUpLog(prev, last)
		prev = last
	}
}

// Release gives up the pieces that end at or before an index.
func (t *Tail) Release(through uint64) {
	l := t.log
	for len(t.pieces) > 0 && t.pieces[0].last.Index <= through {
		p := t.pieces[0]
		t.pieces[0] = nil
		t.pieces = t.pieces[1:]
		t.replica.TrimCatchUpLog(p.last)
		p.tail = nil
		f := p.file
		f.live--
		if f.live > 0 {
			continue
		}
		i := slices.Index(l.files, f)
		l.files = slices.Delete(l.files, i, i+1)
		l.bytes -= f.bytes
		l.pieces -= len(f.pieces)
		l.deleteIfUnused(f)
	}
}

// pieceWith returns the first piece that ends at or after an index, which must not exceed the base of the log.
func (t *Tail) pieceWith(index uint64) *piece {
	return t.pieces[sort.Search(len(t.pieces), func(i int) bool { return t.pieces[i].last.Index >= index })]
}

// offset extends replog.Log.Offset to the tail. It rounds down to the start of a piece.
func (t *Tail) offset(index uint64) int64 {
	memory := t.replica.Log()
	if base := memory.Base().Index; index >= base || len(t.pieces) == 0 {
		return memory.Offset(max(index, base))
	}
	return t.pieceWith(index + 1).logOffset
}

// endOffset returns the offset of the last entry.
func (t *Tail) endOffset() int64 { return t.offset(t.replica.Log().Last().Index) }
