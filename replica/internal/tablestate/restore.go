package tablestate

import (
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// Restored tables
//
// The engine knows a table only by its name in storage. Suppose a restore replaces "users" by the hidden table H.
// The engine sees ordinary writes to H, and later a drop of "users" whose successor is H. From then on, the driver
// submits the requests for "users" under the name H. The engine adds three rules to those of clear.go:
//
//   - While the restore is sealed, the primary evaluates no write to "users", and a scan of it waits for the writes
//     that are already in the log. A scan that finds nothing thus proves that the table is empty until the seal ends.
//   - An operation on "users" that meets the drop is redirected, so that its sender repeats it on H.
//   - The clear of "users" is the position at which H appears in a partition. Operations on H wait for it. A read or
//     a watch from an earlier position has seen the old table, so the read conflicts, and the watch lists again.

// sealedTables has the storage names of the tables that a sealed restore replaces. The zero value is ready for use.
type sealedTables struct {
	// names was computed for topology.
	topology *topology.Topology
	names    map[string]bool
}

// in returns the names in a topology, or nil if it has no sealed restore. The caller must not modify them.
func (s *sealedTables) in(t *topology.Topology) map[string]bool {
	if !t.IsSealed() {
		*s = sealedTables{}
	} else if s.topology != t {
		*s = sealedTables{topology: t, names: make(map[string]bool)}
		for _, name := range t.Restore.TableNames() {
			if table := t.Table(name); table != nil {
				s.names[table.StorageName()] = true
			}
		}
	}
	return s.names
}

// writesToSealed reports whether a write changes one of the sealed tables.
func writesToSealed(w *protocol.Write, sealed map[string]bool) bool {
	for i := 0; len(sealed) > 0 && i < len(w.Mutations); i++ {
		if sealed[w.Mutations[i].Key.Table] {
			return true
		}
	}
	return w.ChangesLog() && sealed[w.Scope.Table]
}

// publishedAt returns the position at which a restored table has replaced another one in a partition. It is zero for
// any other table, and if the position precedes the log and the history.
func (d dropSet) publishedAt(p *partition, table string) replog.Position {
	return p.history.ClearedAt(d.predecessors[table])
}
