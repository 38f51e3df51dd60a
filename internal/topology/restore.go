package topology

import (
	"strconv"
	"strings"
)

// Restore is a restore of tables that has begun and is not published yet. A cluster has at most one.
// Like the rest of a Topology, it must not be modified.
//
// Suppose an operator restores the table "users". The keys of the backup go into a hidden table, while the
// applications still use the old "users". When all keys have arrived, one commit makes the hidden table the new one.
// An interruption before that commit leaves the old table as it was.
type Restore struct {
	// ID identifies one run of "clusterkit restore". It is empty if the restore of a store was discarded.
	ID string `json:"id"`
	// Source identifies the backup and the selection of its tables. Another run with the same Source replaces this one.
	Source string `json:"source"`
	// Command is the command line that completes the restore. It is empty before RestoreCommandVersion.
	Command string `json:"command,omitempty"`
	// Overwrite allows the hidden tables to replace tables that have keys.
	Overwrite bool `json:"overwrite,omitempty"`
	// Tables are the hidden tables, sorted by name.
	Tables []HiddenTable `json:"tables,omitempty"`
	// Revision is the revision of all restored keys. It exceeds those of the backup, and those that the cluster issues
	// before it publishes the tables.
	Revision uint64 `json:"revision"`
	// Losses has the Partition.Losses of each partition when the restore began. A later loss may include hidden keys.
	Losses []uint64 `json:"losses"`
	// Attempt counts the attempts to publish the tables that have failed.
	Attempt uint64 `json:"attempt,omitempty"`
	// SealedAt is the Raft index at which the node SealedBy began to publish the tables, or 0. See Topology.IsSealed.
	SealedAt uint64 `json:"sealed_at,omitempty"`
	SealedBy string `json:"sealed_by,omitempty"`
}

// HiddenTable is a table of an unfinished restore. No application can read or write it.
type HiddenTable struct {
	// Table has the name under which the table will be published, and the format and the options of the backup.
	Table
	// Replaces is the Created of the table that had this name when the restore began, or 0 if there was none.
	Replaces uint64 `json:"replaces,omitempty"`
}

const (
	// RestoreCommandVersion is the first cluster version that records Restore.Command.
	RestoreCommandVersion = 14
	// MaxRestoreCommandBytes limits Restore.Command, which is printable.
	MaxRestoreCommandBytes = 16 << 10
)

// Repetition tells an operator how to complete an interrupted restore.
func (r *Restore) Repetition() string {
	if r.Command == "" {
		return "run its command again"
	}
	return "run " + r.Command
}

const storeSourcePrefix = "store/"

// StoreSource returns the Source of every restore that replaces the data of package store, and perhaps tables too.
// So any backup with that number of partitions can take the place of one that cannot be loaded.
func StoreSource(partitions int) string { return storeSourcePrefix + strconv.Itoa(partitions) }

// ReplacesStore reports whether r is not nil, and has a [StoreSource]. The store then refuses all calls, because it
// loads the backup in place; see store/restore.go.
func (r *Restore) ReplacesStore() bool {
	return r != nil && strings.HasPrefix(r.Source, storeSourcePrefix)
}

// TableNames returns the sorted names of the restored tables, or nil if r is nil. The caller owns the result.
func (r *Restore) TableNames() []string {
	if r == nil {
		return nil
	}
	var names []string
	for i := range r.Tables {
		names = append(names, r.Tables[i].Name)
	}
	return names
}

// IsSealed reports whether calls of the tables that Restore replaces must wait, because a node is about to publish
// the hidden ones. A seal usually lasts for milliseconds. It ends when that node fails, so that it cannot block the
// tables until an operator notices.
func (t *Topology) IsSealed() bool {
	if t.Restore == nil || t.Restore.SealedAt == 0 {
		return false
	}
	node := t.Node(t.Restore.SealedBy)
	return node != nil && node.State == NodeActive && node.StateIndex < t.Restore.SealedAt
}
