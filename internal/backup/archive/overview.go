package archive

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// HighestRevision returns a bound of the fencing tokens that the clusters had issued at the end of the directory, and
// the time of the round that has recorded it. It takes an earlier file for one that is unreadable.
func (x *Index) HighestRevision() (revision uint64, at time.Time) {
	newestFirst := func(a, b summary) int { return cmp.Compare(b.Last, a.Last) }
	isRead := make(map[string]bool)
	for _, file := range slices.SortedFunc(maps.Values(x.files), newestFirst) {
		if isRead[file.Archive] {
			continue
		}
		read, err := replayFile(x.dir, file.Name, nil)
		if isRead[file.Archive] = err == nil; read.state.Revision > revision {
			revision, at = read.state.Revision, read.state.Time
		}
	}
	return revision, at
}

// FullBackups returns the full backups from which a restore can start, oldest first.
func (x *Index) FullBackups() []Source {
	byFile := make(map[string]Source)
	for _, s := range x.spans(nil) {
		if s.Cause == "" {
			byFile[s.Sources[0].File] = s.Sources[0]
		}
	}
	return slices.SortedFunc(maps.Values(byFile), func(a, b Source) int { return a.Began.Compare(b.Began) })
}

// OpenSource opens the file of a source. Unlike ReadSource, it checks nothing.
func (x *Index) OpenSource(source Source) (*os.File, error) {
	return os.Open(filepath.Join(x.dir, filepath.Base(source.File))) //#nosec G304 -- the operator's directory
}
