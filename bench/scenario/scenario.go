// Package scenario holds the subcommands of the harness, one per file.
package scenario

import (
	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario/faults"
	"github.com/skshohagmiah/clusterkit/bench/scenario/kubernetes"
	"github.com/skshohagmiah/clusterkit/bench/scenario/tables"
)

// All returns the subcommands in the order of the help text.
func All() []command.Command {
	return []command.Command{
		demoCommand,
		tourCommand,
		runCommand,
		compareCommand,
		writesCommand,
		failoverCommand,
		formCommand,
		joinCommand,
		movesCommand,
		routeCommand,
		idleCommand,
		unauthenticatedCommand,
		replaceCommand,
		upgradeCommand,
		scaleCommand,
		tables.Memory,
		tables.Restart,
		tables.Backup,
		tables.Drop,
		tables.HotKey,
		tables.SlowFollower,
		tables.Overload,
		tables.SetMany,
		tables.Scan,
		tables.Transact,
		tables.Forwarding,
		tables.Watchers,
		tables.PrefixWatchers,
		tables.IdlePartitions,
		jepsenCommand,
		lossCommand,
		kubernetes.Command,
		faults.Command,
		faults.SoakCommand,
	}
}
