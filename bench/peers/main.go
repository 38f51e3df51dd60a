// Command peers is the bench command with other key-value stores added as systems, and with the
// YCSB workloads. It is a separate module because of their dependencies.
// Every system keeps three copies of each value.
//
//	make bench-peers
//	bin/peers/bench run -system table,etcd,redis
package main

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario"
	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
	"github.com/skshohagmiah/clusterkit/bench/system"
)

func main() {
	ours := append(system.All(), rows.System, ledgerSystem)
	systems := slices.Concat(ours, etcdSystems, dragonboatSystems, redisSystems)
	peers := scenario.Peers{
		Kinds:  ycsbKinds(),
		Loads:  []string{"etcd", "etcd-batched", "dragonboat"},
		Faults: []string{"etcd", "etcd-fastest"},
		Rows:   rowStores,
	}
	if _, err := installedPath("redis"); err == nil { // Only Debian and Ubuntu have its download.
		peers.Loads = append(peers.Loads, "redis")
	}
	command.Main(scenario.All(peers), systems)
}
