package fsm

import (
	"reflect"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// HasCurrentFields reports whether another registration with the given tables would leave Node.MissingFields of record
// unchanged. That ends when the catalog gets a field that the program lacks, or with a new cluster version.
func HasCurrentFields(t *topology.Topology, record *topology.Node, tables []TableDeclaration) bool {
	return reflect.DeepEqual(record.MissingFields, missingFields(t, tables))
}

// missingFields returns the value of Node.MissingFields for a registration with the given tables.
func missingFields(t *topology.Topology, tables []TableDeclaration) map[string][]string {
	missing := make(map[string][]string)
	for _, table := range tables {
		if recorded := t.Table(table.Name); recorded != nil && t.ClusterVersion >= topology.FieldsVersion {
			if fields := recorded.Format.FieldsNotIn(table.Format, nil); fields != nil {
				missing[table.Name] = fields
			}
		}
	}
	if len(missing) == 0 {
		return nil // Match a decoded snapshot.
	}
	return missing
}

// addsField reports whether a declaration gives a table of t a field that no member declares.
func (c TableDeclaration) addsField(t *topology.Topology) bool {
	recorded := t.Table(c.Name)
	isDeclared := func(path string) bool { return c.Format.Kinds[path] != "" }
	return recorded != nil &&
		(c.Format.FieldsNotIn(recorded.Format, nil) != nil || slices.ContainsFunc(t.RetiredFields(c.Name), isDeclared))
}
