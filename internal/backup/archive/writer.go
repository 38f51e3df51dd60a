package archive

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	lockName = "archiver.lock"
	// A file is closed after fileInterval, or once it has maxFileBytes. Until then, each shipment copies it again.
	fileInterval = time.Minute
	maxFileBytes = 64 << 20
)

// Writer appends to an archive. Only Export may be called concurrently with the other methods.
type Writer struct {
	dir  string
	lock *os.File
	// last describes the newest file. It has no name in a new archive.
	last contents
	// file is that file while it is open, and otherwise nil. It was created at opened.
	file   *os.File
	opened time.Time
}

// OpenWriter locks a directory, which it creates if necessary, and continues the archive in it. It closes the file that
// a crashed archiver has left open. It changes nothing before clusterID has returned the ID of the archive's cluster.
// The caller must call Close after success.
func OpenWriter(dir string, clusterID func() (string, error)) (_ *Writer, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	w := &Writer{dir: dir}
	if w.lock, err = os.OpenFile(w.path(lockName), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return nil, err
	}
	if err := fsutil.TryLock(w.lock); err != nil {
		_ = w.lock.Close() // It is empty.
		if errors.Is(err, fsutil.ErrLocked) {
			return nil, fmt.Errorf("another archiver writes to %s (%w): stop it, or use another directory", dir, err)
		}
		return nil, fmt.Errorf("cannot lock %s: %w: use a directory on a file system with working locks", dir, err)
	}
	id, err := clusterID()
	if err == nil {
		err = w.resume(id)
	}
	if err != nil {
		return nil, errors.Join(err, fsutil.CloseLocked(w.lock))
	}
	return w, nil
}

func (w *Writer) path(name string) string { return filepath.Join(w.dir, name) }

// resume continues from the newest intact file. Any earlier one would be correct too, but might cause a gap.
func (w *Writer) resume(clusterID string) error {
	index, err := readIndex(w.dir)
	if errors.Is(err, version.ErrIncompatible) {
		return fmt.Errorf("%w; or use a new directory", err)
	} else if err != nil {
		return err
	}
	for _, file := range index.newestArchive() {
		last, err := replayFile(w.dir, file.Name, nil)
		if errors.Is(err, ErrDamaged) {
			continue
		} else if err != nil {
			return err
		}
		if last.summary.ClusterID != clusterID {
			return fmt.Errorf("%s has the archive of cluster %s, and this is cluster %s: use a new directory, "+
				"or check --addr", w.dir, last.summary.ClusterID, clusterID)
		}
		w.last = last
		break
	}
	w.last.summary.ClusterID = clusterID
	if name := w.last.summary.Name; name != "" && !exists(w.path(name)) {
		if w.file, err = os.OpenFile(w.path(name+openSuffix), os.O_RDWR, 0); err != nil {
			return err
		}
	}
	return w.removeLeftovers()
}

// removeLeftovers removes what a crash has left of an export, and the open files that have no header.
func (w *Writer) removeLeftovers() error {
	entries, err := os.ReadDir(w.dir)
	for _, entry := range entries {
		name := entry.Name()
		isLeftover := strings.HasSuffix(name, backupSuffix+partialSuffix) ||
			strings.HasSuffix(name, partitionsSuffix+partialSuffix)
		if info, _ := entry.Info(); info != nil && strings.HasSuffix(name, changesSuffix+openSuffix) {
			isLeftover = info.Size() == 0
		}
		if isLeftover && err == nil {
			err = os.Remove(w.path(name))
		}
	}
	return err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Name identifies the archive, also across restarts. It is empty before the first Append of a new one.
func (w *Writer) Name() string { return w.last.summary.Archive }

// State returns the state after the last round. It is valid until the next Append, and must not be modified.
func (w *Writer) State() *State { return &w.last.state }

// Append stores a result of State.NextRound durably, and returns the gaps that it has completed. After an error, such
// as a full disk, the archive and the state are as before.
func (w *Writer) Append(round *Round) (gaps []Gap, _ error) {
	isDue := time.Since(w.opened) >= fileInterval || w.last.roundsEnd >= maxFileBytes
	if w.file != nil && isDue {
		if err := w.closeFile(); err != nil {
			return nil, err
		}
	}
	if w.file == nil {
		if err := w.createFile(round.End); err != nil {
			return nil, err
		}
	}
	frame := appendFrame(nil, record{Round: round})
	if err := w.writeAfterRounds(frame); err != nil {
		return nil, err
	}
	w.last.roundsEnd += int64(len(frame))
	for _, span := range w.last.summary.addRound(&w.last.state, round) {
		if span.Cause != "" {
			gaps = append(gaps, span.Gap)
		}
	}
	return gaps, nil
}

// writeAfterRounds replaces whatever follows the last round, such as the rest of a failed write.
func (w *Writer) writeAfterRounds(b []byte) error {
	if err := w.file.Truncate(w.last.roundsEnd); err != nil {
		return err
	}
	if _, err := w.file.WriteAt(b, w.last.roundsEnd); err != nil {
		return err
	}
	return w.file.Sync()
}

func (w *Writer) createFile(now time.Time) error {
	name, last := newName(now, changesSuffix), w.last.summary
	h := header{
		label: label{Name: name, Previous: last.Name, Archive: cmp.Or(last.Archive, name), ClusterID: last.ClusterID},
		State: w.last.state,
	}
	path, start := w.path(h.Name+openSuffix), encodeStart(&h)
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600) //#nosec G304 -- the operator's directory
	if err != nil {
		return err
	}
	_, err = file.Write(start)
	if err = errors.Join(err, file.Sync(), fsutil.SyncDir(w.dir)); err != nil {
		return errors.Join(err, file.Close(), os.Remove(path))
	}
	w.file, w.opened = file, time.Now()
	w.last.summary, w.last.roundsEnd = h.summary(), int64(len(start))
	// The operator deletes files by age, and a second archiver could lock a new file with this name.
	_ = os.Chtimes(w.path(lockName), now, now)
	return nil
}

// closeFile gives the open file its summary and its final name. If only the name fails, the file stays valid as it is.
func (w *Writer) closeFile() error {
	if err := w.writeAfterRounds(encodeEnd(&w.last.summary)); err != nil {
		return err
	}
	err := w.file.Close()
	w.file = nil
	path := w.path(w.last.summary.Name)
	return errors.Join(err, fsutil.Rename(path+openSuffix, path))
}

// CheckFiles returns an error if the newest moment needs a file that has been deleted. It reads the end of each file of
// changes since the full backup.
func (w *Writer) CheckFiles() error {
	sources := w.last.state.Sources
	for _, source := range sources {
		if !exists(w.path(source.File)) {
			return missing(source.File)
		}
	}
	if len(sources) == 0 {
		return nil
	}
	if name := w.last.summary.Name; !exists(w.path(name)) && !exists(w.path(name+openSuffix)) {
		return missing(name)
	}
	_, err := chainOf(w.last.summary, sources[0].After, func(name string) (summary, error) {
		return readSummary(w.dir, name)
	})
	return err
}

// Export stores the output of write as the file of a result of State.NeededExport, and returns that source with its
// file. After an error, no file remains.
func (w *Writer) Export(source Source, write func(io.Writer) error) (_ Source, err error) {
	source.File = newName(source.Began, partitionsSuffix)
	if source.IsFull() {
		source.File = newName(source.Began, backupSuffix)
	}
	path := w.path(source.File)
	file, err := os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //#nosec G304 -- as above
	if err != nil {
		return Source{}, err
	}
	defer func() { _ = os.Remove(path + partialSuffix) }() // After success, it has another name.
	sum := sha256.New()
	buffered := bufio.NewWriterSize(io.MultiWriter(file, sum), 256<<10)
	compressed, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // The level is valid.
	if err = write(compressed); err == nil {
		err = errors.Join(compressed.Close(), buffered.Flush(), file.Sync())
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return Source{}, err
	}
	source.SHA256 = hex.EncodeToString(sum.Sum(nil))
	return source, fsutil.Rename(path+partialSuffix, path)
}

// Close closes the open file, and releases the directory. After an error, the next Writer closes the file.
func (w *Writer) Close() (err error) {
	if w.file != nil {
		err = w.closeFile()
	}
	if w.file != nil {
		_ = w.file.Close() // Its rounds are durable.
	}
	return errors.Join(err, fsutil.CloseLocked(w.lock))
}
