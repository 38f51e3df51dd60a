// Command grpc-routing is a gRPC service of counters. Every node accepts every call, but the client sends
// each call to the primary of its key, which saves a network hop. The messages are well-known protobuf types:
//
//	service Counters { rpc Increment(google.protobuf.StringValue) returns (google.protobuf.Int64Value); }
//
// It shows Options.Services, Routes.Locate, replica.Method and idempotency keys. To run it:
//
//	go build
//	./grpc-routing -id node-1 -http 127.0.0.1:8080 -grpc 127.0.0.1:9080 &
//	./grpc-routing -id node-2 -http 127.0.0.1:8081 -grpc 127.0.0.1:9081 -join 127.0.0.1:8080 &
//	./grpc-routing -http 127.0.0.1:8080 -increment visits # calls the service, and prints the new count
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	attemptTimeout = 2 * time.Second
	retryDelay     = 250 * time.Millisecond
	maxAttempts    = 16
)

func main() {
	id := flag.String("id", "node-1", "unique ID of this node")
	httpAddr := flag.String("http", "127.0.0.1:8080", "address of the ClusterKit HTTP API")
	addr := flag.String("grpc", "127.0.0.1:9080", "address of the gRPC service")
	join := flag.String("join", "", "-http address of any member; empty for the first node")
	key := flag.String("increment", "", "increment this counter, instead of running a node")
	flag.Parse()

	if *key != "" {
		if err := runClient(*httpAddr, *key); err != nil {
			log.Fatal(err)
		}
		return
	}
	if err := runNode(clusterkit.Options{
		NodeID: *id, HTTPAddr: *httpAddr, JoinAddr: *join, DataDir: "data-" + *id,
		Services: map[string]string{"grpc": *addr}, // clients learn the address from the topology
	}); err != nil {
		log.Fatal(err)
	}
}

// runNode serves until the process receives SIGINT or SIGTERM, or the node stops.
func runNode(options clusterkit.Options) error {
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		return err
	}
	server := newServer(ck)
	listener, err := net.Listen("tcp", options.Services["grpc"])
	if err != nil {
		return err
	}
	signaled, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(signaled, func() {
		stop() // A second signal ends the process immediately.
		server.GracefulStop()
	})

	// The calls in flight need the node, so it runs until the server has stopped.
	serving, stopNode := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() {
		defer stopNode()
		served <- server.Serve(listener)
	}()
	err = ck.Run(serving, nil)
	server.GracefulStop() // The node may have failed, or left the cluster.
	if serveErr := <-served; !errors.Is(serveErr, grpc.ErrServerStopped) {
		err = errors.Join(err, serveErr)
	}
	return err
}

// newServer declares the table and registers the service, as generated code would.
func newServer(ck *clusterkit.ClusterKit) *grpc.Server {
	counters := replica.New[int64](ck, "counters", replica.Options{})
	add := replica.Method(counters, "add", func(count *int64, _ *replica.KeyState, delta int64) (int64, error) {
		*count += delta
		return *count, nil
	})
	handler := func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		var key wrapperspb.StringValue
		callID := metadata.ValueFromIncomingContext(ctx, "call-id")
		if err := decode(&key); err != nil || len(callID) != 1 {
			return nil, status.Error(codes.InvalidArgument, "invalid request: send a key and the header call-id")
		}
		count, err := add(ctx, key.GetValue(), 1, replica.WithIdempotencyKey(callID[0]))
		if errors.Is(err, replica.ErrUnavailable) || errors.Is(err, replica.ErrUnknown) {
			return nil, status.Error(codes.Unavailable, err.Error())
		}
		return wrapperspb.Int64(count), err
	}
	server := grpc.NewServer()
	methods := []grpc.MethodDesc{{MethodName: "Increment", Handler: handler}}
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "Counters", Methods: methods}, nil)
	return server
}

func runClient(seed, key string) error {
	router, err := client.New([]string{seed}, client.WithService("grpc"))
	if err != nil {
		return err
	}
	count, err := increment(context.Background(), router, key)
	if err == nil {
		fmt.Println(count)
	}
	return errors.Join(err, router.Close())
}

// increment calls the primary of key. All attempts have the same call ID, so a retry never counts twice.
func increment(ctx context.Context, router *client.Client, key string, options ...grpc.DialOption) (int64, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "call-id", rand.Text())
	// With the router's dialer, the client also works if it reaches only its seed.
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return router.DialContext(ctx, "tcp", addr) }
	plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
	options = append([]grpc.DialOption{grpc.WithContextDialer(dial), plaintext}, options...)
	for attempt := 1; ; attempt++ {
		count, err := callPrimary(ctx, router, key, options)
		code := status.Code(err)
		if (code != codes.Unavailable && code != codes.DeadlineExceeded) || attempt == maxAttempts {
			return count, err
		}
		select {
		case <-time.After(retryDelay): // The router learns of a failover in the meantime.
		case <-ctx.Done():
			return 0, err
		}
	}
}

// callPrimary makes one attempt.
func callPrimary(ctx context.Context, router *client.Client, key string, options []grpc.DialOption) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	routes, err := router.Ready(ctx)
	if err != nil {
		return 0, status.Error(codes.Unavailable, err.Error())
	}
	primary := routes.Locate(key).Primary
	if primary == nil {
		return 0, status.Error(codes.Unavailable, "the key has no primary")
	}
	// A long-running client would keep one connection per address.
	conn, err := grpc.NewClient("passthrough:///"+primary.Addr, options...)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()
	var count wrapperspb.Int64Value
	err = conn.Invoke(ctx, "/Counters/Increment", wrapperspb.String(key), &count)
	return count.GetValue(), err
}
