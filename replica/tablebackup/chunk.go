// Package tablebackup defines the form of tables in a backup. Nodes export and import it, and the CLI reads it
// without a cluster. The package performs no I/O, and is not public API.
//
// An export is a sequence of chunks. The first and the last chunk have the catalog. The keys of each partition come
// from one snapshot, in consecutive parts.
//
// Suppose that an export has written two parts of partition 7 when a failover ends that snapshot. It reads the
// partition again, in five parts, but it cannot take back what it has written to a pipe. A restore therefore first
// reads all chunks into a [Summary], and then skips the two parts of the incomplete snapshot. A move or a split can end
// a snapshot too.
//
// The state machines follow the tables, one after the other. A machine has one snapshot for each partition too, whose
// parts are the consecutive pieces of an archive. This package does not look into an archive.
package tablebackup

import (
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Version is the value of Chunk.Format.
const Version = 4

// Chunk is one response of an export, or one request of a restore.
type Chunk struct {
	Format int `json:"format"`
	// Revision and Clock are the highest that the chunk's partitions had issued, for any key of any table.
	// Clock does not include topology.Table.ClockOffset.
	Revision uint64        `json:"revision,omitempty"`
	Clock    time.Duration `json:"clock,omitempty"`
	// Catalog is nil, except in the first and the last chunk of an export.
	Catalog *Catalog `json:"catalog,omitempty"`
	Parts   []Part   `json:"parts,omitempty"`
	// Restore is zero in an export.
	Restore Restore `json:"restore,omitzero"`
}

// Catalog describes the tables of a backup.
type Catalog struct {
	// Tables includes the state machines.
	Tables []topology.Table `json:"tables"`
	// Hash is the cluster's topology.Topology.Hash.
	Hash string `json:"hash,omitempty"`
	// Dropped has the tables that were dropped during the export.
	Dropped []topology.DroppedTable `json:"dropped,omitempty"`
	// Restoring has the tables of an unfinished restore. The backup lacks the keys that this restore would publish.
	Restoring []string `json:"restoring,omitempty"`
	// Gaps has an element for each state machine that is incomplete.
	Gaps []Gap `json:"gaps,omitempty"`
}

// Gap names the partitions for which a backup has no reliable snapshot of a state machine.
type Gap struct {
	Machine Machine `json:"machine"`
	// Partitions could not take a snapshot. Their archives hold an empty state.
	Partitions []int `json:"partitions,omitempty"`
	// Differing has the partitions whose archives hold a state that was known to differ.
	Differing []int `json:"differing,omitempty"`
	// Reason is the cause in the first partition of either kind.
	Reason string `json:"reason"`
}

// String describes the gap for an operator.
func (g Gap) String() string {
	var faults []string
	if len(g.Partitions) > 0 {
		faults = append(faults, fmt.Sprint("lacks the partitions ", g.Partitions))
	}
	if len(g.Differing) > 0 {
		faults = append(faults, fmt.Sprint("has a state that differs in the partitions ", g.Differing))
	}
	return fmt.Sprintf("state machine %q %s (%s)", g.Machine.Name, strings.Join(faults, ", and "), g.Reason)
}

// Machine identifies a state machine. One that was dropped and created again is another one.
type Machine struct {
	// Name and Created are as in topology.Table.
	Name    string `json:"name"`
	Created uint64 `json:"created,omitempty"`
}

// MachineOf returns the identity of the state machine with a record in the catalog.
func MachineOf(record *topology.Table) Machine {
	return Machine{Name: record.Name, Created: record.Created}
}

// Snapshot identifies the state of all tables, or that of one state machine, in one partition.
type Snapshot struct {
	// ID is random.
	ID uint64 `json:"id"`
	// Partition is an index below Count, the number of partitions at that time.
	Partition int `json:"partition"`
	Count     int `json:"count"`
	// Machine is zero in a snapshot of the tables.
	Machine Machine `json:"machine,omitzero"`
	// Index is the last log entry, or the last command of a machine, that the snapshot includes.
	Index uint64 `json:"index"`
	// Version is a topology version. The snapshot reflects exactly the drops up to it.
	Version uint64 `json:"version"`
	// Clock is the partition's clock, from which Entry.Remaining counts.
	Clock time.Duration `json:"clock,omitempty"`
}

// Part holds some keys of a snapshot, or some bytes of a state machine's archive.
type Part struct {
	Snapshot Snapshot `json:"snapshot,omitzero"`
	// Repeats means that the snapshot replaces an incomplete one.
	Repeats bool `json:"repeats,omitempty"`
	// Last means that the snapshot is complete.
	Last bool `json:"last,omitempty"`
	// Entries is the result of a Packer.
	Entries []byte `json:"entries,omitempty"`
	// Archive has the bytes from Offset on. It is empty while the node is still taking the snapshot.
	Archive []byte `json:"archive,omitempty"`
	Offset  uint64 `json:"offset,omitempty"`
	// Commands has results of AppendCommand, which a restored machine applies after a complete Snapshot of an earlier
	// part. It excludes the three fields above. No export has it. A part has at most MaxCommandBytes, or one command.
	Commands []byte `json:"commands,omitempty"`
}

// MaxCommandBytes limits Part.Commands.
const MaxCommandBytes = 256 << 10

// Step is the purpose of a request of a restore. Each request may be repeated.
type Step string

// The steps, in their order.
const (
	// StepCheck returns the error that StepBegin would return, and changes nothing.
	StepCheck Step = "check"
	// StepBegin creates the hidden tables.
	StepBegin Step = "begin"
	// StepWrite writes Chunk.Parts to the hidden tables.
	StepWrite Step = "write"
	// StepPublish makes the hidden tables visible. All requests of StepWrite must have succeeded.
	StepPublish Step = "publish"
)

// StillOpening is in the error of a StepPublish that only needs more time. The sender repeats the request.
const StillOpening = "the nodes are still opening the restored state machines"

// Restore has the instructions of "clusterkit restore" for one chunk.
type Restore struct {
	Step Step `json:"step,omitempty"`
	// ID, Source, Command and Overwrite are as in topology.Restore.
	ID        string `json:"id,omitempty"`
	Source    string `json:"source,omitempty"`
	Command   string `json:"command,omitempty"`
	Overwrite bool   `json:"overwrite,omitempty"`
	// Tables has the restored tables under their new names, for StepCheck and StepBegin.
	Tables []TableSummary `json:"tables,omitempty"`
	// Hash is Catalog.Hash, for the same steps.
	Hash string `json:"hash,omitempty"`
	// RaisesTokens means that the restore is that of a whole cluster, which starts new epochs.
	RaisesTokens bool `json:"raises_tokens,omitempty"`
	// BackupTime is when the export began, or zero. In a table with WallClockTTL, Entry.Remaining counts from it.
	BackupTime time.Time `json:"backup_time,omitzero"`
}
