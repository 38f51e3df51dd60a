package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

const (
	nodes      = 4
	partitions = 64
	clients    = 8
)

// simCluster runs the example on a simulated network in virtual time.
type simCluster struct {
	network   *simnet.Network
	dir       string
	stores    []*store
	stopFuncs map[int]func() // by node number
	http      *http.Client   // also installed as http.DefaultClient, which the example uses
}

type clock struct{ began time.Time }

func (c clock) Now() time.Duration { return time.Since(c.began) }

func ip(i int) string { return fmt.Sprintf("10.0.0.%d", i) }

func (l *simCluster) start(t *testing.T, c clock, i int) {
	t.Helper()
	join := ""
	if i > 1 {
		join = ip(1) + ":8080"
	}
	host := l.network.Host(ip(i))
	s, err := newStore(clusterkit.Options{
		NodeID: fmt.Sprintf("node-%d", i), HTTPAddr: ip(i) + ":8080", RaftAddr: ip(i) + ":9001",
		GossipAddr: ip(i) + ":10001", JoinAddr: join,
		DataDir: filepath.Join(l.dir, ip(i)),
		Network: host, Clock: c, Logger: slog.New(slog.DiscardHandler),
		Config:   &clusterkit.Config{PartitionCount: partitions, ReplicationFactor: 2},
		Security: clusterkit.Security{Insecure: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := host.Listen(ip(i) + ":9080")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: s.routes(), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // returns after Close
	l.stopFuncs[i] = sync.OnceFunc(func() {
		_ = s.ck.Stop()
		_ = server.Close()
		serving.Wait()
	})
	t.Cleanup(l.stopFuncs[i])
	if err := s.ck.Start(); err != nil {
		t.Fatal(err)
	}
	l.stores = append(l.stores, s)
}

// restart stops and starts a node, which loses its in-memory data. It waits until the node has
// copied its partitions again.
func (l *simCluster) restart(t *testing.T, c clock, i int) {
	t.Helper()
	l.stopFuncs[i]()
	l.start(t, c, i)
	if err := l.stores[0].ck.WaitVersion(t.Context(), l.stores[len(l.stores)-1].ck.Snapshot().Version); err != nil {
		t.Fatal(err)
	}
	l.await(t, "the restarted node to catch up", isStable)
}

// request sends a request to random nodes until one returns status 200 or ctx is done.
func (l *simCluster) request(ctx context.Context, rng *rand.Rand, method, path string) (string, error) {
	for {
		r, err := http.NewRequestWithContext(ctx, method, "http://"+ip(1+rng.IntN(nodes))+":9080"+path, nil)
		if err != nil {
			return "", err
		}
		resp, err := l.http.Do(r)
		if err == nil {
			var body []byte
			body, err = io.ReadAll(resp.Body)
			err = errors.Join(err, resp.Body.Close())
			if err == nil && resp.StatusCode == http.StatusOK {
				return string(body), nil
			}
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// runClient writes keys that no other client uses. It verifies each key before overwriting it.
func (l *simCluster) runClient(t *testing.T, ctx context.Context, c int, written map[string]string) {
	rng := rand.New(rand.NewPCG(uint64(c), 1)) //#nosec G404 -- the test needs a repeatable sequence
	for n := 1; ctx.Err() == nil; n++ {
		key := fmt.Sprintf("%d-%d", c, rng.IntN(500))
		value := fmt.Sprintf("v%d", n)
		if before, ok := written[key]; ok {
			if found, err := l.request(context.WithoutCancel(ctx), rng, http.MethodGet, "/get/"+key); err != nil ||
				found != before {
				t.Errorf("get %s = %q, %v; want the acknowledged value %q", key, found, err, before)
			}
		}
		if _, err := l.request(context.WithoutCancel(ctx), rng, http.MethodPost, "/set/"+key+"/"+value); err != nil {
			t.Error(err)
		}
		written[key] = value
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Microsecond)
	}
}

// isStable reports whether all nodes have joined, and every partition has a primary, two in-sync
// replicas and no move in progress.
func isStable(top *clusterkit.Topology) bool {
	for _, p := range top.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() < 2 {
			return false
		}
	}
	return top.Bootstrapped() && len(top.Nodes) == nodes
}

func (l *simCluster) await(t *testing.T, what string, ok func(*clusterkit.Topology) bool) {
	t.Helper()
	for end := time.Now().Add(5 * time.Minute); !ok(l.stores[0].ck.Snapshot()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out waiting for", what)
		}
	}
}

// movePartitions starts count moves of random partitions to random nodes. It also splits all
// partitions twice: after a quarter of the moves, and after half.
func (l *simCluster) movePartitions(t *testing.T, rng *rand.Rand, count int) {
	ck := l.stores[0].ck
	for done, split := 0, 0; done < count; {
		if split < 2 && done > (split+1)*count/4 { // the split is retried while moves conflict with it
			if err := ck.Admin().SplitPartitions(t.Context(), partitions<<(split+1)); err == nil {
				split++
			} else if !errors.Is(err, clusterkit.ErrConflict) {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
			continue
		}
		all := ck.Snapshot().Partitions
		p := all[rng.IntN(len(all))]
		to := fmt.Sprintf("node-%d", 1+rng.IntN(nodes))
		if to == p.Primary || p.Move != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		err := ck.Admin().MovePartition(t.Context(), p.ID, "", to)
		switch {
		case err == nil:
			done++
		case !errors.Is(err, clusterkit.ErrConflict):
			t.Fatal(err)
		}
		time.Sleep(time.Duration(rng.IntN(5)) * time.Millisecond)
	}
}

// TestPlannedMovesLoseNothing moves primaries and replicas under load, and then restarts nodes one
// at a time. Every read must return the last acknowledged value.
func TestPlannedMovesLoseNothing(t *testing.T) {
	defer func(before *http.Client) { http.DefaultClient = before }(http.DefaultClient)
	defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
	dir, err := os.MkdirTemp("/dev/shm", "clusterkit-own-storage-") // tmpfs, because disk I/O takes real time
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	bubble.Test(t, func(t *testing.T) {
		// After the nodes stop, let the remaining timers of their libraries fire.
		t.Cleanup(func() { time.Sleep(time.Minute) })
		l := &simCluster{network: simnet.New(1), dir: dir, stopFuncs: make(map[int]func())}
		l.network.SetDelay(200*time.Microsecond, 200*time.Microsecond)
		from := l.network.Host("10.0.1.1")
		transport := &http.Transport{
			MaxIdleConnsPerHost: 64,
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return from.DialContext(ctx, addr)
			},
		}
		t.Cleanup(transport.CloseIdleConnections)
		l.http = &http.Client{Transport: transport}
		http.DefaultClient, http.DefaultTransport = l.http, transport
		c := clock{time.Now()}
		for i := 1; i <= nodes; i++ {
			l.start(t, c, i)
		}
		l.await(t, "the cluster to form", isStable)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		written := make([]map[string]string, clients)
		var load sync.WaitGroup
		for i := range written {
			written[i] = make(map[string]string)
			load.Go(func() { l.runClient(t, ctx, i, written[i]) })
		}
		epochs := sumEpochs(l.stores[0].ck.Snapshot())
		moves := 2_000 // the full run
		if bubble.RaceEnabled || testing.Short() {
			moves = 200 // `make sim` runs all of them
		}
		l.movePartitions(t, rand.New(rand.NewPCG(1, 1)), moves) //#nosec G404 -- the test needs a repeatable sequence
		cancel()
		load.Wait()
		l.await(t, "the last moves", isStable)
		for i := 2; i <= nodes; i++ { // no writes run here, because a write could repair a missing key
			l.restart(t, c, i)
		}
		total := 0
		rng := rand.New(rand.NewPCG(2, 2)) //#nosec G404 -- the test needs a repeatable sequence
		for _, own := range written {
			for key, value := range own {
				total++
				found, err := l.request(t.Context(), rng, http.MethodGet, "/get/"+key)
				if err != nil || found != value {
					t.Errorf("final get %s = %q, %v; want the acknowledged value %q", key, found, err, value)
				}
			}
		}
		top := l.stores[0].ck.Snapshot()
		t.Logf("%d keys, %d new owners", total, sumEpochs(top)-epochs)
		if owners := sumEpochs(top) - epochs; total < 100 || owners < uint64(moves)/4 {
			t.Errorf("got %d keys and %d primary changes, want at least 100 and %d", total, owners, moves/4)
		}
	})
}

func sumEpochs(top *clusterkit.Topology) (sum uint64) {
	for _, p := range top.Partitions {
		sum += p.Epoch
	}
	return sum
}
