// Command server-side is a key-value store for simple clients, which send plain HTTP to any node. That node forwards
// the request to the key's primary, which answers immediately and replicates in the background. See README.md.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/mapstore"
	"github.com/skshohagmiah/clusterkit/examples/internal/replicator"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := run(ctx); err != nil {
		log.Fatal("server-side: ", err)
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
	ck         *clusterkit.ClusterKit
	replicator *replicator.Replicator
	peers      *wire.Pool
}

func open(ctx context.Context, ck *clusterkit.ClusterKit) (mapstore.API, error) {
	store := mapstore.New(ck)
	n := &node{ck: ck, replicator: replicator.New(ctx, ck, store), peers: wire.NewPool(ctx, store.Dial)}

	ck.OnPartitionChange(func(partitionID string, copyFrom, copyTo *clusterkit.Node) {
		if copyTo.ID != ck.GetMyNodeID() {
			return
		}
		if err := n.replicator.Copy(ctx, partitionID, copyFrom); err != nil {
			panic(err) // Returning would declare the copy complete. ClusterKit recovers, and calls the hook again.
		}
	})
	ck.OnTransition(n.replicator.Transition)

	return mapstore.API{Store: store, Route: n.route}, store.ServeNodes(n.handle)
}

// route runs an HTTP request here, or forwards it to the primary. After an error, the API calls it again.
func (n *node) route(ctx context.Context, request *wire.Request) (wire.Response, error) {
	partition, err := n.ck.GetPartition(request.Record.Key)
	if err != nil {
		return wire.Response{}, err
	}
	if n.ck.IsPrimary(partition) {
		return n.replicator.Execute(ctx, *request)
	}
	primary := n.ck.GetPrimary(partition)
	if primary == nil {
		return wire.Response{}, wire.ErrNoPrimary
	}
	request.Partition, request.Topology = partition.ID, partition.Version
	return n.peers.Call(ctx, primary.ID, *request)
}

// handle answers another node. It never forwards, so a request cannot travel in a circle.
func (n *node) handle(ctx context.Context, request wire.Request) (wire.Response, error) {
	partition, err := n.ck.PartitionByID(request.Partition)
	switch {
	case err != nil:
		return wire.Response{}, err
	case request.Op != wire.Replicate && n.ck.IsPrimary(partition):
		return n.replicator.Execute(ctx, request) // Store it, and send it to GetReplicas in the background.
	case request.Op == wire.Replicate && n.ck.IsReplica(partition):
		return wire.Response{}, n.replicator.Accept(request) // Only store it: replicating is the primary's job.
	default:
		return wire.Response{}, wire.ErrStale
	}
}
