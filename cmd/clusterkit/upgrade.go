package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// upgradeCmd raises the cluster version.
type upgradeCmd struct {
	operationFlags
	waitFlags
	ClusterVersion int `arg:"" placeholder:"VERSION" help:"New cluster version. \"clusterkit status\" shows the highest possible one."`
}

// Help implements kong.HelpProvider.
func (*upgradeCmd) Help() string {
	return "This is the last step of an upgrade, and lets the nodes use the formats of a new release. " +
		"It cannot be undone: the old release can then neither join the cluster nor open its data. " +
		"docs/operations.md#upgrade-clusterkit has all steps.\n\n" +
		"If a node does not support the version, even one that is down, the command names it and exits with " +
		"status 1. Upgrade or remove that node. With --wait, the command retries until every node supports the version."
}

// Run requests the new version.
func (c *upgradeCmd) Run(e *env) error {
	return c.runWhenAllowed(e, c.waitFlags, "upgrade", map[string]int{"cluster_version": c.ClusterVersion})
}

// printVersions prints the cluster version, and one line for each release that the nodes run.
func printVersions(out io.Writer, s clusterStatus) {
	safePrintf(out, "formats     cluster version %d", s.ClusterVersion)
	if s.HighestClusterVersion > s.ClusterVersion {
		safePrintf(out, "; ready for \"clusterkit upgrade %d\"", s.HighestClusterVersion)
	}
	safePrintf(out, "\n")

	var releases []string
	nodesByRelease := make(map[string][]string)
	for _, n := range s.Nodes {
		supported := version.Range{Min: n.MinClusterVersion, Max: n.MaxClusterVersion}
		release := fmt.Sprintf("%s (supports %v)", n.Release, supported)
		if nodesByRelease[release] == nil {
			releases = append(releases, release)
		}
		nodesByRelease[release] = append(nodesByRelease[release], n.ID)
	}
	for _, release := range releases {
		where := "every node"
		if len(releases) > 1 {
			where = strings.Join(nodesByRelease[release], ", ")
		}
		safePrintf(out, "release     %s on %s\n", release, where)
	}
}
