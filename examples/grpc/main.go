// Command grpc serves counters over gRPC. A client may call any node. A table keeps the values. Route brings all calls
// for a counter to the node that owns it, so that node can count the watchers in a local map.
//
// It shows workload.Route with grpc-go. The client does not import ClusterKit. To run both:
//
//	go build && go build -o counter ./client
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./grpc &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./grpc &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 JOIN_ADDR=127.0.0.1:8080 ./grpc &
//	./counter watch likes & # prints the value whenever it changes
//	./counter add likes     # adds 1, and prints the value, the number of watchers and the owner
//
// Stop the owner and add again. Another node responds, and the watcher opens its stream there.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/grpc/counterpb"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{
		Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second,
		MaxHeaderBytes: 16 << 10,
		HTTP2:          &http.HTTP2Config{MaxConcurrentStreams: 1000}, // calls and streams of one connection
		Protocols:      new(http.Protocols),
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

// newHandler declares the table and the route. Call it before the node starts.
func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	counters := &service{
		node:     ck.GetMyNodeID(),
		values:   replica.New[int64](ck, "counters", replica.Options{}),
		watchers: make(map[string]int64),
	}
	server := grpc.NewServer()
	counterpb.RegisterCountersServer(server, counters)
	reflection.Register(server)

	counterOf := func(r *http.Request) string { return r.Header.Get("counter") }
	mux := http.NewServeMux()
	mux.Handle("/counter.v1.Counters/", workload.Route(ck, "counters", counterOf, server))
	mux.Handle("/", server) // Reflection has no key, so each node serves it.
	return mux
}

// service implements counterpb.CountersServer on the owner of each counter.
type service struct {
	counterpb.UnimplementedCountersServer
	node   string
	values *replica.Table[int64]

	mu sync.Mutex
	// watchers counts the open streams of each counter. It needs no saving, because a move ends those streams.
	watchers map[string]int64
}

// Add is a unary call. A planned move waits for it.
func (s *service) Add(ctx context.Context, request *counterpb.AddRequest) (*counterpb.AddResponse, error) {
	name := counterName(ctx)
	value, err := s.values.Update(ctx, name, func(value *int64, _ *replica.KeyState) error {
		*value += request.GetAmount()
		return nil
	})
	if err != nil {
		return nil, statusOf(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return &counterpb.AddResponse{Value: value, Watchers: s.watchers[name], Node: s.node}, nil
}

// Watch is a stream. If the counter moves, the route cancels its context, and sends Unavailable to the client.
func (s *service) Watch(_ *counterpb.WatchRequest, stream counterpb.Counters_WatchServer) error {
	name := counterName(stream.Context())
	s.addWatchers(name, 1)
	defer s.addWatchers(name, -1)
	for event, err := range s.values.Watch(stream.Context(), name) {
		if err != nil {
			return statusOf(err)
		}
		if err := stream.Send(&counterpb.WatchResponse{Value: event.Value}); err != nil {
			return err
		}
	}
	return nil
}

func (s *service) addWatchers(name string, count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers[name] += count
	if s.watchers[name] == 0 {
		delete(s.watchers, name)
	}
}

// counterName returns the key by which the call was routed. Like Header.Get, it takes the first of several values.
func counterName(ctx context.Context) string {
	if names := metadata.ValueFromIncomingContext(ctx, "counter"); len(names) > 0 {
		return names[0]
	}
	return ""
}

// statusOf gives the error of a table its gRPC code.
func statusOf(err error) error {
	code := codes.Unknown
	switch {
	case errors.Is(err, replica.ErrInvalid), errors.Is(err, replica.ErrTooLarge):
		code = codes.InvalidArgument
	case errors.Is(err, replica.ErrUnavailable), errors.Is(err, clusterkit.ErrStopped),
		errors.Is(err, clusterkit.ErrNotPrimary):
		code = codes.Unavailable
	}
	return status.Error(code, err.Error())
}
