// Command tableserver is a replicated, durable key-value store on one replica.Table.
// Every node accepts requests for every key. A write is acknowledged when all in-sync replicas
// have it on disk. See README.md.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/replica"
)

// requestTimeout limits a request, including its retries during a failover.
const requestTimeout = 5 * time.Second

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := run(ctx); err != nil {
		log.Fatal("tableserver: ", err)
	}
}

func run(ctx context.Context) error {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		return err
	}
	server, err := kvapi.NewServer(&options)
	if err != nil {
		return err
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	cacheBytes, err := strconv.ParseInt(cmp.Or(strings.TrimSpace(os.Getenv("CACHE_BYTES")), "0"), 10, 64)
	if err == nil {
		err = replica.Configure(ck, replica.NodeOptions{CacheBytes: cacheBytes})
	}
	if err != nil {
		return fmt.Errorf("CACHE_BYTES: %w", err)
	}
	server.Handler = kvapi.Protect(ck, options, newHandler(ck, options.Logger))
	return ck.Run(ctx, server)
}

// app is the store on one node. It implements kvapi.Store.
type app struct {
	ck    *clusterkit.ClusterKit
	table *replica.Table[string]
}

// newHandler declares the table. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit, logger *slog.Logger) http.Handler {
	table := replica.New[string](ck, "kv", replica.Options{Timeout: requestTimeout})
	a := &app{ck: ck, table: table}
	mux := kvapi.NewMux(a, logger)
	mux.HandleFunc("GET /kv/primaries", a.servePrimaries)
	return mux
}

// Set implements kvapi.Store.
func (a *app) Set(ctx context.Context, key string, value []byte) (kvapi.WriteResponse, error) {
	if err := a.table.Set(ctx, key, string(value)); err != nil {
		return kvapi.WriteResponse{}, err
	}
	return a.writeResponse(key)
}

// Delete implements kvapi.Store.
func (a *app) Delete(ctx context.Context, key string) (kvapi.WriteResponse, error) {
	if err := a.table.Delete(ctx, key); err != nil {
		return kvapi.WriteResponse{}, err
	}
	return a.writeResponse(key)
}

// writeResponse names the partition of a key and its primary.
func (a *app) writeResponse(key string) (kvapi.WriteResponse, error) {
	index, err := a.table.Partition(key)
	if err != nil {
		return kvapi.WriteResponse{}, err
	}
	partition := a.ck.Snapshot().Partitions[index]
	return kvapi.WriteResponse{Role: "primary", Node: partition.Primary, Partition: partition.ID}, nil
}

// Get implements kvapi.Store.
func (a *app) Get(ctx context.Context, key string) ([]byte, bool, error) {
	value, err := a.table.Get(ctx, key, replica.WithValueLimit(kvapi.SizeLimit(ctx)))
	if errors.Is(err, replica.ErrTooLarge) {
		return nil, false, kvapi.ErrLargeValue
	}
	if errors.Is(err, replica.ErrNotFound) {
		return nil, false, nil
	}
	return []byte(value), err == nil, err
}

// Stats implements kvapi.Store.
func (a *app) Stats() (any, error) {
	counts, err := a.table.CountLocal(context.Background())
	if err != nil {
		return nil, err
	}
	local, err := replica.Stats(a.ck)
	if err != nil {
		return nil, err
	}
	stats := kvapi.Stats{Node: a.ck.GetMyNodeID(), DiskBytes: local.DiskBytes, Partitions: []kvapi.PartitionStats{}}
	for _, p := range a.ck.Snapshot().Partitions {
		followers := make(map[string]kvapi.Follower)
		for _, follower := range local.Followers[p.Index] {
			followers[follower.Node] = kvapi.Follower{InSync: follower.InSync, LagEntries: follower.LagEntries}
		}
		stats.Add(p, kvapi.PartitionStats{Keys: counts[p.Index], Followers: followers})
	}
	return stats, nil
}

// claims is the response to GET /kv/primaries.
type claims struct {
	Node      string            `json:"node"`
	Version   uint64            `json:"version"`   // of the node's topology
	Primaries map[string]uint64 `json:"primaries"` // epochs by partition
}

// servePrimaries lists the partitions for which this node holds a lease. A client that asks
// all nodes can check that no partition has two primaries.
func (a *app) servePrimaries(w http.ResponseWriter, _ *http.Request) {
	snapshot := a.ck.Snapshot()
	response := claims{Node: a.ck.GetMyNodeID(), Version: snapshot.Version, Primaries: make(map[string]uint64)}
	for _, partition := range snapshot.Partitions {
		if token, err := a.ck.Token(partition); err == nil {
			response.Primaries[partition.ID] = token.Epoch
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(response) // It fails only if the client has disconnected.
}
