package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Restoring tables
//
//	        BeginRestore              SealRestore             PublishRestore
//	none ----------------> loading -----------------> sealed ----------------> none
//	  ^                     |   ^                        |
//	  +--- DiscardRestore --+   +------------------------+
//	                      UnsealRestore, or a failure of the sealing node
//
// Suppose that an operator restores 1,000 keys into the empty table "stock". They load into a hidden table. If the
// application sets a key of "stock" in the meantime, publishing the hidden table would lose that write, and Raft cannot
// see it. A node therefore seals "stock", which stops its calls, checks on every primary that it is still empty, and
// only then publishes the hidden table under that name. Invariants:
//
//   - Only PublishRestore changes the catalog, and it changes all tables or none.
//   - It succeeds only if the seal under which the node has checked the tables has lasted without a gap.
//   - It never undoes a change of the catalog. A table keeps its options, and a drop or a creation fails the restore.
//   - Only PublishRestore ends a restore that replaces a store, and no split happens before.

const (
	maxRestoreIDBytes = 128
	// epochsPerRestore is the number of failovers that a partition may have while a restore is loading. The restored
	// keys get a revision beyond the ranges of those epochs.
	epochsPerRestore = 64

	reasonRestoreGone    = "the restore was discarded, or another run of it has begun"
	reasonStoreRestoring = "a restore of the store is unfinished: wait for it, or "
)

// BeginRestore creates the hidden tables of a restore. It discards an unfinished restore with the same Source, and
// fails if there is one with another Source.
type BeginRestore struct {
	// The first four are as in topology.Restore. ID and Source have 1 to 128 printable bytes.
	ID, Source string
	Command    string `json:",omitempty"`
	Overwrite  bool   `json:",omitempty"`
	// Tables is sorted by name. Only Name, Format, Options, ClockOffset, Partitions and Version count. The Partitions
	// of a state machine must be those of the cluster, against which the sender has checked the backup.
	Tables []topology.Table `json:",omitempty"`
	// Revision is the highest revision in the backup.
	Revision uint64
	// RaisesTokens makes the command apply RaiseTokens first. It is for the restore of a whole cluster.
	RaisesTokens bool `json:",omitempty"`
}

// SealRestore stops the calls of the tables that a restore replaces, while Node is active.
type SealRestore struct {
	ID, Node string
	Attempt  uint64 // must be Restore.Attempt
}

// UnsealRestore ends an attempt to publish a restore, and its seal if it has one. A SealRestore of that attempt may
// still be in flight. It then fails, because no node would end its seal.
type UnsealRestore struct {
	ID      string
	Attempt uint64 // must be Restore.Attempt
}

// PublishRestore puts the hidden tables of a restore into the catalog, and drops the keys of the tables that they
// replace. It fails unless the seal from the Raft index SealedAt is still in effect, and CheckPublication succeeds.
type PublishRestore struct {
	ID       string
	SealedAt uint64
}

// DiscardRestore drops the hidden tables of the unfinished restore, if there is one. A store may be half loaded, so its
// restore remains unfinished, but loses its ID: the run cannot continue.
type DiscardRestore struct {
	// ID, unless it is empty, limits the command to that restore.
	ID string `json:",omitempty"`
}

// Check returns the error with which the command would fail in a bootstrapped cluster, or nil. The error matches
// topology.ErrInvalid or topology.ErrConflict.
func (c BeginRestore) Check(t *topology.Topology) error {
	if err := c.validate(t); err != nil {
		return OutcomeInvalid.Errorf("%w", err)
	}
	if t.Restore.ReplacesStore() && t.Restore.Source != c.Source {
		return OutcomeConflict.Errorf(reasonStoreRestoring+"%s", t.Restore.Repetition())
	}
	if t.Restore != nil && t.Restore.Source != c.Source {
		return OutcomeConflict.Errorf("another restore, of the tables %.300q, is unfinished: "+
			`wait for it, give it up with "clusterkit restore --discard --cluster-id %s", or %s`,
			strings.Join(t.Restore.TableNames(), ", "), t.ClusterID, t.Restore.Repetition())
	}
	return nil
}

func (c BeginRestore) validate(t *topology.Topology) error {
	for _, id := range []string{c.ID, c.Source} {
		if id == "" || !textcheck.IsPrintable(id, maxRestoreIDBytes) {
			return fmt.Errorf("the ID or the source of the restore is invalid: use 1 to %d printable bytes",
				maxRestoreIDBytes)
		}
	}
	isRecorded := t.ClusterVersion >= topology.RestoreCommandVersion
	if c.Command != "" && (!isRecorded || !textcheck.IsPrintable(c.Command, topology.MaxRestoreCommandBytes)) {
		return errors.New("this cluster cannot record the command of the restore: omit it")
	}
	if max(c.Revision, t.Offsets.Revision) > maxRevisionOffset {
		return errors.New(reasonRevisionRange)
	}
	if (&topology.Restore{Source: c.Source}).ReplacesStore() && c.Source != topology.StoreSource(len(t.Partitions)) {
		return errors.New("the store of the backup has another number of partitions: restore it into a new cluster")
	}
	for i, table := range c.Tables {
		if err := validateTable(table.Name, table.Options); err != nil {
			return err
		}
		if i > 0 && c.Tables[i-1].Name >= table.Name {
			return errors.New("the tables of the restore are not sorted by name")
		}
		if table.ClockOffset < 0 || table.ClockOffset > topology.MaxTableTTL {
			return fmt.Errorf("the clock of table %q is out of range: restore another copy", table.Name)
		}
	}
	return checkFit(t, c.Tables)
}

// checkFit returns an error unless the catalog has room for the tables of a backup, and the programs can read them.
func checkFit(t *topology.Topology, tables []topology.Table) error {
	total := len(t.Tables)
	for _, table := range tables {
		recorded := t.Table(table.Name)
		if recorded == nil {
			total++
		} else if recorded.Options.StateMachine != table.Options.StateMachine {
			return fmt.Errorf("%q is a %s in the cluster, but a %s in the backup: restore it under another name",
				table.Name, recorded.Options.Kind(), table.Options.Kind())
		} else if err := table.Format.CheckReader(recorded.Format); err != nil {
			return fmt.Errorf("the backup has another type or codec for %s %q (%w): restore it under another name",
				table.Options.Kind(), table.Name, err)
		}
		if supported := supportedVersion(t, table.Name, table.Version); supported < table.Version {
			return fmt.Errorf("state machine %q has version %d in the backup, and a node supports only %d: "+
				"deploy a newer build on all nodes first", table.Name, table.Version, supported)
		}
		// A split leaves a log to one child, so the other would lack its snapshot.
		if table.Options.StateMachine && table.Partitions != len(t.Partitions) {
			return fmt.Errorf("the partitions were split during the restore of state machine %q: restore again",
				table.Name)
		}
	}
	return checkTableCount(total)
}

func (c BeginRestore) apply(d *draft) Outcome {
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case d.restoreWithID(c.ID) != nil || (c.ID != "" && d.next.PublishedRestore == c.ID):
		return unchanged("the restore has already begun")
	}
	if err := c.Check(&d.next); errors.Is(err, topology.ErrConflict) {
		return conflict(err.Error())
	} else if err != nil {
		return invalid(err.Error())
	}
	if c.RaisesTokens {
		if outcome := (RaiseTokens{Revision: c.Revision}).apply(d); !outcome.Changed() {
			return outcome
		}
	}
	DiscardRestore{}.apply(d)

	firstUnused, perEpoch := FirstUnusedRevision(&d.next)
	restore := &topology.Restore{
		ID: c.ID, Source: c.Source, Command: c.Command, Overwrite: c.Overwrite,
		Revision: max(firstUnused, c.Revision) + epochsPerRestore*perEpoch,
	}
	for _, p := range d.next.Partitions {
		restore.Losses = append(restore.Losses, p.Losses)
	}
	for i, table := range c.Tables {
		hidden := topology.HiddenTable{Table: topology.Table{
			Name: table.Name, Format: table.Format, Options: table.Options, ClockOffset: table.ClockOffset,
			Partitions: table.Partitions, Version: table.Version, Created: d.index,
			// No application can declare a name with a control character.
			Storage: fmt.Sprintf("\x02%d.%d", d.index, i),
		}}
		if recorded := d.next.Table(table.Name); recorded != nil {
			hidden.Replaces = recorded.Created
		}
		restore.Tables = append(restore.Tables, hidden)
	}
	d.next.Restore = restore
	return changed()
}

// FirstUnusedRevision returns a revision that no current or earlier primary can issue, and the revisions of one epoch.
func FirstUnusedRevision(t *topology.Topology) (revision, perEpoch uint64) {
	return RevisionRange(t.Offsets, firstUnusedEpoch(t))
}

// restoreWithID returns a copy of the unfinished restore, or nil unless it has the ID.
func (d *draft) restoreWithID(id string) *topology.Restore {
	if d.next.Restore == nil || d.next.Restore.ID != id || id == "" {
		return nil
	}
	return new(*d.next.Restore)
}

func (c SealRestore) apply(d *draft) Outcome {
	restore := d.restoreWithID(c.ID)
	if restore == nil {
		return conflict(reasonRestoreGone)
	}
	if !d.next.Active(c.Node) {
		return conflict("only an active node can publish a restore")
	}
	if c.Attempt != restore.Attempt {
		return conflict("this attempt to publish the restore has ended")
	}
	restore.SealedAt = d.index
	restore.SealedBy = c.Node
	d.next.Restore = restore
	return changed()
}

func (c UnsealRestore) apply(d *draft) Outcome {
	restore := d.restoreWithID(c.ID)
	if restore == nil || c.Attempt != restore.Attempt {
		return unchanged("this attempt to publish the restore has already ended")
	}
	restore.Attempt++
	restore.SealedAt = 0
	restore.SealedBy = ""
	d.next.Restore = restore
	return changed()
}

// CheckPublication returns an error if the cluster has changed so that t.Restore, which must not be nil, cannot be
// published. It cannot check whether the replaced tables are empty.
func CheckPublication(t *topology.Topology) error {
	var tables []topology.Table
	for _, hidden := range t.Restore.Tables {
		var created uint64
		if recorded := t.Table(hidden.Name); recorded != nil {
			created = recorded.Created
		}
		if created != hidden.Replaces {
			return fmt.Errorf("table %q was dropped or created during the restore: check it, and restore again",
				hidden.Name)
		}
		// The nodes have agreed to the split without knowing whether this machine can be split.
		if hidden.Options.StateMachine && t.Splitting != nil {
			return fmt.Errorf("a split has begun during the restore of state machine %q: restore again", hidden.Name)
		}
		tables = append(tables, hidden.Table)
	}
	for i, p := range t.Partitions {
		// After a split, the element is that of the partition's ancestor.
		if p.Losses > t.Restore.Losses[i%len(t.Restore.Losses)] {
			return fmt.Errorf("%s may have lost keys during the restore: restore again", p.ID)
		}
	}
	if firstUnused, _ := FirstUnusedRevision(t); firstUnused > t.Restore.Revision {
		return errors.New("failovers have used up the revisions that the restore has left room for: restore again")
	}
	return checkFit(t, tables)
}

func (c PublishRestore) apply(d *draft) Outcome {
	restore := d.restoreWithID(c.ID)
	switch {
	case c.ID != "" && d.next.PublishedRestore == c.ID:
		return unchanged("the restore is already published")
	case restore == nil:
		return conflict(reasonRestoreGone)
	case !d.next.IsSealed() || restore.SealedAt != c.SealedAt:
		return conflict("the seal of the restore has ended")
	}
	if err := CheckPublication(&d.next); err != nil {
		return conflict(err.Error())
	}
	for _, hidden := range restore.Tables {
		d.recordTable(hidden.Name, hidden.Format, hidden.Options, hidden.Version)
		table := *d.next.Table(hidden.Name)
		d.recordDrop(topology.DroppedTable{Name: table.StorageName(), Index: d.index, Successor: hidden.Storage})
		table.Format.GoNames = hidden.Format.Merge(table.Format).GoNames // Those of the backup are older.
		table.Storage = hidden.Storage
		table.RestoredAt = d.index
		table.Partitions = hidden.Partitions
		// An older backup migrates to the version in force, unless the nodes were rolled back to undo an upgrade.
		table.Version = max(hidden.Version, supportedVersion(&d.next, table.Name, table.Version))
		table.ClockOffset = max(table.ClockOffset, hidden.ClockOffset)
		d.putTable(&table)
	}
	d.next.Offsets.Revision = restore.Revision
	d.next.Restore = nil
	d.next.PublishedRestore = c.ID
	return changed()
}

func (c DiscardRestore) apply(d *draft) Outcome {
	restore := d.next.Restore
	if restore == nil || restore.ID == "" || (c.ID != "" && c.ID != restore.ID) {
		return unchanged("no restore is unfinished")
	}
	for _, hidden := range restore.Tables {
		d.recordDrop(topology.DroppedTable{Name: hidden.Storage, Index: d.index})
	}
	d.next.Restore = nil
	if restore.ReplacesStore() {
		d.next.Restore = &topology.Restore{Source: restore.Source, Command: restore.Command, Losses: restore.Losses}
	}
	return changed()
}

// checkRestore verifies the unfinished restore, and that no two tables share their keys, hidden or not.
func checkRestore(t *topology.Topology, report reportFunc) {
	var names []string
	for _, table := range t.Tables {
		names = append(names, table.StorageName())
	}
	if t.Restore != nil {
		if len(t.Restore.Losses) == 0 {
			report("the restore does not have the losses of the partitions")
		}
		for i := range t.Restore.Tables {
			names = append(names, t.Restore.Tables[i].StorageName())
		}
	}
	slices.Sort(names)
	if count := len(names); len(slices.Compact(names)) != count {
		report("two tables have the same name in storage")
	}
}
