// Package storebackup has what the clusterkit command and package store exchange for a backup and a restore, and what
// a backup file holds of a store. It is not public API. store/export.go and store/restore.go describe the procedures.
package storebackup

import (
	"errors"
	"fmt"
)

// Name is the store of the chunks of a backup file that have a [Piece].
const Name = "store"

// PieceBytes is the most that one [Piece] has.
const PieceBytes = 512 << 10

// Layout says which keys belong to which partition. The output of Save is opaque, so a restore needs the same layout.
type Layout struct {
	Partitions int    `json:"partitions"`
	Hash       string `json:"hash"`
}

// String returns a text such as "the partition count 16 and the hash xxhash64".
func (l Layout) String() string {
	return fmt.Sprintf("the partition count %d and the hash %.130s", l.Partitions, l.Hash)
}

// Source is what must not change during a backup.
type Source struct {
	Layout
	// LastRestore is the cluster's Topology.PublishedRestore.
	LastRestore string `json:"last_restore,omitempty"`
}

// ExportRequest is the body of POST /backup/store/export. Without a Source, the response is the present one.
// Otherwise it is a stream of [ExportLine], with the output of one call of Save.
type ExportRequest struct {
	Source    *Source `json:"source,omitempty"`
	Partition int     `json:"partition,omitempty"`
}

// ExportLine has the next piece of a partition, or the error that makes the earlier ones worthless.
type ExportLine struct {
	Piece
	Error string `json:"error,omitempty"`
}

// Piece is a part of the output of one call of Save.
type Piece struct {
	Partition int `json:"partition"`
	// Attempt tells the calls for one partition apart. A backup that is interrupted starts the partition again, and
	// cannot take back what it has written. Only the last attempt counts.
	Attempt int    `json:"attempt,omitempty"`
	Offset  int64  `json:"offset,omitempty"`
	Bytes   []byte `json:"bytes,omitempty"`
	IsLast  bool   `json:"is_last,omitempty"`
}

// Step is one kind of [RestoreRequest]. Each may be repeated.
type Step string

// The steps of a restore, in their order. A restore that has tables lets those begin and publish it.
const (
	StepCheck  Step = "check"  // change nothing, and fail if the cluster cannot take the backup
	StepBegin  Step = "begin"  // make the store refuse all calls
	StepWrite  Step = "write"  // pass a piece to the primary, which calls Load after the last one
	StepAwait  Step = "await"  // wait a moment for a partition to leave a state
	StepFinish Step = "finish" // publish the restore, unless it is, and wait until the primaries serve
)

// RestoreRequest is the body of POST /backup/store.
type RestoreRequest struct {
	Step Step `json:"step"`
	// ID is the topology.Restore.ID of this run.
	ID     string `json:"id"`
	Layout Layout `json:"layout"`
	// Overwrite and ClusterID, which is that of the backup, are for StepCheck.
	Overwrite bool   `json:"overwrite,omitempty"`
	ClusterID string `json:"cluster_id,omitempty"`
	// Command is the topology.Restore.Command, for StepBegin.
	Command string `json:"command,omitempty"`
	// Piece is for StepWrite. StepAwait uses its Partition.
	Piece Piece `json:"piece,omitzero"`
	// State is the one that the sender of StepAwait has seen last.
	State State `json:"state,omitempty"`
}

// State is how far the present primary of a partition has come with a restore.
type State string

// The states of a partition. With a new primary, it returns to StateMissing.
const (
	StateMissing   State = "missing"   // the primary needs the pieces from the beginning
	StateReceiving State = "receiving" // it waits for the next piece
	StateLoading   State = "loading"   // it calls Load
	StateCopying   State = "copying"   // its followers copy the result
	StateBlocked   State = "blocked"   // too few of them can do so
	StateRestored  State = "restored"  // the data is as safe as an acknowledged write
)

// RestoreResponse is the response to a [RestoreRequest].
type RestoreResponse struct {
	// Version is that of the node's topology.
	Version uint64 `json:"version"`
	// State is set for StepWrite and StepAwait.
	State State `json:"state,omitempty"`
}

// Summary checks the pieces of a backup. The zero value has none.
type Summary struct {
	outputs map[int]output
}

// output is the last attempt to save a partition.
type output struct {
	attempt    int
	bytes      int64
	isComplete bool
}

// Add returns an error unless a piece continues its partition, or begins a later attempt.
func (s *Summary) Add(piece Piece) error {
	last := s.outputs[piece.Partition]
	if piece.Attempt > last.attempt && !last.isComplete {
		last = output{attempt: piece.Attempt}
	}
	if last.isComplete || piece.Attempt != last.attempt || piece.Offset != last.bytes || len(piece.Bytes) > PieceBytes {
		return fmt.Errorf("partition-%d of its store has a piece that does not fit, at byte %d",
			piece.Partition, piece.Offset)
	}
	last.bytes, last.isComplete = last.bytes+int64(len(piece.Bytes)), piece.IsLast
	if s.outputs == nil {
		s.outputs = make(map[int]output)
	}
	s.outputs[piece.Partition] = last
	return nil
}

// CheckComplete returns an error unless the pieces make up exactly the partitions of a layout. A nil layout has none.
func (s *Summary) CheckComplete(layout *Layout) error {
	count := 0
	if layout != nil {
		count = layout.Partitions
	}
	for partition := range count {
		if !s.outputs[partition].isComplete {
			return fmt.Errorf("partition-%d of its store is missing or truncated", partition)
		}
	}
	if len(s.outputs) != count {
		return errors.New("it has partitions of a store that its header does not name")
	}
	return nil
}

// Counts reports whether a piece belongs to the last attempt of its partition.
func (s *Summary) Counts(piece Piece) bool {
	return piece.Attempt == s.outputs[piece.Partition].attempt
}

// Bytes returns the size of the pieces that count.
func (s *Summary) Bytes() (total int64) {
	for _, last := range s.outputs {
		total += last.bytes
	}
	return total
}
