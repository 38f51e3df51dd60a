// Package statedir keeps the files of one replica of a state machine, and turns them into archives.
//
// Suppose that the replica runs in state-81, and receives a snapshot of 300 MB:
//
//	manifest.json   names state-81
//	state-81/       the application's files
//	tmp-52/         the snapshot so far
//
// When the snapshot is complete and durable, [Dir.Commit] renames it to state-52, replaces the manifest, and deletes
// state-81. Replacing the manifest is the only step that counts. After a crash at any other point, [Open] finds either
// the old state or the new one, and deletes the rest.
package statedir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

const (
	manifestName = "manifest.json"
	statePrefix  = "state-"
	tempPrefix   = "tmp-"
	trashSuffix  = ".deleted"
)

// Manifest describes the current state of a Dir. Its Files are nil if the application writes to that directory.
type Manifest struct {
	Header
	// Created is the topology.Table.Created of the machine.
	Created uint64 `json:"created"`
	// Dir is the name of the state's directory.
	Dir string `json:"dir"`
}

// Regular returns the last checkpoint that is not from a graceful stop. The log must keep the commands after it.
func (m *Manifest) Regular() *Manifest { return cmp.Or(m.Previous, m) }

// Dir is the directory of one replica. Its methods are for one goroutine.
type Dir struct {
	path string
	// manifest is nil if there is no state.
	manifest *Manifest
}

// Open reads the directory at path, which need not exist, and deletes what an earlier process has left behind.
// With ErrCorrupt it also returns a Dir without a state, which keeps the old files until its first Commit.
// After version.ErrIncompatible, nothing has changed.
func Open(path string) (*Dir, error) {
	d := &Dir{path: path}
	encoded, err := os.ReadFile(filepath.Join(path, manifestName)) //#nosec G304 -- the path is within DataDir
	if errors.Is(err, fs.ErrNotExist) {
		return d, d.removeEntries(tempPrefix)
	} else if err != nil {
		return nil, err
	}
	manifest, err := decodeManifest(encoded)
	if err == nil {
		if _, statErr := os.Stat(filepath.Join(path, manifest.Dir)); errors.Is(statErr, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %s is missing", ErrCorrupt, manifest.Dir)
		}
	}
	switch {
	case errors.Is(err, ErrCorrupt):
		return d, errors.Join(fmt.Errorf("read the manifest in %s: %w", path, err), d.removeEntries(tempPrefix))
	case err != nil:
		return nil, fmt.Errorf("read the manifest in %s: %w", path, err)
	}
	d.manifest = manifest
	return d, errors.Join(d.removeEntries(tempPrefix), d.removeEntries(statePrefix))
}

func decodeManifest(encoded []byte) (*Manifest, error) {
	var manifest Manifest
	if err := json.Unmarshal(encoded, &manifest); err != nil || manifest.Format == 0 {
		return nil, fmt.Errorf("%w: it is not a manifest", ErrCorrupt)
	}
	if err := manifest.validate(); err != nil {
		return nil, err
	}
	if !strings.HasPrefix(manifest.Dir, statePrefix) || filepath.Base(manifest.Dir) != manifest.Dir {
		return nil, fmt.Errorf("%w: it names the directory %.100q", ErrCorrupt, manifest.Dir)
	}
	return &manifest, nil
}

// entries returns the names that have a prefix, except for those that the manifest needs.
func (d *Dir) entries(prefix string) (names []string, err error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		name := entry.Name()
		isNeeded := d.manifest != nil && (name == d.manifest.Dir || name == d.manifest.Regular().Dir)
		if strings.HasPrefix(name, prefix) && !isNeeded {
			names = append(names, name)
		}
	}
	return names, err
}

// removeEntries deletes the result of entries, except for what was set aside.
func (d *Dir) removeEntries(prefix string) error {
	names, err := d.entries(prefix)
	if err := d.moveAside(names); err != nil {
		return err
	}
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.path, name)))
	}
	return err
}

// Path returns the argument of Open.
func (d *Dir) Path() string { return d.path }

// Manifest returns the current manifest, or nil if there is no state. The caller must not modify it.
func (d *Dir) Manifest() *Manifest { return d.manifest }

// StatePath returns the directory of the current state, which must exist.
func (d *Dir) StatePath() string { return filepath.Join(d.path, d.manifest.Dir) }

// NewTemp creates an empty directory inside the Dir at path, which another goroutine may be using. The caller passes
// the result to Commit or deletes it. Otherwise the next Open does.
func NewTemp(path string) (string, error) {
	if err := fstree.MkdirAllDurably(path); err != nil {
		return "", err
	}
	return os.MkdirTemp(path, tempPrefix)
}

// Commit makes a result of NewTemp the current state, and deletes the others except for header.Previous. The caller
// must have called Sync on temp, and must have closed all files. After an error, the next Open finds either state.
func (d *Dir) Commit(temp string, header Header, created uint64) error {
	name := statePrefix + strings.TrimPrefix(filepath.Base(temp), tempPrefix)
	if err := fsutil.Rename(temp, filepath.Join(d.path, name)); err != nil {
		return err
	}
	if err := d.write(Manifest{Header: header, Created: created, Dir: name}); err != nil {
		return err
	}
	return d.removeEntries(statePrefix)
}

// Update durably replaces the description of the current state.
func (d *Dir) Update(header Header) error {
	return d.write(Manifest{Header: header, Created: d.manifest.Created, Dir: d.manifest.Dir})
}

func (d *Dir) write(manifest Manifest) error {
	manifest.Format = Version
	encoded, _ := json.Marshal(manifest) // The type always has a JSON form.
	if err := fsutil.WriteDurably(filepath.Join(d.path, manifestName), encoded); err != nil {
		return err
	}
	d.manifest = &manifest
	return nil
}

// Remove deletes a directory, if it exists. It renames it first, so that a crash cannot leave a manifest without some
// of its files. IsTrash recognizes what a crash leaves instead.
func Remove(path string) error {
	d, trash := Dir{path: path}, path+trashSuffix
	states, err := d.entries(statePrefix)
	if err := errors.Join(err, d.moveAside(states), os.RemoveAll(trash)); err != nil {
		return err
	}
	if err := fsutil.Rename(path, trash); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(trash)
}

// IsTrash reports whether a name belongs to a directory that Remove has begun to delete.
func IsTrash(name string) bool { return strings.HasSuffix(name, trashSuffix) }
