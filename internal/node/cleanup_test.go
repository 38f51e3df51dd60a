package node_test

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
)

// TestFailure_RevokesOwnershipFirst checks that a failed node loses ownership before peers can
// notice the failure and promote other primaries.
func TestFailure_RevokesOwnershipFirst(t *testing.T) {
	t.Parallel()
	node := start(t, config.Options{NodeID: "node-1"})
	awaitTopology(t, node, "all partitions to have a primary", func(topo *topology.Topology) bool {
		return healthy(topo, 1)
	})
	p, err := node.Ownership.GetPartition("k")
	if err != nil {
		t.Fatal(err)
	}
	awaitCondition(t, "the only node to be primary with a lease", func() bool { return node.Ownership.IsPrimary(p) })
	errDisk := errors.New("the disk is broken")
	node.FailTask(errDisk)
	if node.Ownership.IsPrimary(p) {
		t.Error("IsPrimary = true after the node failed")
	}
	if _, err := node.Ownership.Lookups().Token(p.Public()); err == nil {
		t.Error("Token succeeded after the node failed")
	}
	<-node.Done()
	if !errors.Is(node.Err(), errDisk) {
		t.Errorf("Err = %v, want the task's error", node.Err())
	}
}

// recordingNetwork records its listeners by address.
type recordingNetwork struct {
	config.Network
	mu        sync.Mutex
	listeners map[string]net.Listener
}

func (r *recordingNetwork) Listen(addr string) (net.Listener, error) {
	l, err := r.Network.Listen(addr)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.listeners[l.Addr().String()] = l
	}
	return l, err
}

// TestFailure_ClosedListenerClosesConnections checks that a node stops and closes its open connections
// when one of its listeners fails.
func TestFailure_ClosedListenerClosesConnections(t *testing.T) {
	t.Parallel()
	for _, port := range []string{"HTTPAddr", "RaftAddr"} {
		t.Run(port, func(t *testing.T) {
			t.Parallel()
			network := &recordingNetwork{
				Network:   listen.New(&config.Config{}, nil).Network,
				listeners: make(map[string]net.Listener),
			}
			node := start(t, config.Options{NodeID: "node-1", Network: network, Insecure: true})
			record := node.Record()
			var conn net.Conn
			var err error
			addr, request := record.RaftAddr, `{"method":"identity","argument":""}`+"\n"
			if port == "HTTPAddr" {
				addr, request = node.HTTPAddr(), "GET /health HTTP/1.1\r\nHost: "+node.HTTPAddr()+"\r\n\r\n"
				conn, err = net.Dial("tcp", addr)
			} else {
				conn, err = newAttacker(node, nil).dial(t.Context(), peer.Calls)
			}
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			if _, err := io.WriteString(conn, request); err != nil {
				t.Fatal(err)
			}
			if err := conn.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
				t.Fatal(err)
			}
			response := make([]byte, 1)
			if _, err := io.ReadFull(conn, response); err != nil {
				t.Fatalf("read response: %v", err)
			}
			if err := network.listeners[addr].Close(); err != nil {
				t.Fatal(err)
			}
			<-node.Done()
			for err == nil {
				_, err = conn.Read(make([]byte, 1024))
			}
			if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
				t.Error("the connection is still open after the node stopped")
			}
		})
	}
}

// TestStop_LeaksNoGoroutinesOrFiles checks that repeated starts and stops release everything. The test
// is not parallel, because it counts the goroutines of the whole process.
func TestStop_LeaksNoGoroutinesOrFiles(t *testing.T) {
	const rounds = 20
	startAndStop := func(alone bool) {
		first := start(t, config.Options{NodeID: "node-1"})
		if alone {
			if err := first.Stop(); err != nil {
				t.Fatal(err)
			}
			return
		}
		second := start(t, config.Options{NodeID: "node-2", JoinAddr: first.HTTPAddr()})
		awaitTopology(t, second, "two members", func(topo *topology.Topology) bool { return len(topo.Nodes) == 2 })
		if err := errors.Join(second.Stop(), first.Stop()); err != nil {
			t.Fatal(err)
		}
	}
	startAndStop(false) // warm-up: libraries allocate some resources once and keep them
	filesBefore, goroutinesBefore := countOpenFiles(t), runtime.NumGoroutine()
	for i := range rounds {
		startAndStop(i%5 != 0) // a second node joins only in every fifth round, because that is slow
	}
	var filesNow, goroutinesNow int
	for began := time.Now(); time.Since(began) < 10*time.Second; time.Sleep(10 * time.Millisecond) {
		// Library timers may keep goroutines alive briefly.
		filesNow, goroutinesNow = countOpenFiles(t), runtime.NumGoroutine()
		if filesNow <= filesBefore && goroutinesNow <= goroutinesBefore {
			return
		}
	}
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	t.Errorf("%d rounds later: %d files instead of %d, %d goroutines instead of %d\n%s",
		rounds, filesNow, filesBefore, goroutinesNow, goroutinesBefore, stacks)
}

// countOpenFiles returns the number of this process's file descriptors.
func countOpenFiles(t *testing.T) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if errors.Is(err, os.ErrNotExist) {
		t.Skip("/proc/self/fd is not available")
	}
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}
