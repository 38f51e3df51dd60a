package tablebackup

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Reverts
//
// Suppose that a bad deploy has changed "sku-1" from 7 to 0, with revision 900. "clusterkit table revert" asks a node
// for the state of that row, and learns that it still has revision 900. It then asks the node to write 7, on the
// condition that the revision is still 900. The command makes all decisions, and the node remembers nothing.

// The limits of one RevertWrite, which are those of one write of a partition.
const (
	// MaxRevertRows is the maximum number of rows.
	MaxRevertRows = 1024
	// MaxRevertBytes is the maximum sum of RowWrite.Size.
	MaxRevertBytes = 3<<20 + 767<<10
)

// RevertRequest asks a node to read or write rows. It may be repeated.
type RevertRequest struct {
	// Formats has the topology.Table.FormatID of each table in the request, by name. The node refuses the whole request
	// if a table is missing, has another format, or fails CheckRevertible.
	Formats map[string]uint32 `json:"formats"`
	Reads   []Row             `json:"reads,omitempty"`
	// Writes have distinct rows, and take effect in any order.
	Writes []RevertWrite `json:"writes,omitempty"`
}

// RevertResponse has one element for each of the Reads and Writes of a RevertRequest, in the same order.
type RevertResponse struct {
	States  []RowState    `json:"states,omitempty"`
	Results []WriteResult `json:"results,omitempty"`
}

// Row identifies a key of a table.
type Row struct {
	Table string `json:"table"`
	Key   []byte `json:"key"`
}

// RowState describes a row without its value. It is zero if the row is absent.
type RowState struct {
	Revision uint64 `json:"revision,omitempty"`
	// Hash is the HashValue of the stored value.
	Hash string `json:"hash,omitempty"`
}

// HashValue returns the first 128 bits of the SHA-256 of a stored value, in base64. The result is never empty.
func HashValue(stored []byte) string {
	sum := sha256.Sum256(stored)
	return base64.RawStdEncoding.EncodeToString(sum[:16])
}

// RevertWrite changes one or more rows with the same hash tag, either all or none.
type RevertWrite []RowWrite

// RowWrite sets or deletes one row.
type RowWrite struct {
	Row
	// IfRevision is the revision that the row must have, where 0 means absent.
	IfRevision uint64 `json:"if_revision,omitempty"`
	// Content is nil for a delete.
	Content *RowContent `json:"content,omitempty"`
}

// RowContent is what a row stores. The fields are those of Entry.
type RowContent struct {
	Value       []byte        `json:"value"`
	TTL         time.Duration `json:"ttl,omitempty"`
	Remaining   time.Duration `json:"remaining,omitempty"`
	Deadline    int64         `json:"deadline,omitempty"`
	InheritsTTL bool          `json:"inherits_ttl,omitempty"`
}

// Size returns the bytes that the row counts toward MaxRevertBytes. A log entry has some overhead for each row, and
// may have its key three times.
func (w RowWrite) Size() int {
	size := 96 + 3*(len(w.Table)+len(w.Key))
	if w.Content != nil {
		size += len(w.Content.Value)
	}
	return size
}

// WriteResult is the outcome of a RevertWrite.
type WriteResult struct {
	// Conflict means that a row had another revision, so this attempt has written nothing. The cause may be an earlier
	// attempt whose response was lost.
	Conflict bool `json:"conflict,omitempty"`
	// Revision is that of the rows that the write has set.
	Revision uint64 `json:"revision,omitempty"`
}

// CheckRevertible returns an error with advice for an operator if a record is that of a state machine or of locks.
func CheckRevertible(record *topology.Table) error {
	switch {
	case record.Options.StateMachine:
		return fmt.Errorf("%q is a state machine, and has no rows to revert: restore an earlier state next to it "+
			`with "clusterkit restore DIR --at TIME --table %s --as NEW_NAME"`, record.Name, record.Name)
	case HoldsLocks(record.Format):
		return fmt.Errorf("table %q holds locks, and an old row could give a lock to two holders: "+
			"omit the changes of this table, because a lock passes on by itself", record.Name)
	}
	return nil
}

// HoldsLocks recognizes the rows of package lock, even on a node that does not link it. A test there keeps this true.
func HoldsLocks(format topology.TableFormat) bool {
	paths := []string{"value.tickets[].expires", "value.tombstones[].expires", "value.token", "value.clock"}
	for _, path := range paths {
		if format.Kinds[path] == "" {
			return false
		}
	}
	return true
}
