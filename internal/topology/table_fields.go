package topology

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// FieldsVersion is the first cluster version that records Node.MissingFields and Topology.FieldsAddedAt.
const FieldsVersion = 14

// RetiredFields returns the sorted fields in a table's record that no member declares any longer. A node that is down
// counts with the program that it last ran. There are none before FieldsVersion, or if no member declares the table.
// The caller must not modify the result.
func (t *Topology) RetiredFields(table string) (retired []string) {
	for i, id := range t.DeclaringNodes(table) {
		if missing := t.Node(id).MissingFields[table]; i == 0 {
			retired = missing
		} else {
			retired = without(retired, without(retired, missing))
		}
	}
	return retired
}

// FieldsNotIn returns the sorted fields of f that other lacks, except for the ignored ones.
func (f TableFormat) FieldsNotIn(other TableFormat, ignored []string) (fields []string) {
	for path := range f.Kinds {
		if other.Kinds[path] == "" && strings.Contains(path, ".") && !strings.HasSuffix(path, "]") &&
			!slices.Contains(ignored, path) {
			fields = append(fields, path)
		}
	}
	slices.Sort(fields)
	return fields
}

// CheckRenames refuses a program that drops a field of the record f, and adds one of the same kind to the same struct.
// It would read the stored values as zero. The retired fields were dropped earlier, and do not count. Neither does a
// field that f already has, so a restart and a rollback pass.
func (f TableFormat) CheckRenames(program TableFormat, retired []string) error {
	stored, declared := f.fieldsByParent(), program.fieldsByParent()
	for _, parent := range slices.Sorted(maps.Keys(stored)) {
		added := without(declared[parent], stored[parent])
		for _, before := range without(without(stored[parent], declared[parent]), retired) {
			if i := slices.IndexFunc(added, func(after string) bool { return f.fits(before, program, after) }); i >= 0 {
				return fmt.Errorf("this program drops the field %s and adds %s of the same kind, which would start "+
					"empty: if you renamed it, %s; to replace it, deploy a build with both fields, and then one "+
					"without %[1]s", before, added[i], f.howToStoreAt(before))
			}
		}
	}
	return nil
}

// fits reports whether a position of program has the kind of one in f, or a wider one. So must their elements.
func (f TableFormat) fits(path string, program TableFormat, other string) bool {
	kind := program.Kinds[other]
	return (kind == f.Kinds[path] || f.widensTo(path, kind)) && (kind == "" || f.fits(path+"[]", program, other+"[]"))
}
