package fsm

import (
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// A cluster of version 11 migrates in its Raft log, so no file is rewritten and a crash can interrupt nothing.
//
// Suppose that all nodes stop at index 90, and start with this release. Each restores its snapshot and applies the
// entries up to 90, which gives the topology that it had before. The new leader writes entry 91 in the format of
// version 13, and Apply calls Migrate before that entry's commands. The old build cannot store such an entry, so no
// entry of version 11 follows it.

// Migrate returns a topology of version 11 as one of version.FirstCluster, and any other topology as it is.
func Migrate(t *topology.Topology) *topology.Topology {
	if t.ClusterVersion != version.MigratedCluster {
		return t
	}
	d := newDraft(t, t.Version, 0)
	d.next.ClusterVersion = version.FirstCluster
	for _, old := range t.Nodes {
		n := d.mutableNode(old) // It can only return with a release that supports the new version.
		n.MinClusterVersion, n.MaxClusterVersion = version.FirstCluster, version.FirstCluster
	}
	for _, old := range t.Tables {
		table := *old
		table.Format = old.Format.WithUnknownGoNames()
		d.putTable(&table)
	}
	if t.Restore != nil {
		d.next.Restore = new(*t.Restore)
		d.next.Restore.Tables = slices.Clone(t.Restore.Tables)
		for i, hidden := range t.Restore.Tables {
			d.next.Restore.Tables[i].Format = hidden.Format.WithUnknownGoNames()
		}
	}
	return d.finish()
}

// sourceFromVersion11 converts a Restore.Source. Version 11 restored only tables, whatever the source was called.
func sourceFromVersion11(source string) string {
	if (&topology.Restore{Source: source}).ReplacesStore() {
		return strings.Replace(source, "/", ":", 1)
	}
	return source
}
