package fsm

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// maxNamedNodes limits the number of nodes that the rejection of a RaiseClusterVersion command names.
const maxNamedNodes = 10

// RaiseClusterVersion sets Topology.ClusterVersion. It fails unless every node supports the new version. That includes
// the nodes that are down, because they may return. The version never decreases.
//
// The log orders this command and the registration of a node that was rolled back to an older release. If the
// registration comes first, the command fails. Otherwise the registration fails.
type RaiseClusterVersion struct {
	To int
}

func (c RaiseClusterVersion) apply(d *draft) Outcome {
	current := d.next.ClusterVersion
	switch {
	case !d.next.Bootstrapped():
		return conflict(reasonNotBootstrapped)
	case c.To == current:
		return unchanged("the cluster already has this version")
	case c.To < current:
		return invalid(fmt.Sprintf("the cluster has version %d, and cannot go down to %d: "+
			"to return to an older release, restore a backup into a new cluster", current, c.To))
	case len(d.next.Nodes) == 0:
		return conflict("no node has registered yet")
	case c.To > d.next.HighestClusterVersion():
		return conflict(fmt.Sprintf("cluster version %d is not supported by %s: "+
			"upgrade each of these nodes, or remove it if it will not return", c.To, describeBlockers(&d.next, c.To)))
	}
	d.next.ClusterVersion = c.To
	return changed()
}

// describeBlockers lists the nodes that do not support cluster version v.
func describeBlockers(t *topology.Topology, v int) string {
	var blockers []string
	for _, n := range t.Nodes {
		if !clusterVersions(n).Contains(v) {
			blockers = append(blockers, fmt.Sprintf("%s (%s, release %s, supports %v)",
				n.ID, n.State, n.Release, clusterVersions(n)))
		}
	}
	if len(blockers) > maxNamedNodes {
		return fmt.Sprintf("%s and %d more", strings.Join(blockers[:maxNamedNodes], ", "), len(blockers)-maxNamedNodes)
	}
	return strings.Join(blockers, ", ")
}

// CheckClusterVersion returns an error that matches [topology.ErrIncompatibleVersion] unless n supports the version of
// a bootstrapped cluster. The message has both versions and the way forward.
func CheckClusterVersion(t *topology.Topology, n *topology.Node) error {
	if !t.Bootstrapped() || clusterVersions(n).Contains(t.ClusterVersion) {
		return nil
	}
	refusal := clusterVersions(n).RefusalBy(n.Release, "the cluster has version", t.ClusterVersion)
	return OutcomeIncompatibleVersion.Errorf("%s", refusal)
}

// checkClusterVersion verifies that the cluster has a version, and that every node supports it.
func checkClusterVersion(t *topology.Topology, report reportFunc) {
	if t.ClusterVersion < 1 {
		report("the cluster has version %d", t.ClusterVersion)
		return
	}
	for _, n := range t.Nodes {
		if !clusterVersions(n).Contains(t.ClusterVersion) {
			report("node %s does not support cluster version %d", n.ID, t.ClusterVersion)
		}
	}
}

// clusterVersions returns the range of cluster versions that the node supports.
func clusterVersions(n *topology.Node) version.Range {
	return version.Range{Min: orFirstVersion(n.MinClusterVersion), Max: orFirstVersion(n.MaxClusterVersion)}
}

// orFirstVersion returns v, or the version of the first release if v is not set.
func orFirstVersion(v int) int { return cmp.Or(max(v, 0), version.FirstCluster) }
