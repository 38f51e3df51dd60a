package engine

import (
	"math"
	"slices"
	"sort"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// The archive
//
// The archive is the catch-up log on disk. It extends the logs in memory into the past:
//
//  1. trimLogs passes the entries that it discards to archiveEntries. That keeps them only if an assigned replica may
//     lack them, so a healthy cluster writes nothing. Followers keep them too, because they may become the primary.
//  2. The entries of one trimLogs form one file. A file consists of pieces, each with its own checksum.
//  3. The primary reads the pieces that a learner needs, and sends them as ordinary Appends; see archive_send.go.
//  4. Each tick releases the pieces that no replica needs. A file is deleted with its last piece.
//
// The archive is only a cache of committed entries. It drops pieces if a write or a read fails, if the disk is too
// slow, and if it exceeds its budget. A learner that needs those gets a snapshot. For the same reason, the files are
// not synced, and a new process starts without them. A Volatile node keeps the pieces in memory.
//
// Invariant: the pieces of a partition have no gaps, and end at the base of its log.

// maxArchivePieces limits the memory for the index of the archive to about 32 MiB.
const maxArchivePieces = 1 << 18

// maxUnwrittenBytes limits the archived entries that wait in memory for the disk.
func (c *Config) maxUnwrittenBytes() int64 { return int64(max(c.RetainBytes, c.SegmentBytes)) }

// archiveState is the node's part of the archive. All sizes include replog.EntryOverhead.
type archiveState struct {
	// files are those with live pieces, oldest first. bytes and pieces are their totals.
	files  []*archiveFile
	bytes  int64
	pieces int
	// filling collects the pieces of the running trimLogs, or is nil.
	filling    *archiveFile
	lastFileID uint64
	// unwritten is the size of the files that are not on disk yet.
	unwritten int64
	budget    int64
}

type archiveFile struct {
	id     uint64
	pieces []*archivePiece
	bytes  int64
	// live counts the pieces that are not released, and tasks counts the reads and writes in flight.
	live, tasks int
}

// archivePiece holds consecutive entries of one partition and one epoch.
type archivePiece struct {
	file *archiveFile
	// partition is nil after the piece is released.
	partition  *partition
	prev, last replog.Position
	// logOffset is the replog.Log.Offset of prev.
	logOffset, bytes int64
	// entries is nil once the piece is on disk, at fileOffset.
	entries    []replog.Entry
	fileOffset int64
	fileBytes  int
}

// ArchiveBytes returns an upper bound of the size of the archive. The node frees that space when it needs it.
func (e *Engine) ArchiveBytes() int64 { return e.archive.bytes }

// SetArchiveSpace sets the budget of the archive, which is initially 0. The argument limit is the configured maximum.
// The argument spare is how many more bytes storage can take before it is full. The archive leaves at least as much
// spare space as it uses, so it is gone before the node refuses a write.
func (e *Engine) SetArchiveSpace(limit, spare int64) {
	a := &e.archive
	share := (a.bytes - a.unwritten + spare) / 2
	if e.config.Volatile {
		// Storage does not count the archive, and the garbage collector doubles its cost.
		share = spare / 4
	}
	a.budget = max(min(limit, share), 0)
	e.enforceArchiveBudget()
}

func (e *Engine) enforceArchiveBudget() {
	for a := &e.archive; a.bytes > a.budget || a.pieces > maxArchivePieces; {
		e.discardPieces(a.files[0].pieces...)
	}
}

// neededAfter returns the index after which another replica may lack committed entries, or math.MaxUint64.
func (e *Engine) neededAfter(p *partition) uint64 {
	needed := uint64(math.MaxUint64)
	if e.topology == nil || p.index >= len(e.topology.Partitions) || p.state != partitionActive {
		return needed
	}
	for _, r := range e.topology.Partitions[p.index].Replicas {
		if r.State == topology.ReplicaInSync || r.Node == e.config.NodeID {
			continue
		}
		if p.primary == nil || p.primary.member(r.Node) == nil {
			return 0 // This node does not know where the replica's log ends.
		}
		m := p.primary.member(r.Node)
		needed = min(needed, max(m.follower.Match, m.copy.snapshotIndex))
	}
	return needed
}

// archiveEntries keeps the entries up to an index if a replica needs them. The caller then trims them from the log,
// and calls finishArchiveFile after the last partition.
func (e *Engine) archiveEntries(p *partition, through uint64) {
	a, log := &e.archive, p.log()
	needed := e.neededAfter(p)
	if needed >= through || a.budget == 0 || a.unwritten >= e.config.maxUnwrittenBytes() {
		e.releaseArchive(p, math.MaxUint64)
		return
	}
	if a.filling == nil {
		a.lastFileID++
		a.filling = &archiveFile{id: a.lastFileID}
	}
	for prev := log.Base(); prev.Index < through; {
		entries := log.Entries(prev.Index, through, e.config.quantumBytes())
		count := sort.Search(len(entries), func(i int) bool { return entries[i].Epoch != entries[0].Epoch })
		last := entries[count-1].Position
		piece := &archivePiece{
			file: a.filling, partition: p, prev: prev, last: last, entries: slices.Clone(entries[:count]),
			logOffset: log.Offset(prev.Index), bytes: int64(log.Bytes(prev.Index, last.Index)),
		}
		a.filling.pieces = append(a.filling.pieces, piece)
		a.filling.bytes += piece.bytes
		p.archive = append(p.archive, piece)
		p.replica.ExtendArchive(prev, last)
		prev = last
	}
}

// finishArchiveFile starts to write the pieces that archiveEntries has collected.
func (e *Engine) finishArchiveFile() {
	a := &e.archive
	file := a.filling
	if file == nil {
		return
	}
	a.filling = nil
	file.live = len(file.pieces)
	a.files = append(a.files, file)
	a.bytes += file.bytes
	a.pieces += len(file.pieces)
	if !e.config.Volatile && file.bytes <= a.budget {
		a.unwritten += file.bytes
		file.tasks++
		e.startTask(&archiveWrite{file: file})
	}
	e.enforceArchiveBudget()
}

// discardPieces releases pieces together with the earlier ones of their partitions.
func (e *Engine) discardPieces(pieces ...*archivePiece) {
	for _, piece := range pieces {
		if piece.partition != nil {
			e.releaseArchive(piece.partition, piece.last.Index)
		}
	}
}

// releaseArchive releases the partition's pieces that end at or before an index.
func (e *Engine) releaseArchive(p *partition, through uint64) {
	a := &e.archive
	for len(p.archive) > 0 && p.archive[0].last.Index <= through {
		piece := p.archive[0]
		p.archive[0] = nil
		p.archive = p.archive[1:]
		p.replica.TrimArchive(piece.last)
		piece.partition = nil
		file := piece.file
		file.live--
		if file.live > 0 {
			continue
		}
		i := slices.Index(a.files, file)
		a.files = slices.Delete(a.files, i, i+1)
		a.bytes -= file.bytes
		a.pieces -= len(file.pieces)
		e.deleteIfUnused(file)
	}
}

func (e *Engine) deleteIfUnused(file *archiveFile) {
	if file.live == 0 && file.tasks == 0 && !e.config.Volatile {
		e.startTask(archiveDelete{id: file.id})
	}
}

// pieceWith returns the first piece that ends at or after an index, which must not exceed the base of the log.
func (p *partition) pieceWith(index uint64) *archivePiece {
	return p.archive[sort.Search(len(p.archive), func(i int) bool { return p.archive[i].last.Index >= index })]
}

// logOffset extends replog.Log.Offset to the archive. It rounds down to the start of a piece.
func (p *partition) logOffset(index uint64) int64 {
	if base := p.log().Base().Index; index >= base || len(p.archive) == 0 {
		return p.log().Offset(max(index, base))
	}
	return p.pieceWith(index + 1).logOffset
}
