package main

import (
	"context"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
)

func TestIncrement_CallsThePrimaryAndCountsOnce(t *testing.T) {
	t.Parallel()
	advertise := func(_ int, options *clusterkit.Options) {
		host, _, _ := net.SplitHostPort(options.HTTPAddr)
		options.Services = map[string]string{"grpc": net.JoinHostPort(host, "9080")}
	}
	cluster := clustertest.NewCluster(t, 3, newServer, advertise)
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	nodeIndex := make(map[string]int) // by gRPC address
	for i := range cluster.Len() {
		node := cluster.Node(i)
		addr := node.Snapshot().Node(node.GetMyNodeID()).Services["grpc"]
		listener, err := cluster.Network(i).Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		nodeIndex[addr] = i
		server := cluster.App(i)
		serving.Go(func() { _ = server.Serve(listener) }) // It fails when the test kills the node.
		t.Cleanup(server.Stop)
	}
	router := cluster.Client(client.WithService("grpc"))
	dialer := grpc.WithContextDialer(cluster.Network(0).DialContext)

	// The interceptor records the node of each call, and drops every second response.
	var called, attempts int
	interceptor := grpc.WithUnaryInterceptor(func(
		ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		called = nodeIndex[conn.Target()[len("passthrough:///"):]]
		attempts++
		if err := invoke(ctx, method, request, response, conn, options...); err != nil || attempts%2 == 0 {
			return err
		}
		return status.Error(codes.Unavailable, "the response was lost")
	})
	incrementAll := func(want int64) {
		for i := range 8 {
			key := strconv.Itoa(i)
			count, err := increment(t.Context(), router, key, dialer, interceptor)
			if err != nil || count != want {
				t.Fatalf("increment(%q) = %d, %v; want %d", key, count, err, want)
			}
			partition, err := cluster.Node(called).GetPartition(key)
			if err != nil || !cluster.Node(called).IsPrimary(partition) {
				t.Errorf("the call for key %q went to node %d, which is not its primary (error: %v)", key, called, err)
			}
		}
	}
	incrementAll(1)
	cluster.Kill(2)
	cluster.WaitHealthy()
	// WaitHealthy waits only for the nodes. The client learns of the new primaries later.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := router.WaitVersion(ctx, cluster.Node(0).Snapshot().Version); err != nil {
		t.Fatal(err)
	}
	incrementAll(2)
}
