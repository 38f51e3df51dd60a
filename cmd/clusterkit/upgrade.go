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
	return `A patch release needs only a rollout. A minor release may also bring new formats, which the nodes use ` +
		`only after this command, so that you can go back until then. Suppose that your cluster has version 13, ` +
		`and that the new release supports 13 to 14:

 1. Check in the changelog that the release supports the version that "clusterkit status" shows.

 2. Take a backup.

 3. Roll out the new build, and run it until you trust it. To go back, roll out the old one.

 4. Upgrade the clients, this program, and every image from which a node can start.

 5. Run "clusterkit upgrade 14". This cannot be undone.

` + "If a node does not support the version, even one that is down, the command names it and exits with status 1. " +
		"Upgrade or remove that node. With --wait, the command retries until every node supports the version.\n\n" +
		"Afterwards, the old release can neither join the cluster nor open its data. The only way back is to " +
		"restore the backup into a new cluster, which loses all later writes. Each minor release supports the " +
		"highest version of the one before, so repeat these steps to cross several."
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
