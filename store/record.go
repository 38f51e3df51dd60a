package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// recordFile has the record, in DataDir.
	recordFile   = "store.json"
	recordFormat = 2
)

// record is what DataDir knows about the database.
type record struct {
	Format   int
	Bookmark bookmark
	// Start counts the starts of DataDir. If the next one is not ours, another build may have changed the database.
	Start uint64
	savedState
	Witness witnessState `json:",omitzero"`
}

// savedState is what a process leaves to the next. It holds for any database whose bookmark was stored after it.
type savedState struct {
	// Incarnation is the last process that has registered. The database has every write that it has confirmed.
	Incarnation uint64
	// Replicas has the progress by partition. It holds only in the store generation Generation.
	Replicas   map[int]savedProgress `json:",omitempty"`
	Generation uint64
	// HasStopped is true after a clean stop. A snapshot of a running node's volume looks like a crash instead.
	HasStopped bool `json:",omitempty"`
	// FailedKeys has keys whose last write has failed, by partition. They may be outdated, so they only delay reads.
	FailedKeys map[int][][]byte `json:",omitempty"`
	// Tail has the last entries of the history after a clean stop. A primary finds there what its followers lack.
	Tail         []byte `json:",omitempty"`
	TailChecksum uint32 `json:",omitempty"`
}

// savedProgress has the fields of a progress that is known.
type savedProgress struct {
	Complete, Newest position
	UnsureIn         uint64 `json:",omitempty"`
}

// validReplicas returns the progress that still holds for a database with the bookmark found, which continues r's.
func (r *record) validReplicas(found bookmark) map[int]savedProgress {
	valid := maps.Clone(r.Replicas)
	// A crash can come between the bookmark and its record. Only a progress that was saved for a crash allows for the
	// changes since. A bookmark that is further ahead means that DataDir is an older copy.
	maps.DeleteFunc(valid, func(_ int, saved savedProgress) bool {
		ahead := found.Count - r.Bookmark.Count
		return ahead > 1 || (ahead == 1 && saved.UnsureIn == 0)
	})
	return valid
}

// doubted returns the stamp about which to ask the witnesses, for a database with the bookmark found, which continues
// r's. It is that of an unfinished inquiry, unless the database is newer than DataDir.
func (r *record) doubted(found bookmark) stamp {
	if own := stampOf(found); r.Witness.Doubted.ID != own.ID || found.Count > r.Bookmark.Count+1 {
		return own
	}
	return r.Witness.Doubted
}

// readRecord returns nil if DataDir has no record. generation is the node's store generation.
func readRecord(path string, generation uint64) (*record, error) {
	content, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if path == "" || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var head struct{ Format int }
	var last record
	switch err = json.Unmarshal(content, &head); {
	case err != nil || head.Format < 1:
		err = errors.New("it has no format")
	case head.Format == 1:
		last, err = parseRecord1(content, generation)
	case head.Format == recordFormat:
		err = json.Unmarshal(content, &last)
	default:
		return nil, fmt.Errorf("%w: %s", clusterkit.ErrIncompatibleVersion,
			version.Range{Min: 1, Max: recordFormat}.Refusal(path+" has format", head.Format))
	}
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: delete it, and call ReportDataLoss if the database may be old", path)
	}
	return &last, nil
}

// record1 is the record of cluster version 11.
type record1 struct {
	Format   int
	Bookmark bookmark
	Start    uint64
	// Replicas is set only by a clean stop, and has the complete and the newest position of each partition.
	Replicas map[int][2]position `json:",omitempty"`
}

// marshal returns the content of the file, in the record's format.
func (r record) marshal() []byte {
	content, _ := json.Marshal(r) // It has only numbers and strings.
	if r.Format == 1 {
		old := record1{Format: 1, Bookmark: r.Bookmark, Start: r.Start, Replicas: make(map[int][2]position)}
		for index, saved := range r.Replicas {
			if r.HasStopped && saved.UnsureIn == 0 {
				old.Replicas[index] = [2]position{saved.Complete, saved.Newest}
			}
		}
		content, _ = json.Marshal(old)
	}
	return content
}

// parseRecord1 converts a record1. Its positions belong to the current store generation: a loss that was reported
// since then counts as a start, which invalidates them.
func parseRecord1(content []byte, generation uint64) (record, error) {
	var old record1
	err := json.Unmarshal(content, &old)
	state := savedState{Replicas: make(map[int]savedProgress), Generation: generation, HasStopped: old.Replicas != nil}
	for index, positions := range old.Replicas {
		state.Replicas[index] = savedProgress{Complete: positions[0], Newest: positions[1]}
	}
	return record{Format: 1, Bookmark: old.Bookmark, Start: old.Start, savedState: state}, err
}
