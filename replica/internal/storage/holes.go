package storage

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

const (
	// holesName is the file that lists the holes. It has a big-endian CRC-32 followed by a JSON array.
	// It exists only while there are holes.
	holesName = "DAMAGE"
	// keptPrefix starts the names of the hard links that keep the former tables of holes.
	keptPrefix = "damaged-"
)

// hole is an unreadable span that DB.quarantine has removed from pebble. A key that pebble has in a hole is current.
// Nothing is known about any other key in it.
type hole struct {
	Start []byte   `json:"start"`
	End   []byte   `json:"end"`
	File  string   `json:"file"` // the name of the damaged file
	Cause string   `json:"cause"`
	Kept  []string `json:"kept"` // the names of the links to all tables that overlapped the hole
}

func (h hole) span() kv.Span { return kv.Span{Start: h.Start, End: h.End} }

func (db *DB) describeHole(h hole) kv.DamageError {
	return kv.DamageError{Span: h.span(), File: db.path(h.File), Err: errors.New(h.Cause)}
}

// loadHoles reads the list of holes. Kept tables exist only while the list does, so they reveal its loss.
func (db *DB) loadHoles() ([]hole, error) {
	path := db.path(holesName)
	if !slices.Contains(db.initialFiles, holesName) {
		if db.hasFile(keptPrefix, "") {
			return nil, &kv.DamageError{File: path, Err: os.ErrNotExist}
		}
		return nil, nil
	}
	file, err := db.config.FS.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(file)
	if err != nil {
		return nil, &kv.DamageError{File: path, Err: err}
	}
	if len(content) < crc32.Size || binary.BigEndian.Uint32(content) != crc32.ChecksumIEEE(content[crc32.Size:]) {
		return nil, &kv.DamageError{File: path, Err: errors.New("checksum mismatch")}
	}
	var holes []hole
	err = json.Unmarshal(content[crc32.Size:], &holes)
	return holes, err
}

// saveHoles replaces the list of holes durably, and publishes it. It requires replaceLock.
func (db *DB) saveHoles(holes []hole) error {
	if err := db.removeKeptTables(holes); err != nil {
		return db.fail(err)
	}
	if err := db.writeHoles(holes); err != nil {
		return db.fail(err)
	}
	if err := db.syncDir(); err != nil {
		return db.fail(err)
	}
	return db.updateDamage(func(set *damageSet) { set.holes = holes })
}

// removeKeptTables removes the kept tables that none of the holes needs.
func (db *DB) removeKeptTables(holes []hole) error {
	names, err := db.options.FS.List(db.config.Dir)
	for _, name := range names {
		keeps := func(h hole) bool { return slices.Contains(h.Kept, name) }
		if strings.HasPrefix(name, keptPrefix) && !slices.ContainsFunc(holes, keeps) {
			err = errors.Join(err, db.options.FS.Remove(db.path(name)))
		}
	}
	return errors.Join(err, db.syncDir())
}

func (db *DB) writeHoles(holes []hole) error {
	fs, path := db.options.FS, db.path(holesName)
	if len(holes) == 0 {
		if err := fs.Remove(path); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	encoded, err := json.Marshal(holes)
	if err != nil {
		return err
	}
	file, err := fs.Create(path+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	checksum := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(encoded))
	_, err = file.Write(append(checksum, encoded...))
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return fs.Rename(path+".new", path)
}

func (db *DB) syncDir() error {
	dir, err := db.options.FS.OpenDir(db.config.Dir)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close(), db.stopError())
}

// clearDamage forgets the damage in a span that was replaced. It requires replaceLock.
func (db *DB) clearDamage(replaced kv.Span) error {
	holes := db.damage.current.Load().holes
	if !slices.ContainsFunc(holes, func(h hole) bool { return h.span().Overlaps(replaced) }) {
		return db.pruneDefects()
	}
	var remaining []hole
	for _, h := range holes {
		for _, part := range h.span().Subtract(replaced) {
			h.Start, h.End = slices.Clone(part.Start), slices.Clone(part.End)
			remaining = append(remaining, h)
		}
	}
	return db.saveHoles(remaining)
}

// pruneDefects forgets the defects whose tables are gone.
func (db *DB) pruneDefects() error { return db.updateDamage(func(*damageSet) {}) }
