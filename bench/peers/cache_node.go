package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/golang/groupcache"
	"github.com/pingcap/go-ycsb/pkg/generator"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/cache"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// cacheNodeVariable holds a cacheNodeConfig in JSON, and makes the program run that node.
	cacheNodeVariable = "BENCH_CACHE_NODE"

	cacheKeyCount = 300_000
	// The keys are the decimal numbers from firstCacheKey, so they all have cacheKeyBytes.
	firstCacheKey = 10_000_000
	cacheKeyBytes = 8
	// cacheEntryOverhead is what package cache charges for an entry. groupcache counts only keys and values, so its
	// limit is reduced to the same number of entries. The report shows the heap of both.
	cacheEntryOverhead = 160

	cachePartitions = 48
)

type cacheNodeConfig struct {
	System                     string
	Workload                   cacheWorkload
	Requests, Rounds, Callers  int
	LoadTime                   time.Duration
	Index                      int
	HTTP                       []string // of all nodes
	Raft, Gossip, Control, Dir string
}

type cacheUsage struct {
	// Loads counts from the previous report.
	Loads int64
	// HeapBytes is the growth of the live heap since before the first request. It includes connections.
	HeapBytes float64
}

// cacheNode is a process that embeds a cache, and calls it as an application would.
type cacheNode struct {
	cacheNodeConfig
	get func(ctx context.Context, key string) (string, error)
	// trace has the keys of all rounds. It depends only on Index, so both systems get the same requests.
	trace         []int32
	rounds, loads atomic.Int64
}

// serveCacheNode runs until the process is killed.
func serveCacheNode(config string) error {
	n := &cacheNode{}
	if err := json.Unmarshal([]byte(config), &n.cacheNodeConfig); err != nil {
		return err
	}
	random := rand.New(rand.NewSource(int64(n.Index))) //#nosec G404 -- the trace must be reproducible
	zipfian := generator.NewZipfianWithItems(cacheKeyCount, generator.ZipfianConstant)
	n.trace = make([]int32, n.Rounds*n.Requests)
	for i := range n.trace {
		n.trace[i] = int32(firstCacheKey + zipfian.Next(random)) //#nosec G115 -- it has eight digits
	}
	start := n.startClusterKit
	if n.System == peerCache {
		start = n.startGroupcache
	}
	if err := start(); err != nil {
		return err
	}

	emptyHeap := liveHeap()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /usage", func(w http.ResponseWriter, _ *http.Request) {
		usage := cacheUsage{Loads: n.loads.Swap(0), HeapBytes: liveHeap() - emptyHeap}
		_ = json.NewEncoder(w).Encode(usage) // The harness reports a broken response.
	})
	mux.HandleFunc("POST /replay", func(w http.ResponseWriter, _ *http.Request) {
		if err := n.replayRound(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	server := &http.Server{Addr: n.Control, Handler: mux, ReadHeaderTimeout: attemptTimeout}
	return server.ListenAndServe()
}

func liveHeap() float64 {
	runtime.GC()
	runtime.GC() // The second collection empties sync.Pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}

func (n *cacheNode) load(key string) string {
	n.loads.Add(1)
	time.Sleep(n.LoadTime)
	return strings.Repeat(key, n.Workload.ValueBytes/cacheKeyBytes)
}

// replayRound requests the next part of the trace, and checks the values.
func (n *cacheNode) replayRound() error {
	round := int(n.rounds.Add(1)) - 1
	trace := n.trace[round*n.Requests:]
	return workload.ForEach(context.Background(), n.Callers, n.Requests, func(_ context.Context, i int) error {
		key := strconv.Itoa(int(trace[i]))
		value, err := n.get(context.Background(), key)
		if err != nil || len(value) != n.Workload.ValueBytes || !strings.HasSuffix(value, key) {
			return fmt.Errorf("key %s returned %.20q and error %v", key, value, err)
		}
		return nil
	})
}

func (n *cacheNode) startClusterKit() error {
	options := clusterkit.Options{
		NodeID: fmt.Sprint("node-", n.Index+1), DataDir: n.Dir, Storage: clusterkit.StorageNone,
		HTTPAddr: n.HTTP[n.Index], RaftAddr: n.Raft, GossipAddr: n.Gossip,
		Config: &clusterkit.Config{ClusterName: "cache", PartitionCount: cachePartitions, ReplicationFactor: 3},
	}
	if n.Index > 0 {
		options.JoinAddr = n.HTTP[0]
	}
	node, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	load := func(_ context.Context, key string) (string, error) { return n.load(key), nil }
	n.get = cache.New(node, "bench", cache.Options{MaxBytes: n.Workload.MaxBytes, TTL: time.Hour}, load).Get
	if err := node.Start(); err != nil {
		return err
	}
	return cluster.Poll(context.Background(), "a balanced cluster", func() error {
		owned := 0
		for _, p := range node.Snapshot().Partitions {
			if p.Move != nil || p.InSync() < cacheNodeCount {
				return errBehind
			}
			if node.IsPrimary(p) {
				owned++
			}
		}
		if owned != cachePartitions/cacheNodeCount {
			return fmt.Errorf("the node owns %d partitions", owned)
		}
		return nil
	})
}

func (n *cacheNode) startGroupcache() error {
	var urls []string
	for _, addr := range n.HTTP {
		urls = append(urls, "http://"+addr)
	}
	// The defaults would spread the keys less evenly, and keep only two idle connections to each peer.
	pool := groupcache.NewHTTPPoolOpts(urls[n.Index], &groupcache.HTTPPoolOptions{
		Replicas: 1000,
		HashFn:   func(b []byte) uint32 { return uint32(xxhash.Sum64(b) >> 32) },
	})
	transport := &http.Transport{MaxIdleConnsPerHost: n.Callers, DisableCompression: true}
	pool.Transport = func(context.Context) http.RoundTripper { return transport }
	pool.Set(urls...)

	payload := int64(cacheKeyBytes + n.Workload.ValueBytes)
	limit := n.Workload.MaxBytes * payload / (payload + cacheEntryOverhead)
	load := func(_ context.Context, key string, sink groupcache.Sink) error { return sink.SetString(n.load(key)) }
	group := groupcache.NewGroup("bench", limit, groupcache.GetterFunc(load))
	n.get = func(ctx context.Context, key string) (value string, err error) {
		err = group.Get(ctx, key, groupcache.StringSink(&value))
		return value, err
	}
	listener, err := net.Listen("tcp", n.HTTP[n.Index])
	if err != nil {
		return err
	}
	server := &http.Server{Handler: pool} //#nosec G112 -- it listens on loopback, and a timeout would slow the peer
	go func() { log.Fatal(server.Serve(listener)) }()
	return nil
}
