package engine

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// ArchiveFiles stores the files of the archive. They need not be durable. The methods may be called concurrently.
type ArchiveFiles interface {
	// Write creates a file, and takes ownership of data.
	Write(id uint64, data []byte) error
	// ReadAt fills data from a file, or returns an error.
	ReadAt(id uint64, data []byte, offset int64) error
	// Remove deletes a file, if it exists.
	Remove(id uint64) error
}

// CatchUpTask is disk work for replicas that catch up. The driver calls Run and then Engine.CatchUpTaskDone.
type CatchUpTask interface {
	// Run may be called concurrently with other tasks and with the engine's methods. The engine survives any error.
	Run(files ArchiveFiles, store kv.Reader) error
	finish(e *Engine, err error)
}

func (e *Engine) startTask(task CatchUpTask) {
	e.effects.CatchUpTasks = append(e.effects.CatchUpTasks, task)
}

// HasCatchUpTasks reports whether the next Effects have CatchUpTasks. AppendMessages can start one.
func (e *Engine) HasCatchUpTasks() bool { return len(e.effects.CatchUpTasks) > 0 }

// CatchUpTaskDone reports the result of CatchUpTask.Run.
func (e *Engine) CatchUpTaskDone(task CatchUpTask, err error) { task.finish(e, err) }

// pieceChecksum covers the location too, so that it detects data from another file or offset.
func pieceChecksum(piece *archivePiece, encoded []byte) uint32 {
	location := binary.AppendVarint(binary.AppendUvarint(nil, piece.file.id), piece.fileOffset)
	return crc32.Update(crc32.ChecksumIEEE(location), crc32.IEEETable, encoded)
}

// archiveWrite writes a file. Each piece is the result of replog.AppendEntries, followed by its checksum.
// The task owns the fileOffset and fileBytes of the pieces until it has finished.
type archiveWrite struct{ file *archiveFile }

// Run implements CatchUpTask.
func (w *archiveWrite) Run(files ArchiveFiles, _ kv.Reader) error {
	data := make([]byte, 0, w.file.bytes)
	for _, piece := range w.file.pieces {
		start := len(data)
		piece.fileOffset = int64(start)
		data = replog.AppendEntries(data, piece.prev, piece.entries)
		data = binary.BigEndian.AppendUint32(data, pieceChecksum(piece, data[start:]))
		piece.fileBytes = len(data) - start
	}
	return files.Write(w.file.id, data)
}

func (w *archiveWrite) finish(e *Engine, err error) {
	for _, piece := range w.file.pieces {
		piece.entries = nil
	}
	if err != nil {
		e.discardPieces(w.file.pieces...)
	}
	e.archive.unwritten -= w.file.bytes
	w.file.tasks--
	e.deleteIfUnused(w.file)
}

// archiveRead reads the piece of a delivery.
type archiveRead struct {
	delivery *delivery
	entries  []replog.Entry
}

// Run implements CatchUpTask.
func (r *archiveRead) Run(files ArchiveFiles, _ kv.Reader) error {
	piece := r.delivery.piece
	data := make([]byte, piece.fileBytes)
	if err := files.ReadAt(piece.file.id, data, piece.fileOffset); err != nil {
		return err
	}
	encoded := data[:len(data)-crc32.Size]
	if binary.BigEndian.Uint32(data[len(encoded):]) != pieceChecksum(piece, encoded) {
		return fmt.Errorf("file %d of the catch-up log has a wrong checksum at offset %d",
			piece.file.id, piece.fileOffset)
	}
	d := wire.NewDecoder(encoded)
	_, r.entries = replog.DecodeEntries(&d)
	return d.Finish()
}

func (r *archiveRead) finish(e *Engine, err error) {
	d := r.delivery
	switch {
	case d.state == deliveryEnded: // The read has timed out.
	case err != nil:
		e.discardPieces(d.piece)
		d.end()
	default:
		e.markReady(d, r.entries)
	}
	d.piece.file.tasks--
	e.deleteIfUnused(d.piece.file)
}

// archiveDelete deletes a file.
type archiveDelete struct{ id uint64 }

// Run implements CatchUpTask.
func (d archiveDelete) Run(files ArchiveFiles, _ kv.Reader) error { return files.Remove(d.id) }

func (archiveDelete) finish(*Engine, error) {}
