package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
)

// asidePrefix starts the name of a directory that keeps a state for an operator. This package never deletes one.
const asidePrefix = "set-aside-"

const reasonName = "reason.txt"

// SetAside makes sure that the current state is never deleted. Without a manifest, it does so for all states.
//
// Suppose that the replica in the directory 3 has state-81. SetAside creates set-aside-3-81 next to 3, with the reason
// and the manifest. The state stays in use until something would delete it, and then moves there instead. That needs no
// room, a repetition adds nothing, and no crash leaves the replica without a state.
func (d *Dir) SetAside(reason string) error {
	names, err := d.entries(statePrefix)
	if d.manifest != nil {
		names = []string{d.manifest.Dir}
	}
	for _, name := range names {
		path := filepath.Join(d.asidePath(name), reasonName)
		err = errors.Join(err, fstree.MkdirAllDurably(d.asidePath(name)))
		reasons, _ := os.ReadFile(path) //#nosec G304 -- the path is within DataDir, and need not exist
		if !strings.Contains(string(reasons), reason) {
			err = errors.Join(err, fsutil.WriteDurably(path, fmt.Appendln(reasons, reason)))
		}
		if d.manifest != nil {
			encoded, _ := json.Marshal(d.manifest) // The type always has a JSON form.
			err = errors.Join(err, fsutil.WriteDurably(filepath.Join(d.asidePath(name), manifestName), encoded))
		}
	}
	return err
}

// SetCopyAside keeps a result of NewTemp that has a copy of the state with a manifest. A repetition adds nothing.
func (d *Dir) SetCopyAside(temp string, manifest *Manifest, reason string) error {
	copied := *manifest
	copied.Dir = fmt.Sprintf("%s-%d", manifest.Dir, manifest.Index)
	target := filepath.Join(d.asidePath(copied.Dir), copied.Dir)
	if _, err := os.Stat(target); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	aside := &Dir{path: d.path, manifest: &copied}
	if err := errors.Join(fstree.Sync(temp), aside.SetAside(reason)); err != nil {
		return err
	}
	return fsutil.Rename(temp, target)
}

// HasSetAside reports whether a state has moved aside from one of the replicas whose directories are in parent.
func HasSetAside(parent string) bool {
	states, _ := fs.Glob(os.DirFS(parent), asidePrefix+"*/"+statePrefix+"*") // The pattern is valid.
	return len(states) > 0
}

// HasReason is HasSetAside for one reason. It includes the states that are still in use.
func HasReason(parent, reason string) bool {
	files, _ := fs.Glob(os.DirFS(parent), asidePrefix+"*/"+reasonName) // The pattern is valid.
	return slices.ContainsFunc(files, func(file string) bool {
		text, _ := fs.ReadFile(os.DirFS(parent), file) // An operator may be deleting it.
		return strings.Contains(string(text), reason)
	})
}

func (d *Dir) asidePath(state string) string {
	name := asidePrefix + filepath.Base(d.path) + "-" + strings.TrimPrefix(state, statePrefix)
	return filepath.Join(filepath.Dir(d.path), name)
}

// moveAside moves away those of the entries for which SetAside was called.
func (d *Dir) moveAside(names []string) error {
	for _, name := range names {
		_, err := os.Stat(d.asidePath(name))
		if err == nil {
			err = fsutil.Rename(filepath.Join(d.path, name), filepath.Join(d.asidePath(name), name))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
