package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/grpc/counterpb"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// cluster has the address of each node's service as its App.
type cluster = *clustertest.Cluster[string]

// newCluster starts three nodes. Each holds back the end of a call for 50 ms, so that a stop or a crash meets calls
// that have changed their counter, but are still in flight.
func newCluster(t *testing.T) cluster {
	return clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) string {
		handler := newHandler(ck)
		return clustertest.Serve(ck, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			handler.ServeHTTP(w, r)
			time.Sleep(50 * time.Millisecond)
		}))
	})
}

// connect uses the nodes in turn, as the example's client does.
func connect(t *testing.T, c cluster, nodes ...int) *grpc.ClientConn {
	t.Helper()
	var state resolver.State
	for _, node := range nodes {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: c.App(node)})
	}
	addrs := manual.NewBuilderWithScheme("nodes")
	addrs.InitialState(state)
	conn, err := grpc.NewClient("nodes:///counters", grpc.WithResolvers(addrs), grpc.WithContextDialer(c.Dial),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func callContext(t *testing.T, name string) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return metadata.AppendToOutgoingContext(ctx, "counter", name)
}

func add(t *testing.T, conn *grpc.ClientConn, name string, amount int64) (*counterpb.AddResponse, error) {
	return counterpb.NewCountersClient(conn).Add(callContext(t, name), &counterpb.AddRequest{Amount: amount})
}

func watchLikes(t *testing.T, conn *grpc.ClientConn, wantFirst int64) counterpb.Counters_WatchClient {
	t.Helper()
	stream, err := counterpb.NewCountersClient(conn).Watch(callContext(t, "likes"), &counterpb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	wantNext(t, stream, wantFirst)
	return stream
}

func wantNext(t *testing.T, stream counterpb.Counters_WatchClient, want int64) {
	t.Helper()
	if got, err := stream.Recv(); err != nil || got.GetValue() != want {
		t.Fatalf("the stream has %v and %v, want the value %d", got, err, want)
	}
}

func TestCounters_WatchersMeetOnTheOwnerAndFollowIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t)
		var streams []counterpb.Counters_WatchClient
		nodeByID := make(map[string]int)
		for node := range 3 {
			streams = append(streams, watchLikes(t, connect(t, c, node), 0))
			nodeByID[c.Node(node).GetMyNodeID()] = node
		}
		conn := connect(t, c, 0, 1, 2)
		added, err := add(t, conn, "likes", 5)
		if err != nil || added.GetWatchers() != 3 {
			t.Fatalf("got %v and %v, want 3 watchers", added, err)
		}
		if err := c.Stop(nodeByID[added.GetNode()]); err != nil {
			t.Fatal(err)
		}
		for _, stream := range streams {
			wantNext(t, stream, 5)
			if _, err := stream.Recv(); status.Code(err) != codes.Unavailable {
				t.Errorf("the move ended a stream with %v, want Unavailable", err)
			}
		}
		reopened := watchLikes(t, conn, 5)
		if added, err := add(t, conn, "likes", 1); err != nil || added.GetWatchers() != 1 {
			t.Fatalf("after the move: got %v and %v, want 1 watcher", added, err)
		}
		wantNext(t, reopened, 6)
	})
}

func TestCounters_OnlyReflectionNeedsNoKey(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		conn := connect(t, newCluster(t), 0)
		_, err := counterpb.NewCountersClient(conn).Add(t.Context(), &counterpb.AddRequest{})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "no valid key") {
			t.Errorf("without a key: got %v, want the route's InvalidArgument", err)
		}
		if _, err := add(t, conn, "café", 1); err == nil || !strings.Contains(err.Error(), "ASCII") {
			t.Errorf("with a key that is not ASCII: got %v, want a refusal", err)
		}

		stream, err := grpc_reflection_v1.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		list := &grpc_reflection_v1.ServerReflectionRequest_ListServices{}
		if err := stream.Send(&grpc_reflection_v1.ServerReflectionRequest{MessageRequest: list}); err != nil {
			t.Fatal(err)
		}
		if got, err := stream.Recv(); !strings.Contains(got.String(), "counter.v1.Counters") {
			t.Errorf("reflection returned %v and %v, want the service", got, err)
		}
	})
}

// addDuring keeps adding to 24 counters while event runs, and returns the errors. It checks that each successful call
// has counted once, and each failed call at most once.
func addDuring(t *testing.T, c cluster, event func()) (failures []error) {
	conn := connect(t, c, 0, 1, 2)
	var (
		mu      sync.Mutex
		done    atomic.Bool
		callers sync.WaitGroup
	)
	for i := range 24 {
		callers.Go(func() {
			name := fmt.Sprint("counter-", i)
			var value, uncertain int64
			for isLast := false; !isLast; {
				isLast = done.Load()
				response, err := add(t, conn, name, 1)
				if err != nil {
					uncertain++
					mu.Lock()
					failures = append(failures, err)
					mu.Unlock()
					time.Sleep(100 * time.Millisecond)
					continue
				}
				if got := response.GetValue(); got < value+1 || got > value+1+uncertain {
					t.Errorf("%s went from %d to %d after %d failed calls", name, value, got, uncertain)
				}
				value, uncertain = response.GetValue(), 0
			}
			if uncertain > 0 {
				t.Errorf("the calls for %s still fail", name)
			}
		})
	}
	stop := func() {
		done.Store(true)
		callers.Wait()
	}
	defer stop() // in case the event fails the test

	c.AdvanceTime(225 * time.Millisecond) // into the fifth call
	event()
	stop()
	return failures
}

func TestCounters_JoinAndRollingRestartFailNoCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t)
		failures := addDuring(t, c, func() {
			c.Restart(3)
			c.WaitHealthy()
			for node := range 4 {
				if err := c.Stop(node); err != nil {
					t.Fatal(err)
				}
				c.Restart(node)
				c.WaitHealthy()
			}
		})
		if len(failures) > 0 {
			t.Errorf("%d calls failed, the first with %v", len(failures), failures[0])
		}
	})
}

func TestCounters_KillAppliesNoCallTwice(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t)
		failures := addDuring(t, c, func() {
			for node := range 3 {
				c.Kill(node)
				c.AdvanceTime(2 * time.Second)
				c.Restart(node)
				c.WaitHealthy()
			}
		})
		if len(failures) == 0 {
			t.Error("the kills have interrupted no call, so the test proves nothing")
		}
	})
}

// This is why the client does not retry Add.
func TestCounters_BrokenConnectionIsUnavailableAlthoughTheCallRan(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t)
		doomed, other := connect(t, c, 0), connect(t, c, 1)
		stream := watchLikes(t, other, 0)
		result := make(chan error, 1)
		go func() {
			_, err := add(t, doomed, "likes", 1)
			result <- err
		}()
		wantNext(t, stream, 1)
		c.Kill(0)
		if err := <-result; status.Code(err) != codes.Unavailable {
			t.Errorf("got %v, want Unavailable", err)
		}
	})
}
