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
	return "Run this command after you have restarted every node with a new release. The nodes then use the formats " +
		"of the new cluster version. This cannot be undone: a release that lacks the version can no longer join the " +
		"cluster or open its data. If a node does not support the version, the command names the node and exits " +
		"with status 1. With --wait, it retries until every node supports the version."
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
