// Package scenario holds the subcommands of the harness, one per file.
package scenario

import (
	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario/faults"
	"github.com/skshohagmiah/clusterkit/bench/scenario/kubernetes"
	"github.com/skshohagmiah/clusterkit/bench/scenario/regressions"
	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
)

// All returns the subcommands in the order of the help text. The first one is the default.
func All(peers Peers) []command.Group {
	return []command.Group{
		{Title: "Start here", Commands: []command.Command{
			suiteCommand(peers), runCommand(peers), rows.Command(peers.Rows), failoverCommand, joinCommand,
			storeCommand, archiveCommand, scanCommand, shardsCommand,
		}},
		{Title: "Demonstrations", Commands: []command.Command{demoCommand, tourCommand}},
		{Title: "The control plane", Commands: []command.Command{
			footprintCommand, lookupCommand, formCommand, slowCommand, balanceCommand, scaleCommand,
		}},
		{Title: "Tests of the guarantees", Commands: []command.Command{
			faults.Command, faults.SoakCommand, soakDataCommand, jepsenCommand, rolloutCommand, upgradeCommand,
			kubernetes.Command, regressions.Command,
		}},
	}
}
