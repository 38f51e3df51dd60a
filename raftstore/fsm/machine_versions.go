package fsm

import (
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// declaredVersions returns the value of Node.MachineVersions for a registration with the given tables.
func declaredVersions(tables []TableDeclaration) map[string]int {
	versions := make(map[string]int)
	for _, table := range tables {
		if table.Version != 0 {
			versions[table.Name] = table.Version
		}
	}
	if len(versions) == 0 {
		return nil // Match a decoded snapshot.
	}
	return versions
}

// checkUpgrade returns an error unless a state machine may get a version. A node that is down counts with the program
// that it last ran, because it may return with that.
func checkUpgrade(t *topology.Topology, machine *topology.Table, version int) error {
	if version < machine.Version {
		return fmt.Errorf("state machine %q has version %d, which cannot be lowered: deploy a build that supports it",
			machine.Name, machine.Version)
	}
	var behind []string
	for _, n := range t.Nodes {
		if version > machine.Version && n.HasMachineProblem(machine.Name, topology.ProblemMachineDiffers) {
			return fmt.Errorf("state machine %q differs on %s, and an upgrade would prevent a rollback: "+
				"follow the advice of clusterkit status", machine.Name, n.ID)
		}
		if supported, declares := n.MachineVersions[machine.Name]; supported < version && (declares || !n.ForwardOnly) {
			behind = append(behind, n.ID)
		}
	}
	if len(behind) > 0 {
		return fmt.Errorf("version %d of state machine %q is not supported by %.300s: restart those nodes with a "+
			"build that declares it, or remove them from the cluster",
			version, machine.Name, strings.Join(behind, ", "))
	}
	// A replica migrates a copy of its state. Without room for that it would stop, and could not even delete data.
	usage := t.DiskUsage()
	for i, bytes := range t.PartitionBytes {
		for _, r := range t.Partitions[i].Replicas {
			n := t.Node(r.Node)
			if n.Impairment == topology.ImpairmentDiskFull || usage.Room(n, topology.WatermarkFull) < bytes {
				return fmt.Errorf("node %s has no room for a copy of %s: free some space, or add nodes",
					n.ID, t.Partitions[i].ID)
			}
		}
	}
	return nil
}

// supportedVersion returns the highest version, up to limit, that all nodes which declare a state machine support.
func supportedVersion(t *topology.Topology, machine string, limit int) int {
	for _, n := range t.Nodes {
		if supported, declares := n.MachineVersions[machine]; declares {
			limit = min(limit, supported)
		}
	}
	return limit
}
