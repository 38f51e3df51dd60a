package router

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// CatalogVersion ties a watch or a scan to one table, although a later table may have the same name. It is the lowest
// topology version in the successful responses so far, or 0 before the first. Each request carries it, so a drop also
// ends a caller that has no request in flight. It is safe for concurrent use.
type CatalogVersion struct{ atomic.Uint64 }

// Observe records the TopologyVersion of a successful response.
func (v *CatalogVersion) Observe(version uint64) {
	for known := v.Load(); known == 0 || version < known; known = v.Load() {
		if v.CompareAndSwap(known, version) {
			return
		}
	}
}

// WasDropped reports whether a table with the name was dropped. A newer table may have that name too.
func WasDropped(t *topology.Topology, table string) bool {
	return slices.ContainsFunc(t.DroppedTables, func(dropped topology.DroppedTable) bool {
		return dropped.Name == table && dropped.Successor == ""
	})
}

// HiddenTable returns the table of r that will get the given name. It returns nil if there is none, or if r is nil.
func HiddenTable(r *topology.Restore, name string) *topology.HiddenTable {
	if r == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(r.Tables, name, func(hidden topology.HiddenTable, name string) int {
		return strings.Compare(hidden.Name, name)
	})
	if !found {
		return nil
	}
	return &r.Tables[i]
}
