package archive

import (
	"slices"
	"time"
)

// Source is a backup file from which a restore starts.
type Source struct {
	File string `json:"file"`
	// SHA256 is that of the file, in hexadecimal.
	SHA256 string `json:"sha256"`
	// After is the last round before the export, and Began is its Time.
	After uint64    `json:"after"`
	Began time.Time `json:"began"`
	// Partitions has the indexes in the file, in ascending order. It is nil in a full backup.
	Partitions []int `json:"partitions"`
	// IsIncomplete means that a state machine could not take all its snapshots.
	IsIncomplete bool `json:"is_incomplete"`
}

// IsFull reports whether the file is a full backup.
func (s Source) IsFull() bool { return s.Partitions == nil }

func isIncomplete(sources []Source) bool {
	return slices.ContainsFunc(sources, func(source Source) bool { return source.IsIncomplete })
}

// IsIncomplete reports whether the sources lack a part of a state machine.
func (s *State) IsIncomplete() bool { return isIncomplete(s.Sources) }

// sourceOf returns the index of the newest source that has a partition, or -1.
func sourceOf(sources []Source, partition int) int {
	for i, source := range slices.Backward(sources) {
		if _, found := slices.BinarySearch(source.Partitions, partition); found || source.IsFull() {
			return i
		}
	}
	return -1
}

// addSource adds an export, and removes those that it makes needless.
func (s *State) addSource(added Source) {
	all := append(slices.Clone(s.Sources), added)
	if added.IsFull() {
		all = []Source{added}
	}
	isNeeded := make([]bool, len(all))
	for index := range s.Partitions {
		isNeeded[sourceOf(all, index)] = true
	}
	s.Sources = nil // The spans share the old slice.
	for i, source := range all {
		if isNeeded[i] || source.IsFull() { // A full backup also has the settings, the custom data and the store.
			s.Sources = append(s.Sources, source)
		}
	}
}

// hasSource reports whether the archived entries of a partition continue an export.
func (s *State) hasSource(partition int) bool {
	i := sourceOf(s.Sources, partition)
	return i >= 0 && s.Sources[i].After >= s.Partitions[partition].Skipped
}

func (s *State) partitionsWithoutSource() (indexes []int) {
	for index := range s.Partitions {
		if !s.hasSource(index) {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

const (
	// fullBackupInterval bounds the changes that a restore must read, and lets the operator delete files by age.
	fullBackupInterval = 24 * time.Hour
	// incompleteBackupInterval applies while a state machine cannot be restored from the sources.
	incompleteBackupInterval = time.Hour
)

// NeededExport returns the export that should start now, without its file, or nil. The last round must be complete, so
// that the archive has a position in every log.
func (s *State) NeededExport() *Source {
	if s.Disturbed == s.Rounds && s.Rounds > 0 {
		return nil // Some primaries may not know of the event yet.
	}
	needed := &Source{After: s.Rounds, Began: s.Time}
	if len(s.Sources) == 0 {
		return needed
	}
	age := s.Time.Sub(s.Sources[0].Began).Abs() // The clock may have been set back.
	lacking := s.partitionsWithoutSource()
	switch {
	case len(lacking) > 0 && len(lacking) < len(s.Partitions):
		needed.Partitions = lacking // That ends the gap sooner than a full backup, even if one is due.
		return needed
	case len(lacking) > 0 || s.hasEventForBackup():
		return needed
	case age >= fullBackupInterval || (s.IsIncomplete() && age >= incompleteBackupInterval):
		return needed
	}
	return nil
}
