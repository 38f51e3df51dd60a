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
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
)

const (
	nodes      = 4
	partitions = 64
	clients    = 8
)

// lab is the program on hosts of a simulated network, in virtual time.
type lab struct {
	network *simnet.Network
	dir     string
	stores  []*store
	ends    map[int]func() // by node
	http    *http.Client   // as http.DefaultClient, which the program uses
}

type clock struct{ began time.Time }

func (c clock) Now() time.Duration { return time.Since(c.began) }

func ip(i int) string { return fmt.Sprintf("10.0.0.%d", i) }

func (l *lab) start(t *testing.T, c clock, i int) {
	t.Helper()
	join := ""
	if i > 1 {
		join = ip(1) + ":8080"
	}
	host := l.network.Host(ip(i))
	s, err := newStore(clusterkit.Options{
		NodeID: fmt.Sprintf("node-%d", i), HTTPAddr: ip(i) + ":8080", RaftAddr: ip(i) + ":9001",
		GossipAddr: ip(i) + ":10001", JoinAddr: join,
		DataDir: filepath.Join(l.dir, ip(i)), Services: map[string]string{"kv": ip(i) + ":9080"},
		Network: host, Clock: c, Insecure: true, Logger: slog.New(slog.DiscardHandler),
		Config: &clusterkit.Config{PartitionCount: partitions, ReplicationFactor: 2},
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
	serving.Go(func() { _ = server.Serve(listener) }) // ends with Close
	l.ends[i] = sync.OnceFunc(func() {
		_ = s.ck.Stop()
		_ = server.Close()
		serving.Wait()
	})
	t.Cleanup(l.ends[i])
	if err := s.ck.Start(); err != nil {
		t.Fatal(err)
	}
	l.stores = append(l.stores, s)
}

// restart ends a node's process and starts it again, and waits until it has copied
// what it is to hold: the data dies with the process.
func (l *lab) restart(t *testing.T, c clock, i int) {
	t.Helper()
	l.ends[i]()
	l.start(t, c, i)
	if err := l.stores[0].ck.WaitVersion(t.Context(), l.stores[len(l.stores)-1].ck.Snapshot().Version); err != nil {
		t.Fatal(err)
	}
	l.await(t, "a restarted node's copies", settled)
}

// ask has a random node carry a request out, until one does.
func (l *lab) ask(ctx context.Context, rng *rand.Rand, method, path string) (string, error) {
	for {
		r, err := http.NewRequestWithContext(ctx, method, "http://"+ip(1+rng.IntN(nodes))+":9080"+path, nil)
		if err != nil {
			return "", err
		}
		resp, err := l.http.Do(r)
		if err == nil {
			var body []byte
			body, err = io.ReadAll(resp.Body)
			if err = errors.Join(err, resp.Body.Close()); err == nil && resp.StatusCode == http.StatusOK {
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

// client writes to keys of its own, and reads each before it writes it again.
func (l *lab) client(t *testing.T, ctx context.Context, c int, written map[string]string) {
	rng := rand.New(rand.NewPCG(uint64(c), 1)) //#nosec G404 -- a test's
	for n := 1; ctx.Err() == nil; n++ {
		key := fmt.Sprintf("%d-%d", c, rng.IntN(500))
		value := fmt.Sprintf("v%d", n)
		if before, ok := written[key]; ok {
			if found, err := l.ask(context.WithoutCancel(ctx), rng, http.MethodGet, "/get/"+key); err != nil ||
				found != before {
				t.Errorf("%s is %q (%v), and %q was acknowledged", key, found, err, before)
			}
		}
		if _, err := l.ask(context.WithoutCancel(ctx), rng, http.MethodPost, "/set/"+key+"/"+value); err != nil {
			t.Error(err)
		}
		written[key] = value
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Microsecond)
	}
}

// settled reports whether everything is where it is to be.
func settled(top *clusterkit.Topology) bool {
	for _, p := range top.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() < 2 {
			return false
		}
	}
	return top.Founded() && len(top.Nodes) == nodes
}

func (l *lab) await(t *testing.T, what string, ok func(*clusterkit.Topology) bool) {
	t.Helper()
	for end := time.Now().Add(5 * time.Minute); !ok(l.stores[0].ck.Snapshot()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("in vain waits for", what)
		}
	}
}

// move has roles and replicas of random partitions moved, and returns how many
// moves there were.
func (l *lab) move(t *testing.T, rng *rand.Rand, count int) {
	ck := l.stores[0].ck
	for done, split := 0, 0; done < count; {
		if split < 2 && done > (split+1)*count/4 { // each partition becomes two, as soon as it rests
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
		switch err := ck.Admin().MovePartition(t.Context(), p.ID, "", to); {
		case err == nil:
			done++
		case !errors.Is(err, clusterkit.ErrConflict):
			t.Fatal(err)
		}
		time.Sleep(time.Duration(rng.IntN(5)) * time.Millisecond)
	}
}

// TestPlannedMovesLoseNothing: the program of the README, through moves of roles
// and replicas under load, and then a restart of one node after the other: every value
// that was acknowledged is found, by every read after it.
func TestPlannedMovesLoseNothing(t *testing.T) {
	defer func(before *http.Client) { http.DefaultClient = before }(http.DefaultClient)
	defer func(before http.RoundTripper) { http.DefaultTransport = before }(http.DefaultTransport)
	dir, err := os.MkdirTemp("/dev/shm", "clusterkit-own-storage-") // in memory: the disk's time is real
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	bubble.Test(t, func(t *testing.T) {
		// after the nodes have stopped: timers of libraries have a last word
		t.Cleanup(func() { time.Sleep(time.Minute) })
		l := &lab{network: simnet.New(1), dir: dir, ends: make(map[int]func())}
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
		l.await(t, "the cluster to form", settled)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		written := make([]map[string]string, clients)
		var load sync.WaitGroup
		for i := range written {
			written[i] = make(map[string]string)
			load.Go(func() { l.client(t, ctx, i, written[i]) })
		}
		epochs := epochsOf(l.stores[0].ck.Snapshot())
		moves := 2_000 // as many as the README promises
		if bubble.Watched || testing.Short() {
			moves = 200 // `make sim` plays them all
		}
		l.move(t, rand.New(rand.NewPCG(1, 1)), moves) //#nosec G404 -- a test's
		cancel()
		load.Wait()
		l.await(t, "the last moves", settled)
		for i := 2; i <= nodes; i++ { // without writes, which would have found out who lacks them
			l.restart(t, c, i)
		}
		total, rng := 0, rand.New(rand.NewPCG(2, 2)) //#nosec G404 -- a test's
		for _, own := range written {
			for key, value := range own {
				total++
				if found, err := l.ask(t.Context(), rng, http.MethodGet, "/get/"+key); err != nil || found != value {
					t.Errorf("in the end %s is %q (%v), and %q was acknowledged", key, found, err, value)
				}
			}
		}
		top := l.stores[0].ck.Snapshot()
		t.Logf("%d keys, %d new owners", total, epochsOf(top)-epochs)
		if owners := epochsOf(top) - epochs; total < 100 || owners < uint64(moves)/4 {
			t.Errorf("%d keys and %d new owners show little", total, owners)
		}
	})
}

func epochsOf(top *clusterkit.Topology) (sum uint64) {
	for _, p := range top.Partitions {
		sum += p.Epoch
	}
	return sum
}
