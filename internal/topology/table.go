package topology

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Limits of the catalog, which every node keeps in memory and in its Raft snapshots.
const (
	// MaxTables is the maximum length of Topology.Tables.
	MaxTables = 4096
	// MaxTableNameBytes is the maximum length of Table.Name.
	MaxTableNameBytes = 128
	// MaxDroppedTables is the maximum length of Topology.DroppedTables.
	MaxDroppedTables = 4096
	// MaxTableTTL is the upper limit of TableOptions.TTL: 100 years.
	MaxTableTTL = 100 * 365 * 24 * time.Hour
)

// Table is the catalog's record of a table of package replica. The first declaration creates it, and it lasts until
// an operator drops the table. Like the rest of a Topology, it must not be modified.
type Table struct {
	// Name has 1 to 128 printable bytes of UTF-8.
	Name string `json:"name"`
	// Format has every field that any declaration has had, because stored values may still contain it.
	Format TableFormat `json:"format,omitzero"`
	// FormatID is a hash of the Format with which the table was created. It never changes. A client uses it
	// to detect that the table was dropped and created again with another type.
	FormatID uint32 `json:"format_id,omitempty"`
	// Options apply on all nodes, whatever their programs declare.
	Options TableOptions `json:"options,omitzero"`
	// Created is the Raft index at which the table was recorded. It distinguishes tables that have had the same name.
	Created uint64 `json:"created"`
	// Storage is the name under which the nodes store the keys of a restored table, and RestoredAt is the Raft index
	// at which the last restore has published it. Both are zero if the table was never restored.
	Storage    string `json:"storage,omitempty"`
	RestoredAt uint64 `json:"restored_at,omitempty"`
	// ClockOffset is added to the partition clocks that this table reports, so that they continue from the values in
	// a backup. It never decreases.
	ClockOffset time.Duration `json:"clock_offset,omitempty"`
	// Partitions is set for a state machine. It is the number of partitions when the machine was created or last
	// restored, or 0 before the bootstrap. Any other partition gets its first state from a split.
	Partitions int `json:"partitions,omitempty"`
	// Version is set for a state machine. It is the version in force, which only a restore can lower.
	Version int `json:"version,omitempty"`
}

// HasMachines reports whether the catalog has a state machine. It takes O(tables) time.
func (t *Topology) HasMachines() bool {
	return slices.ContainsFunc(t.Tables, func(table *Table) bool { return table.Options.StateMachine })
}

// StorageName returns the name under which the nodes store the keys of the table.
func (t *Table) StorageName() string { return cmp.Or(t.Storage, t.Name) }

// TableOptions are the options of a table that the whole cluster shares. replica.Options documents the fields.
type TableOptions struct {
	TTL          time.Duration `json:"ttl,omitempty"`
	PrimaryOnly  bool          `json:"primary_only,omitempty"`
	WallClockTTL bool          `json:"wall_clock_ttl,omitempty"`
	// StateMachine means that the table has no keys, and holds the log of a state machine. Its Format is that of the
	// commands. The option never changes, and excludes the others.
	StateMachine bool `json:"state_machine,omitempty"`
}

// Kind returns "state machine" or "table", for messages.
func (o TableOptions) Kind() string {
	if o.StateMachine {
		return "state machine"
	}
	return "table"
}

// TableFormat describes how the values of a table are stored.
type TableFormat struct {
	// Codec is the name of the codec. It is "raw" for strings and byte slices that are stored as they are.
	Codec string `json:"codec"`
	// Kinds maps each position in a value, such as "value.Items[].Price", to the kind stored there, such as "int64".
	// A suffix in parentheses names a tag or an order of fields that changes the encoding.
	// The map omits the deepest positions of a large type.
	Kinds map[string]string `json:"kinds"`
	// GoNames maps a position, such as "value.plan", to the Go fields that have been stored there, oldest first, such
	// as "value.Plan". It omits a position that has only had the field of the same name.
	GoNames map[string][]string `json:"go_names,omitempty"`
}

// InlineSuffix ends the key in TableFormat.GoNames of an embedded struct, whose fields are stored in its parent.
const InlineSuffix = "[inline]"

// DroppedTable records that a table was dropped. A partition that was offline at that time still has to delete
// the keys, so the record remains when the name is used again.
type DroppedTable struct {
	// Name is a name in storage. The drop of a restored table has one record for that, and one for Table.Name.
	Name string `json:"name"`
	// Index is the Raft index of the drop.
	Index uint64 `json:"index"`
	// Successor, unless it is empty, means that the table still exists, and that a restore has replaced its keys by
	// those with this name in storage.
	Successor string `json:"successor,omitempty"`
}

// Table returns the table with the given name, or nil if there is none. It takes O(log n) time.
func (t *Topology) Table(name string) *Table {
	i, found := slices.BinarySearchFunc(t.Tables, name, func(table *Table, name string) int {
		return strings.Compare(table.Name, name)
	})
	if !found {
		return nil
	}
	return t.Tables[i]
}

// DeclaringNodes returns the sorted IDs of the nodes whose programs declare a table. A node that is down counts with
// the program that it last ran. The caller owns the result.
func (t *Topology) DeclaringNodes(table string) []string {
	var ids []string
	for _, n := range t.Nodes {
		if slices.Contains(n.Tables, table) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Merge returns a format with the positions and the Go names of both. A shared position keeps its kind in f.
func (f TableFormat) Merge(later TableFormat) TableFormat {
	merged := TableFormat{Codec: f.Codec, Kinds: make(map[string]string), GoNames: f.allGoNames()}
	maps.Copy(merged.Kinds, later.Kinds)
	maps.Copy(merged.Kinds, f.Kinds)
	for path, names := range later.allGoNames() {
		merged.GoNames[path] = slices.Concat(merged.GoNames[path], without(names, merged.GoNames[path]))
	}
	isImplied := func(path string, names []string) bool { return slices.Equal(names, []string{path}) }
	maps.DeleteFunc(merged.GoNames, isImplied)
	if len(merged.GoNames) == 0 {
		merged.GoNames = nil // Match a decoded snapshot.
	}
	return merged
}

// allGoNames returns a copy of GoNames that omits no position.
func (f TableFormat) allGoNames() map[string][]string {
	all := make(map[string][]string)
	for path := range f.Kinds {
		all[path] = []string{path}
	}
	maps.Copy(all, f.GoNames)
	return all
}

// CheckReader returns an error if a program with the given format would misread values that are stored in format f.
// The error has both settings, and the fix. Added fields, removed fields and wider integers are harmless.
func (f TableFormat) CheckReader(program TableFormat) error {
	const fix = "declare the table as before"
	if f.Codec != program.Codec {
		return fmt.Errorf("the table uses the codec %q, but this program uses %q: %s", f.Codec, program.Codec, fix)
	}
	if err := f.checkStoredNames(program); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(f.Kinds)) {
		kind, shared := program.Kinds[path]
		if shared && kind != f.Kinds[path] && !f.widensTo(path, kind) {
			return fmt.Errorf("%s is %s in the table, but %s in this program: %s", path, f.Kinds[path], kind, fix)
		}
	}
	stored, declared := f.fieldsByParent(), program.fieldsByParent()
	for _, parent := range slices.Sorted(maps.Keys(stored)) {
		if err := f.checkFields(stored[parent], declared[parent]); err != nil {
			return err
		}
	}
	return nil
}

// checkStoredNames refuses a Go field with a stored name that it has never had, unless the program still reads the
// field's previous one. Any build that f has recorded therefore passes, as a rollback requires.
func (f TableFormat) checkStoredNames(program TableFormat) error {
	stored, declared := f.allGoNames(), program.allGoNames()
	newPaths := make(map[string]string) // by Go field
	for _, path := range slices.Sorted(maps.Keys(declared)) {
		for _, field := range without(declared[path], stored[path]) {
			newPaths[field] = path
		}
	}
	isLatest := make(map[string]bool) // the Go fields that are the last to have taken some position
	for _, fields := range stored {
		if len(fields) > 0 {
			isLatest[fields[len(fields)-1]] = true
		}
	}
	var errs []error
	for _, path := range slices.Sorted(maps.Keys(stored)) {
		for i, field := range stored[path] {
			hasMovedOn := isLatest[field] && i < len(stored[path])-1
			if newPaths[field] != "" && declared[path] == nil && !hasMovedOn {
				errs = append(errs, fmt.Errorf("the field %s is stored as %s in the table, but as %s in this "+
					"program: %s", field, path, newPaths[field], f.howToStoreAt(path)))
			}
		}
	}
	const maxListed = 50
	return errors.Join(errs[:min(len(errs), maxListed)]...)
}

// checkFields compares the fields of one struct. A field with a new Go name and a new stored name looks like a removed
// and an added field, but two cases are almost certainly mistakes: a struct without any of the stored fields, and a
// new spelling, such as UserID for UserId.
func (f TableFormat) checkFields(stored, declared []string) error {
	removed, added := without(stored, declared), without(declared, stored)
	for _, before := range removed {
		for _, after := range added {
			if strings.EqualFold(separators.Replace(before), separators.Replace(after)) {
				return fmt.Errorf("the table has the field %s, but this program calls it %s: %s",
					before, after, f.howToStoreAt(before))
			}
		}
	}
	if len(removed) == len(stored) && len(added) > 0 {
		return fmt.Errorf("the table has fields such as %s, but this program has only others, such as %s: "+
			"if you renamed %s, %s", stored[0], added[0], stored[0], f.howToStoreAt(stored[0]))
	}
	return nil
}

// howToStoreAt tells a programmer how to store a field at a position of f.
func (f TableFormat) howToStoreAt(path string) string {
	field := cmp.Or(cmp.Or(f.allGoNames()[path]...), path) // Unlike a stored name, a Go name has no dots.
	name := strings.TrimPrefix(path, field[:strings.LastIndexByte(field, '.')+1])
	for _, option := range []string{"keyasint", "string"} {
		if strings.HasSuffix(f.Kinds[path], " ("+option+")") {
			name += "," + option
		}
	}
	switch {
	case strings.HasSuffix(name, InlineSuffix):
		return "embed it without a name in its tag"
	case f.Codec == "cbor" || f.Codec == "json":
		return fmt.Sprintf("tag it %s:%q", f.Codec, name)
	case f.Codec == "protobuf":
		return "give it the number " + name
	}
	return fmt.Sprintf("name it %s, or if the codec reads tags, use cbor:%[1]q or json:%[1]q", name)
}

// without returns the elements of all that others lacks.
func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(others, s) })
}

var separators = strings.NewReplacer("_", "", "-", "")

// widerIntegers lists, for each kind of integer, the other kinds that hold all its values.
var widerIntegers = map[string][]string{
	"int8":            {"int16", "int32", "int64"},
	"int16":           {"int32", "int64"},
	"int32":           {"int64"},
	"sint32":          {"sint64"},
	"repeated int32":  {"repeated int64"},
	"repeated sint32": {"repeated sint64"},
	"repeated uint32": {"repeated uint64", "repeated int64"},
	"uint8":           {"uint16", "uint32", "uint64", "int16", "int32", "int64"},
	"uint16":          {"uint32", "uint64", "int32", "int64"},
	"uint32":          {"uint64", "int64"},
}

// widensTo reports whether kind is a wider integer than the one at path, with the same encoding.
func (f TableFormat) widensTo(path, kind string) bool {
	ignoresWidth := f.Codec == "cbor" || f.Codec == "json" || f.Codec == "protobuf"
	isByteString := f.Kinds[path] == "uint8" && strings.HasSuffix(path, "[]")
	return ignoresWidth && !isByteString && slices.Contains(widerIntegers[f.Kinds[path]], kind)
}

// fieldsByParent returns the sorted fields of each struct or message, by its position.
func (f TableFormat) fieldsByParent() map[string][]string {
	fields := make(map[string][]string)
	for _, path := range slices.Sorted(maps.Keys(f.Kinds)) {
		if dot := strings.LastIndexByte(path, '.'); dot >= 0 && !strings.HasSuffix(path, "]") {
			fields[path[:dot]] = append(fields[path[:dot]], path)
		}
	}
	return fields
}
