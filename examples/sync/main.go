// Command sync is a key-value store whose client writes to all nodes of a partition, and waits for a quorum.
// A node only stores what it gets, and copies the partitions that move to it. See README.md.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/mapstore"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/quorum"
)

// maxClockLead limits how far a version may be ahead of the node's clock, so that a higher one always exists.
const maxClockLead = 100 * 365 * 24 * time.Hour

// mergeInterval is how often mergePairs looks at the topology.
const mergeInterval = 100 * time.Millisecond

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := run(ctx); err != nil {
		log.Fatal("sync: ", err)
	}
}

func run(ctx context.Context) error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	mapstore.Configure(&options)
	server, err := kvapi.NewServer(&options)
	if err != nil {
		return err
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	api, err := open(context.WithoutCancel(ctx), ck) // The store must keep working while the node hands over.
	if err != nil {
		return err
	}
	server.Handler = kvapi.Protect(ck, options, kvapi.NewMux(api, options.Logger))
	return ck.Run(ctx, server)
}

type node struct {
	ck    *clusterkit.ClusterKit
	store *mapstore.Store
	peers *wire.Pool
}

func open(ctx context.Context, ck *clusterkit.ClusterKit) (mapstore.API, error) {
	store := mapstore.New(ck)
	n := &node{ck: ck, store: store, peers: wire.NewPool(ctx, store.Dial)}

	ck.OnPartitionChange(func(partitionID string, _, copyTo *clusterkit.Node) {
		if copyTo.ID != ck.GetMyNodeID() {
			return
		}
		if err := n.copyPartition(ctx, partitionID); err != nil {
			panic(err) // Returning would declare the copy complete. ClusterKit recovers, and calls the hook again.
		}
	})
	ck.OnTransition(n.keepTwoReplicas)
	go n.mergePairs(ctx)

	err := errors.Join(store.ServeClients(n.handle), store.ServeNodes(n.handle))
	return mapstore.API{Store: store, Route: n.route}, err
}

// handle reads or stores one record.
func (n *node) handle(_ context.Context, request wire.Request) (response wire.Response, err error) {
	record := request.Record
	if record.Epoch != 0 || record.Version > time.Now().Add(maxClockLead).UnixNano() {
		return response, errors.New("the version is too far in the future: check the client's clock")
	}
	err = n.store.With(request.Partition, func(partition *clusterkit.Partition, records mapstore.Records) error {
		switch stored := records[record.Key]; {
		case request.Topology < partition.Version:
			return wire.ErrStale // The client may have left out a new node that has already copied from this one.
		case request.Op == wire.Get:
			response.Record = records.Get(request)
		case stored.Newer(record):
			response.Record.Version = stored.Version
		default:
			records.Merge(record)
		}
		return nil
	})
	return response, err
}

// copyPartition merges the records of all in-sync replicas. The hook's copyFrom alone would not do, because it may
// be the node that a quorum did not wait for.
func (n *node) copyPartition(ctx context.Context, partitionID string) error {
	partition, err := n.ck.PartitionByID(partitionID)
	if err != nil {
		return err
	}
	nodes, err := n.nodesOf(partition)
	if err != nil {
		return err
	}
	var copied []wire.Record
	for _, source := range nodes.InSync {
		records, err := n.store.Fetch(ctx, partition, source)
		if err != nil {
			return err
		}
		copied = append(copied, records...)
	}
	return n.store.With(partitionID, func(_ *clusterkit.Partition, records mapstore.Records) error {
		records.Merge(copied...)
		return nil
	})
}

// keepTwoReplicas makes a cluster that has had three nodes refuse to shrink a partition to one replica. That replica
// may be the one that a quorum did not wait for, and no hook could complete it first, because a shrink copies nothing.
func (n *node) keepTwoReplicas(ctx context.Context, t clusterkit.Transition) error {
	topology := n.ck.Snapshot()
	isFollower := t.After == clusterkit.RoleLearner || t.After == clusterkit.RoleReplica
	if len(topology.Nodes) < 3 || t.Partition != 0 || !isFollower { // A few calls are enough for the whole cluster.
		return nil
	}
	// The default is 2 as well, but it falls to 1 when nodes leave.
	minimum := max(2, topology.Settings.MinInSyncReplicas)
	return n.ck.Admin().Configure(ctx, clusterkit.Settings{MinInSyncReplicas: minimum})
}

// mergePairs merges the replicas of each partition that has shrunk to two. The node that has left or stopped may have
// had the second copy of a write, and no hook fires until a node replaces it.
func (n *node) mergePairs(ctx context.Context) {
	merged := make(map[string]uint64) // the partition's version at its last merge
	for wire.Sleep(ctx, mergeInterval) {
		for _, p := range n.ck.Snapshot().Partitions {
			inPair := len(n.ck.GetNodes(p)) == 2 && (n.ck.IsPrimary(p) || n.ck.IsReplica(p))
			if inPair && merged[p.ID] != p.Version && n.copyPartition(ctx, p.ID) == nil {
				merged[p.ID] = p.Version
			}
		}
	}
}

// route does for an HTTP request what the Go client does for itself. After an error, the API calls it again.
func (n *node) route(ctx context.Context, request *wire.Request) (wire.Response, error) {
	partition, err := n.ck.GetPartition(request.Record.Key)
	if err != nil {
		return wire.Response{}, err
	}
	nodes, err := n.nodesOf(partition)
	if err != nil {
		return wire.Response{}, err
	}
	request.Partition, request.Topology = partition.ID, partition.Version
	return nodes.Do(ctx, n.peers, request)
}

// nodesOf divides the running nodes of a partition into in-sync replicas and learners.
func (n *node) nodesOf(partition *clusterkit.Partition) (nodes quorum.Nodes, err error) {
	members := n.ck.GetNodes(partition)
	if n.ck.Snapshot().Partitions[partition.Index].Version != partition.Version {
		return nodes, wire.ErrStale // GetNodes has answered from a newer topology.
	}
	if partition.Primary == "" || len(members) == 0 {
		return nodes, wire.ErrNoPrimary
	}
	for _, member := range members {
		if partition.Replica(member.ID).State == clusterkit.ReplicaInSync {
			nodes.InSync = append(nodes.InSync, member.ID)
		} else {
			nodes.Learners = append(nodes.Learners, member.ID)
		}
	}
	return nodes, nil
}
