package main

import "github.com/skshohagmiah/clusterkit/internal/version"

// versionLine is the output of "clusterkit version" and "clusterkit --version".
const versionLine = "clusterkit " + version.Release

type versionCmd struct{}

// Run prints the release of this program. It contacts no node.
func (c *versionCmd) Run(e *env) error {
	safePrintf(e.stdout, "%s\n", versionLine)
	return nil
}
