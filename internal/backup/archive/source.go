package archive

import (
	"cmp"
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

// addSource ends the gap unless a partition has skipped entries during the export.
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
	if len(s.partitionsWithoutSource()) == 0 {
		s.Origin, s.Cause = cmp.Or(s.Origin, added.File), ""
	}
}

func (s *State) partitionsWithoutSource() (indexes []int) {
	for index, p := range s.Partitions {
		if i := sourceOf(s.Sources, index); i < 0 || s.Sources[i].After < p.Skipped {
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
	case len(lacking) > 0 || age >= fullBackupInterval || (s.IsIncomplete() && age >= incompleteBackupInterval):
		return needed
	}
	return nil
}
