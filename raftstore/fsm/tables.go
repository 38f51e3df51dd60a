package fsm

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// The catalog
//
// A node declares its tables in its registration, so no process becomes active with a declaration that conflicts with
// the record. Invariants:
//
//   - Every table in the record of a node is in the catalog. A drop therefore never surprises a node's program.
//   - The codec of a table never changes.
//   - A declaration only adds positions and Go names to a recorded format. It changes no recorded option.

// TableDeclaration is a table of a registering node.
type TableDeclaration struct {
	Name    string
	Format  topology.TableFormat  `json:",omitzero"`
	Options topology.TableOptions `json:",omitzero"`
	// Version is the highest version of a state machine that the node supports. A new machine starts with it.
	Version int `json:",omitempty"`
}

// AlterTable changes the options of a table that are not nil.
type AlterTable struct {
	Name         string
	TTL          *time.Duration `json:",omitempty"`
	PrimaryOnly  *bool          `json:",omitempty"`
	WallClockTTL *bool          `json:",omitempty"`
	// ResetFormat forgets the recorded type, so that the next node that starts records its own. The codec stays.
	ResetFormat bool `json:",omitempty"`
	// Version raises the version of a state machine. All nodes must support it.
	Version *int `json:",omitempty"`
}

// DropTable removes a table from the catalog, after which the primaries delete its keys. It fails while a node
// declares the table, even one that is down, because that node would create it again.
type DropTable struct {
	Name string
	// Created, unless it is 0, must equal Table.Created.
	Created uint64 `json:",omitempty"`
}

// CheckTables returns an error unless the catalog accepts all tables of the registration. The error names each
// conflict, with both settings and the way forward.
func (c RegisterNode) CheckTables(t *topology.Topology) error {
	if !slices.Equal(DeclaredNames(c.Tables), c.Node.Tables) {
		return errors.New("the tables of the registration differ from those of its node")
	}
	// The cluster never refuses a running process, which registers again after it has lost its lease.
	if c.isRepeated(t) {
		return nil
	}
	var errs []error
	total := len(t.Tables)
	for i, table := range c.Tables {
		if i > 0 && c.Tables[i-1].Name >= table.Name {
			return errors.New("the tables of the registration are not sorted by name")
		}
		if t.Table(table.Name) == nil {
			total++
		}
		errs = append(errs, table.check(t))
	}
	return errors.Join(append(errs, checkTableCount(total))...)
}

// AdmitTables is CheckTables for the leader, before it commits the registration. It also refuses what may be a renamed
// field, or a changed tag in a table of version 11. Apply does not, because release 0.1.0 would decide otherwise.
func (c RegisterNode) AdmitTables(t *topology.Topology) error {
	if err := c.CheckTables(t); err != nil || c.isRepeated(t) {
		return err
	}
	for _, declared := range c.Tables {
		if recorded := t.Table(declared.Name); recorded != nil {
			renameErr := recorded.Format.CheckRenames(declared.Format, t.RetiredFields(declared.Name))
			if err := cmp.Or(recorded.Format.CheckFirstReader(declared.Format), renameErr); err != nil {
				return fmt.Errorf("%s %q: %w", recorded.Options.Kind(), declared.Name, err)
			}
		}
	}
	return nil
}

// DeclaredNames returns the value of Node.Tables for a registration with the given tables.
func DeclaredNames(tables []TableDeclaration) []string {
	var names []string
	for _, table := range tables {
		names = append(names, table.Name)
	}
	return names
}

// isRepeated reports whether the same process has registered the same tables before.
func (c RegisterNode) isRepeated(t *topology.Topology) bool {
	old := t.Node(c.Node.ID)
	return old != nil && old.UUID == c.Node.UUID && old.Incarnation == c.Node.Incarnation &&
		slices.Equal(old.Tables, c.Node.Tables)
}

func (c TableDeclaration) check(t *topology.Topology) error {
	if err := validateTable(c.Name, c.Options); err != nil {
		return err
	}
	const alternative = "a field that may start empty can instead get a new name, in a build that keeps the old one"
	recorded := t.Table(c.Name)
	if recorded == nil {
		return nil
	}
	if recorded.Options.StateMachine != c.Options.StateMachine {
		return fmt.Errorf("%q is a %s in the cluster, but a %s in this program: use another name",
			c.Name, recorded.Options.Kind(), c.Options.Kind())
	}
	if err := recorded.Format.CheckReader(c.Format); err != nil && c.Options.StateMachine {
		return fmt.Errorf("the commands of state machine %q: %w; %s", c.Name, err, alternative)
	} else if err != nil {
		return fmt.Errorf("table %q: %w; %s; docs/tables.md shows how to move to a table with a new name",
			c.Name, err, alternative)
	}
	return nil
}

func validateTable(name string, options topology.TableOptions) error {
	if name == "" || !textcheck.IsPrintable(name, topology.MaxTableNameBytes) {
		return fmt.Errorf("the table name is %.130q: use 1 to %d printable bytes of UTF-8",
			name, topology.MaxTableNameBytes)
	}
	if options.StateMachine && options != (topology.TableOptions{StateMachine: true}) {
		return fmt.Errorf("%q is a state machine, which has none of the options of a table", name)
	}
	if options.TTL < 0 || options.TTL > topology.MaxTableTTL {
		return fmt.Errorf("the TTL of table %q is %v: use 0 to 100 years", name, options.TTL)
	}
	return nil
}

// checkTableCount returns an error if a catalog cannot have that many tables.
func checkTableCount(count int) error {
	if count > topology.MaxTables {
		return fmt.Errorf("the cluster would have %d tables, and the limit is %d: drop some", count, topology.MaxTables)
	}
	return nil
}

// recordDeclarations adds the tables of an accepted registration to the catalog.
func (d *draft) recordDeclarations(declarations []TableDeclaration) {
	for _, table := range declarations {
		d.recordTable(table.Name, table.Format, table.Options, table.Version)
	}
}

// recordTable creates a record, or adds the new positions of a compatible format.
func (d *draft) recordTable(name string, format topology.TableFormat, options topology.TableOptions, version int) {
	table := topology.Table{Name: name, Format: format, FormatID: formatID(format), Options: options, Created: d.index}
	if options.StateMachine {
		table.Partitions = len(d.next.Partitions)
		table.Version = version
	}
	old := d.next.Table(name)
	if old != nil {
		table = *old
	}
	table.Format = table.Format.Merge(format)
	if old == nil || !d.isSameTable(*old, table) {
		d.putTable(&table)
	}
}

// isSameTable reports whether replacing a with b would change nothing.
func (d *draft) isSameTable(a, b topology.Table) bool {
	if d.next.ClusterVersion == version.MigratedCluster && len(a.Format.Kinds)+len(b.Format.Kinds) == 0 {
		b.Format.Kinds = a.Format.Kinds // That version took an empty map for a nil one.
	}
	return reflect.DeepEqual(a, b)
}

// formatID returns a value for Table.FormatID.
func formatID(format topology.TableFormat) uint32 {
	format.GoNames = nil               // They do not change what is stored.
	encoded, _ := json.Marshal(format) // The type always has a JSON form, with sorted keys.
	return crc32.ChecksumIEEE(encoded)
}

// putTable inserts table, or replaces the table with the same name.
func (d *draft) putTable(table *topology.Table) {
	i, found := slices.BinarySearchFunc(d.next.Tables, table, func(a, b *topology.Table) int {
		return strings.Compare(a.Name, b.Name)
	})
	d.next.Tables = slices.Clone(d.next.Tables)
	if found {
		d.next.Tables[i] = table
	} else {
		d.next.Tables = slices.Insert(d.next.Tables, i, table)
	}
}

func (c AlterTable) apply(d *draft) Outcome {
	old := d.next.Table(c.Name)
	if old == nil {
		return notFound("table")
	}
	table := *old
	if c.TTL != nil {
		table.Options.TTL = *c.TTL
	}
	if c.PrimaryOnly != nil {
		table.Options.PrimaryOnly = *c.PrimaryOnly
	}
	if c.WallClockTTL != nil {
		table.Options.WallClockTTL = *c.WallClockTTL
	}
	if c.ResetFormat {
		table.Format = topology.TableFormat{Codec: old.Format.Codec}
	}
	if err := validateTable(table.Name, table.Options); err != nil {
		return invalid(err.Error())
	}
	if c.Version != nil && !table.Options.StateMachine {
		return invalid(fmt.Sprintf("%q is a table, and only a state machine has a version", c.Name))
	}
	if c.Version != nil && *c.Version != old.Version {
		if err := checkUpgrade(&d.next, old, *c.Version); err != nil {
			return conflict(err.Error())
		}
		table.Version = *c.Version
	}
	if d.isSameTable(*old, table) {
		return unchanged("the table already has these options")
	}
	d.putTable(&table)
	return changed()
}

func (c DropTable) apply(d *draft) Outcome {
	table := d.next.Table(c.Name)
	if table == nil {
		return notFound("table")
	}
	if c.Created != 0 && c.Created != table.Created {
		return conflict(fmt.Sprintf("table %q was dropped and created again: check it, and repeat the drop", c.Name))
	}
	if nodes := d.next.DeclaringNodes(c.Name); len(nodes) > 0 {
		return conflict(fmt.Sprintf("table %q is declared by %.300s: restart those nodes with a program that does not "+
			"declare it, or remove them from the cluster", c.Name, strings.Join(nodes, ", ")))
	}
	d.next.Tables = slices.DeleteFunc(slices.Clone(d.next.Tables), func(t *topology.Table) bool { return t == table })
	if len(d.next.Tables) == 0 {
		d.next.Tables = nil // Match a decoded snapshot.
	}
	d.recordDrop(topology.DroppedTable{Name: c.Name, Index: d.index})
	if table.Storage != "" {
		d.recordDrop(topology.DroppedTable{Name: table.Storage, Index: d.index})
	}
	return changed()
}

// recordDrop makes the primaries delete the keys that have a name in storage.
func (d *draft) recordDrop(drop topology.DroppedTable) {
	hasName := func(earlier topology.DroppedTable) bool { return earlier.Name == drop.Name }
	dropped := append(slices.DeleteFunc(slices.Clone(d.next.DroppedTables), hasName), drop)
	d.next.DroppedTables = dropped[max(len(dropped)-topology.MaxDroppedTables, 0):]
}

// checkCatalog verifies that the catalog is sorted and valid, and that it has every declared table.
func checkCatalog(t *topology.Topology, report reportFunc) {
	for i, table := range t.Tables {
		if table == nil {
			report("table %d is missing", i)
			return
		}
		if err := validateTable(table.Name, table.Options); err != nil {
			report("%w", err)
		}
		if table.Created > t.Version || (i > 0 && t.Tables[i-1].Name >= table.Name) {
			report("table %.130q is out of order, or newer than the topology", table.Name)
		}
	}
	for i, dropped := range t.DroppedTables {
		if dropped.Index > t.Version || (i > 0 && t.DroppedTables[i-1].Index > dropped.Index) {
			report("the drop of table %.130q is out of order, or newer than the topology", dropped.Name)
		}
	}
	checkRestore(t, report)
	isMissing := func(name string) bool { return t.Table(name) == nil }
	for _, n := range t.Nodes {
		if n != nil && slices.ContainsFunc(n.Tables, isMissing) {
			report("node %.80q declares a table that is not in the catalog", n.ID)
		}
	}
}
