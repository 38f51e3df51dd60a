package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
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

// printVersions prints the cluster version, and one line for each release and each application build in use.
func printVersions(out io.Writer, s clusterStatus) {
	safePrintf(out, "formats     cluster version %d", s.ClusterVersion)
	if s.HighestClusterVersion > s.ClusterVersion {
		safePrintf(out, "; ready for \"clusterkit upgrade %d\"", s.HighestClusterVersion)
	}
	safePrintf(out, "\n")

	printByNodes(out, "release", s.Nodes, func(n httpjson.Node) string {
		supported := version.Range{Min: n.MinClusterVersion, Max: n.MaxClusterVersion}
		return fmt.Sprintf("%s (supports %v)", n.Release, supported)
	})
	if slices.ContainsFunc(s.Nodes, func(n httpjson.Node) bool { return n.Build != "" }) {
		printByNodes(out, "build", s.Nodes, func(n httpjson.Node) string { return cmp.Or(n.Build, "unknown") })
	}
}

// printByNodes prints one line for each distinct result of describe, with the nodes that have it.
func printByNodes(out io.Writer, title string, nodes []httpjson.Node, describe func(httpjson.Node) string) {
	var texts []string
	nodesByText := make(map[string][]string)
	for _, n := range nodes {
		text := describe(n)
		if nodesByText[text] == nil {
			texts = append(texts, text)
		}
		nodesByText[text] = append(nodesByText[text], n.ID)
	}
	for _, text := range texts {
		where := "every node"
		if len(texts) > 1 {
			where = strings.Join(nodesByText[text], ", ")
		}
		safePrintf(out, "%-12s%s on %s\n", title, text, where)
	}
}
