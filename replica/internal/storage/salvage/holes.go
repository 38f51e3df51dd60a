package salvage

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
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

const (
	// HolesName is the file that lists the holes. It has a big-endian CRC-32 followed by a JSON array.
	// It exists only while there are holes.
	HolesName = "DAMAGE"
	// KeptPrefix starts the names of the hard links that keep the former sstables of holes.
	KeptPrefix = "damaged-"
)

// hole is an unreadable span that a quarantine has removed from pebble. A key that pebble has in a hole is current.
// Nothing is known about any other key in it.
type hole struct {
	Start []byte   `json:"start"`
	End   []byte   `json:"end"`
	File  string   `json:"file"` // the name of the damaged file
	Cause string   `json:"cause"`
	Kept  []string `json:"kept"` // the names of the links to all sstables that overlapped the hole
}

func (h hole) span() kv.Span { return kv.Span{Start: h.Start, End: h.End} }

// loadHoles reads the list of holes. Kept sstables exist only while the list does, so they reveal its loss.
func loadHoles(dir *sstables.Dir, names []string) ([]hole, error) {
	path := dir.Join(HolesName)
	if !slices.Contains(names, HolesName) {
		if slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, KeptPrefix) }) {
			return nil, &kv.DamageError{File: path, Err: os.ErrNotExist}
		}
		return nil, nil
	}
	file, err := dir.Options.FS.Open(path)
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

// saveHoles replaces the list of holes durably, and publishes it. It requires Store.Lock.
func (k *Tracker) saveHoles(holes []hole) error {
	if err := k.removeKeptFiles(holes); err != nil {
		return k.store.Fail(err)
	}
	if err := writeHoles(k.dir, holes); err != nil {
		return k.store.Fail(err)
	}
	if err := k.syncDir(); err != nil {
		return k.store.Fail(err)
	}
	return k.update(func(damage *Damage) { damage.holes = holes })
}

// removeKeptFiles removes the kept sstables that none of the holes needs.
func (k *Tracker) removeKeptFiles(holes []hole) error {
	names, err := k.dir.Options.FS.List(k.dir.Path)
	for _, name := range names {
		keeps := func(h hole) bool { return slices.Contains(h.Kept, name) }
		if strings.HasPrefix(name, KeptPrefix) && !slices.ContainsFunc(holes, keeps) {
			err = errors.Join(err, k.dir.Options.FS.Remove(k.dir.Join(name)))
		}
	}
	return errors.Join(err, k.syncDir())
}

func writeHoles(dir *sstables.Dir, holes []hole) error {
	fs, path := dir.Options.FS, dir.Join(HolesName)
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

// syncDir returns nil only if the names are durable. A store that has stopped reports success without syncing.
func (k *Tracker) syncDir() error { return errors.Join(k.dir.Sync(), k.store.StopError()) }

// clearDamage forgets the damage in a span that was replaced. It requires Store.Lock.
func (k *Tracker) clearDamage(replaced kv.Span) error {
	holes := k.Current().holes
	if !slices.ContainsFunc(holes, func(h hole) bool { return h.span().Overlaps(replaced) }) {
		return k.pruneDefects()
	}
	var remaining []hole
	for _, h := range holes {
		for _, part := range h.span().Subtract(replaced) {
			h.Start, h.End = slices.Clone(part.Start), slices.Clone(part.End)
			remaining = append(remaining, h)
		}
	}
	return k.saveHoles(remaining)
}
