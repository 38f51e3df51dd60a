package archive

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Scope says what a gap affects. The zero value means everything.
type Scope struct {
	// Tables has the tables and state machines that are affected in all partitions. It is sorted.
	Tables []string `json:"tables,omitempty"`
	// Partitions has the indexes of those in which all tables are affected. It is sorted.
	Partitions []int `json:"partitions,omitempty"`
	// Store means that the store of package store is affected.
	Store bool `json:"store,omitempty"`
}

// IsEverything reports whether the scope is the zero value.
func (s Scope) IsEverything() bool { return len(s.Tables)+len(s.Partitions) == 0 && !s.Store }

// Describe returns words for an operator, such as `table "prices" and partition-3 to partition-5`.
func (s Scope) Describe() string {
	if s.IsEverything() {
		return "all tables and partitions"
	}
	var parts []string
	for _, name := range s.Tables {
		parts = append(parts, fmt.Sprintf("table %q", name))
	}
	for rest := s.Partitions; len(rest) > 0; {
		count := 1
		for count < len(rest) && rest[count] == rest[0]+count {
			count++
		}
		part := topology.PartitionID(rest[0])
		if count >= 3 {
			part += " to " + topology.PartitionID(rest[count-1])
		} else {
			count = 1
		}
		parts, rest = append(parts, part), rest[count:]
	}
	if s.Store {
		parts = append(parts, "the store")
	}
	if last := len(parts) - 1; last > 0 {
		return strings.Join(parts[:last], ", ") + " and " + parts[last]
	}
	return parts[0]
}

// has reports whether the scope includes the rows of a table in a partition.
func (s Scope) has(table string, partition int) bool {
	_, hasPartition := slices.BinarySearch(s.Partitions, partition)
	return hasPartition || slices.Contains(s.Tables, table) || s.IsEverything()
}

// concerns reports whether the scope includes a part of some tables. No tables stand for the whole cluster.
func (s Scope) concerns(tables []string) bool {
	isNamed := func(table string) bool { return slices.Contains(tables, table) }
	return len(tables) == 0 || len(s.Partitions) > 0 || slices.ContainsFunc(s.Tables, isNamed) || s.IsEverything()
}

// joinScopes returns the smallest scope that includes one or more others.
func joinScopes(scopes ...Scope) (joined Scope) {
	for _, s := range scopes {
		if s.IsEverything() {
			return Scope{}
		}
		joined.Tables = append(joined.Tables, s.Tables...)
		joined.Partitions = append(joined.Partitions, s.Partitions...)
		joined.Store = joined.Store || s.Store
	}
	slices.Sort(joined.Tables)
	slices.Sort(joined.Partitions)
	joined.Tables, joined.Partitions = slices.Compact(joined.Tables), slices.Compact(joined.Partitions)
	return joined
}
