// Command peers is the bench command with other key-value stores added as systems, and with the
// YCSB workloads and the subcommands cache and locks. It is a separate module because of
// their dependencies. Every system keeps three copies of each value.
//
//	make bench-peers
//	bin/peers/bench run -system table,etcd,redis
package main

import (
	"log"
	"os"
	"slices"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/scenario"
	"github.com/skshohagmiah/clusterkit/bench/system"
)

func main() {
	runEtcdHolderIfRequested()
	if config := os.Getenv(cacheNodeVariable); config != "" {
		log.Fatal(serveCacheNode(config))
	}
	systems := slices.Concat(system.All(), etcdSystems, dragonboatSystems, ledgerSystems, natsSystems, redisSystems)
	peers := scenario.Peers{
		Kinds:  ycsbKinds(),
		Loads:  []string{"etcd", "etcd-batched", "dragonboat"},
		Faults: []string{"etcd", "etcd-fastest"},
	}
	if isInstalled("redis") { // The Makefile can download Redis only on Debian and Ubuntu.
		peers.Loads = append(peers.Loads, "redis")
	}
	comparisons := command.Group{
		Title: "Comparisons with peers", Commands: []command.Command{cacheCommand, locksCommand},
	}
	command.Main(append(scenario.All(peers), comparisons), systems)
}
