package catchup

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Files stores the files of the catch-up log. They need not be durable. The methods may be called concurrently.
type Files interface {
	// Write creates a file, and takes ownership of data.
	Write(id uint64, data []byte) error
	// ReadAt fills data from a file, or returns an error.
	ReadAt(id uint64, data []byte, offset int64) error
	// Remove deletes a file, if it exists.
	Remove(id uint64) error
}

// Task is disk work for replicas that catch up. The driver calls Run and then Finish.
type Task interface {
	// Run may be called concurrently with other tasks and with the engine's methods. The engine survives any error.
	Run(files Files, store kv.Reader) error
	// Finish takes the result of Run. It is an input of the engine.
	Finish(err error)
}

// location says where a piece is on disk.
type location struct {
	file   uint64
	offset int64
	bytes  int
}

func (p *piece) location() location {
	return location{file: p.file.id, offset: p.fileOffset, bytes: p.fileBytes}
}

// checksum covers the location too, so that it detects data from another file or offset.
func (l location) checksum(encoded []byte) uint32 {
	start := binary.AppendVarint(binary.AppendUvarint(nil, l.file), l.offset)
	return crc32.Update(crc32.ChecksumIEEE(start), crc32.IEEETable, encoded)
}

// read returns the entries of the piece.
func (l location) read(files Files) ([]replog.Entry, error) {
	data := make([]byte, l.bytes)
	if err := files.ReadAt(l.file, data, l.offset); err != nil {
		return nil, err
	}
	encoded := data[:len(data)-crc32.Size]
	if binary.BigEndian.Uint32(data[len(encoded):]) != l.checksum(encoded) {
		return nil, fmt.Errorf("file %d of the catch-up log has a wrong checksum at offset %d", l.file, l.offset)
	}
	d := wire.NewDecoder(encoded)
	_, entries := replog.DecodeEntries(&d)
	return entries, d.Finish()
}

// writeTask writes a file. Each piece is the result of replog.AppendEntries, followed by its checksum.
// The task owns the fileOffset and fileBytes of the pieces until it has finished.
type writeTask struct {
	log  *Log
	file *file
}

// Run implements Task.
func (w *writeTask) Run(files Files, _ kv.Reader) error {
	data := make([]byte, 0, w.file.bytes)
	for _, piece := range w.file.pieces {
		start := len(data)
		piece.fileOffset = int64(start)
		data = replog.AppendEntries(data, piece.prev, piece.entries)
		data = binary.BigEndian.AppendUint32(data, piece.location().checksum(data[start:]))
		piece.fileBytes = len(data) - start
	}
	return files.Write(w.file.id, data)
}

// Finish implements Task.
func (w *writeTask) Finish(err error) {
	for _, piece := range w.file.pieces {
		piece.entries = nil
	}
	if err != nil {
		discard(w.file.pieces...)
	}
	w.log.unwritten -= w.file.bytes
	w.file.tasks--
	w.log.deleteIfUnused(w.file)
}

// readTask reads the piece of a delivery.
type readTask struct {
	delivery *delivery
	entries  []replog.Entry
}

// Run implements Task.
func (r *readTask) Run(files Files, _ kv.Reader) (err error) {
	r.entries, err = r.delivery.piece.location().read(files)
	return err
}

// Finish implements Task.
func (r *readTask) Finish(err error) {
	d := r.delivery
	switch {
	case d.state == deliveryEnded: // The read has timed out.
	case err != nil:
		discard(d.piece)
		d.end()
	default:
		d.markReady(r.entries)
	}
	d.piece.file.tasks--
	d.copy.tail.log.deleteIfUnused(d.piece.file)
}

// deleteTask deletes a file.
type deleteTask struct{ id uint64 }

// Run implements Task.
func (d deleteTask) Run(files Files, _ kv.Reader) error { return files.Remove(d.id) }

// Finish implements Task.
func (deleteTask) Finish(error) {}
