package fsm

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/topology"
)

// The catalog
//
// A node declares its tables in its registration, so no process becomes active with a declaration that conflicts with
// the record. Invariants:
//
//   - Every table in the record of a node is in the catalog. A drop therefore never surprises a node's program.
//   - The codec of a table never changes.
//   - A declaration only adds positions to a recorded format. It changes no recorded option.

const (
	maxTableNameBytes = 128
	maxRestoringBytes = 256
)

// TableDeclaration is a table of a registering node.
type TableDeclaration struct {
	Name    string
	Format  topology.TableFormat  `json:",omitzero"`
	Options topology.TableOptions `json:",omitzero"`
}

// CreateTable records a table for a restore. If the table exists, it must be able to read values in Format. It then
// gains the fields of Format, and keeps its options.
type CreateTable struct {
	Name    string
	Format  topology.TableFormat  `json:",omitzero"`
	Options topology.TableOptions `json:",omitzero"`
	// Restoring, unless it is empty, sets Table.Restoring. It has at most 256 printable bytes.
	Restoring string `json:",omitempty"`
}

// FinishRestore clears Table.Restoring. It fails if a table is missing, or has the ID of another restore.
type FinishRestore struct {
	// Tables maps the name of each table to its CreateTable.Restoring.
	Tables map[string]string
}

// AlterTable changes the options of a table that are not nil.
type AlterTable struct {
	Name         string
	TTL          *time.Duration `json:",omitempty"`
	PrimaryOnly  *bool          `json:",omitempty"`
	WallClockTTL *bool          `json:",omitempty"`
	// ResetFormat forgets the recorded type, so that the next node that starts records its own. The codec stays.
	ResetFormat bool `json:",omitempty"`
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
	return errors.Join(append(errs, CheckTableCount(total))...)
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
	const advice = "declare the table as before, and copy its values into a table with a new name; " +
		"docs/catalog.md describes the steps"
	recorded := t.Table(c.Name)
	if recorded == nil {
		return nil
	}
	if err := recorded.Format.CheckReader(c.Format); err != nil {
		return fmt.Errorf("table %q: %w: %s", c.Name, err, advice)
	}
	return nil
}

func validateTable(name string, options topology.TableOptions) error {
	if name == "" || !textcheck.IsPrintable(name, maxTableNameBytes) {
		return fmt.Errorf("the table name is %.130q: use 1 to %d printable bytes of UTF-8", name, maxTableNameBytes)
	}
	if options.TTL < 0 || options.TTL > topology.MaxTableTTL {
		return fmt.Errorf("the TTL of table %q is %v: use 0 to 100 years", name, options.TTL)
	}
	return nil
}

// CheckTableCount returns an error if a catalog cannot have that many tables.
func CheckTableCount(count int) error {
	if count > topology.MaxTables {
		return fmt.Errorf("the cluster would have %d tables, and the limit is %d: drop some", count, topology.MaxTables)
	}
	return nil
}

// recordDeclarations adds the tables of an accepted registration to the catalog.
func (d *draft) recordDeclarations(declarations []TableDeclaration) {
	for _, table := range declarations {
		d.recordTable(table.Name, table.Format, table.Options)
	}
}

// recordTable creates a record, or adds the new positions of a compatible format.
func (d *draft) recordTable(name string, format topology.TableFormat, options topology.TableOptions) Outcome {
	table := topology.Table{Name: name, Format: format, FormatID: formatID(format), Options: options, Created: d.index}
	old := d.next.Table(name)
	if old != nil {
		table = *old
	}
	kinds := make(map[string]string)
	maps.Copy(kinds, format.Kinds)
	maps.Copy(kinds, table.Format.Kinds)
	table.Format.Kinds = kinds
	if old != nil && isSameFormat(old.Format, table.Format) {
		return unchanged("the table is already recorded")
	}
	d.putTable(&table)
	return changed()
}

func isSameFormat(a, b topology.TableFormat) bool {
	return a.Codec == b.Codec && maps.Equal(a.Kinds, b.Kinds)
}

// formatID returns a value for Table.FormatID.
func formatID(format topology.TableFormat) uint32 {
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

// Check returns an error unless the command would succeed in a bootstrapped cluster.
func (c CreateTable) Check(t *topology.Topology) error {
	if err := validateTable(c.Name, c.Options); err != nil {
		return err
	}
	if !textcheck.IsPrintable(c.Restoring, maxRestoringBytes) {
		return fmt.Errorf("the ID of the restore is invalid: use at most %d printable bytes", maxRestoringBytes)
	}
	recorded := t.Table(c.Name)
	if recorded == nil {
		return CheckTableCount(len(t.Tables) + 1)
	}
	if err := c.Format.CheckReader(recorded.Format); err != nil {
		return fmt.Errorf("the backup has another type or codec for table %q: %w: restore it under another name",
			c.Name, err)
	}
	return nil
}

func (c CreateTable) apply(d *draft) Outcome {
	if !d.next.Bootstrapped() {
		return conflict(reasonNotBootstrapped)
	}
	if err := c.Check(&d.next); err != nil {
		return invalid(err.Error())
	}
	outcome := d.recordTable(c.Name, c.Format, c.Options)
	if c.Restoring != "" && d.setRestoring(c.Name, c.Restoring) {
		return changed()
	}
	return outcome
}

func (c FinishRestore) apply(d *draft) Outcome {
	names := slices.Sorted(maps.Keys(c.Tables))
	for _, name := range names {
		if table := d.next.Table(name); table == nil || (table.Restoring != "" && table.Restoring != c.Tables[name]) {
			return conflict(fmt.Sprintf("a drop or another restore has changed table %.130q: restore it again", name))
		}
	}
	outcome := unchanged("the restore is already finished")
	for _, name := range names {
		if d.setRestoring(name, "") {
			outcome = changed()
		}
	}
	return outcome
}

// setRestoring sets Table.Restoring of an existing table, and reports whether that has changed it.
func (d *draft) setRestoring(name, source string) bool {
	table := *d.next.Table(name)
	if table.Restoring == source {
		return false
	}
	table.Restoring = source
	d.putTable(&table)
	return true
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
		table.Format.Kinds = nil
	}
	if err := validateTable(table.Name, table.Options); err != nil {
		return invalid(err.Error())
	}
	if table.Options == old.Options && isSameFormat(old.Format, table.Format) {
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
	hasName := func(earlier topology.DroppedTable) bool { return earlier.Name == c.Name }
	dropped := slices.DeleteFunc(slices.Clone(d.next.DroppedTables), hasName)
	dropped = append(dropped, topology.DroppedTable{Name: c.Name, Index: d.index})
	d.next.DroppedTables = dropped[max(len(dropped)-topology.MaxDroppedTables, 0):]
	return changed()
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
	isMissing := func(name string) bool { return t.Table(name) == nil }
	for _, n := range t.Nodes {
		if n != nil && slices.ContainsFunc(n.Tables, isMissing) {
			report("node %.80q declares a table that is not in the catalog", n.ID)
		}
	}
}
