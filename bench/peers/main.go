// Command peers is the bench command with other key-value stores added as systems, and with the
// subcommand ycsb. It is a separate module because of their dependencies.
// Every system keeps three copies of each value.
//
//	make bench-peers
//	bin/peers/bench compare -system table,etcd,redis
package main

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario"
	"github.com/skshohagmiah/clusterkit/bench/system"
)

func main() {
	systems := slices.Concat(system.All(), etcdSystems, dragonboatSystems, natsSystems, redisSystems)
	command.Main(append(scenario.All(), ycsbCommand), systems)
}
