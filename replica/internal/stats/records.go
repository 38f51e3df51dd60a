package stats

import (
	"fmt"
	"maps"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// listRecords returns an element for each of t.Tables, without sizes and rates. The caller owns the result.
func listRecords(t *topology.Topology) []tableapi.TableStats {
	declaredBy := make(map[string][]string, len(t.Tables))
	for _, node := range t.Nodes {
		for _, name := range node.Tables {
			declaredBy[name] = append(declaredBy[name], node.ID)
		}
	}
	tables := make([]tableapi.TableStats, len(t.Tables))
	for i, table := range t.Tables {
		tables[i] = summarize(t, table, declaredBy[table.Name])
	}
	return tables
}

// describeRecord returns what the catalog knows about a table, or the error of MissingTable.
// The caller owns the result.
func describeRecord(t *topology.Topology, name string) (tableapi.TableDescription, error) {
	table := t.Table(name)
	if table == nil {
		return tableapi.TableDescription{}, MissingTable(t, name)
	}
	description := tableapi.TableDescription{
		TableStats:  summarize(t, table, t.DeclaringNodes(name)),
		Type:        make(map[string]string),
		Differences: make(map[string][]string),
		Unreachable: []tableapi.MissingNode{},
	}
	maps.Copy(description.Type, table.Format.Kinds)
	if table.Options.StateMachine {
		description.Version, description.SupportedVersions = table.Version, make(map[string]int)
		for _, id := range description.DeclaredBy {
			description.SupportedVersions[id] = t.Node(id).MachineVersions[name]
		}
	}
	return description, nil
}

func summarize(t *topology.Topology, table *topology.Table, declaredBy []string) tableapi.TableStats {
	kind := tableapi.KindTable
	if table.Options.StateMachine {
		kind = tableapi.KindStateMachine
	}
	return tableapi.TableStats{
		Name:         table.Name,
		Kind:         kind,
		Created:      table.Created,
		Codec:        table.Format.Codec,
		TTLSeconds:   table.Options.TTL.Seconds(),
		PrimaryOnly:  table.Options.PrimaryOnly,
		WallClockTTL: table.Options.WallClockTTL,
		Restoring:    router.HiddenTable(t.Restore, table.Name) != nil,
		DeclaredBy:   append([]string{}, declaredBy...),
	}
}

// MissingTable returns topology.ErrNotFound for a name that is not in the catalog of t.
func MissingTable(t *topology.Topology, name string) error {
	if router.HiddenTable(t.Restore, name) != nil {
		return fmt.Errorf("%w: the restore of the table %q is unfinished", topology.ErrNotFound, name)
	}
	if router.WasDropped(t, name) {
		return fmt.Errorf("%w: the table %q was dropped", topology.ErrNotFound, name)
	}
	return fmt.Errorf(`%w: the cluster has no table %.130q: "clusterkit table list" shows the tables`,
		topology.ErrNotFound, name)
}
