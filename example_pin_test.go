package clusterkit_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"os"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// An operator moves the partition of a large customer to node-2, and later lets the planner decide again.
func ExampleAdmin_MovePartition() {
	ck, stop := startTwoExampleNodes()
	defer stop()
	ctx := context.Background()

	if err := ck.Admin().MovePartition(ctx, "partition-0", "", "node-2"); err != nil {
		log.Fatal(err)
	}
	p := waitForPartition(ck, func(p *clusterkit.Partition) bool { return p.Move == nil })
	fmt.Println("primary:", p.Primary, "pin:", p.Replica("node-2").Pin)

	if err := ck.Admin().UnpinPartition(ctx, "partition-0"); err != nil {
		log.Fatal(err)
	}
	fmt.Println("pin:", ck.Snapshot().Partitions[0].Replica("node-2").Pin)
	// Output:
	// primary: node-2 pin: primary
	// pin: none
}

// startTwoExampleNodes starts a cluster with one partition. It returns node-1, the primary, once node-2 is in sync.
func startTwoExampleNodes() (*clusterkit.ClusterKit, func()) {
	dir, err := os.MkdirTemp("", "clusterkit-example-")
	if err != nil {
		log.Fatal(err)
	}
	host := simnet.New(1).Host("127.0.0.1")
	var nodes []*clusterkit.ClusterKit
	for i, joinAddr := range []string{"", "127.0.0.1:8080"} {
		id, addr := fmt.Sprint("node-", i+1), fmt.Sprint("127.0.0.1:", 8080+i)
		ck, err := clusterkit.NewClusterKit(clusterkit.Options{
			NodeID: id, HTTPAddr: addr, JoinAddr: joinAddr, DataDir: dir + "/" + id,
			Config:  &clusterkit.Config{PartitionCount: 1},
			Network: host, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			log.Fatal(err)
		}
		if err := ck.Start(); err != nil {
			log.Fatal(err)
		}
		if err := ck.WaitReady(context.Background()); err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, ck)
	}
	waitForPartition(nodes[0], func(p *clusterkit.Partition) bool { return p.InSync() == 2 && p.Move == nil })
	return nodes[0], func() {
		_ = nodes[1].Stop()
		_ = nodes[0].Stop()
		_ = os.RemoveAll(dir)
	}
}

// waitForPartition returns partition-0 as soon as it satisfies the condition.
func waitForPartition(ck *clusterkit.ClusterKit, condition func(*clusterkit.Partition) bool) *clusterkit.Partition {
	current := ck.Snapshot()
	if condition(current.Partitions[0]) {
		return current.Partitions[0]
	}
	for update, err := range ck.Watch(context.Background(), current.Version) {
		if err != nil {
			log.Fatal(err)
		}
		if p := update.After.Partitions[0]; condition(p) {
			return p
		}
	}
	return nil
}
