package main

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit/examples/grpc/counterpb"
)

// flakyService adds only to the counter "likes", and ends each stream after one value.
type flakyService struct {
	counterpb.UnimplementedCountersServer
	adds, streams atomic.Int64
}

func (s *flakyService) Add(ctx context.Context, _ *counterpb.AddRequest) (*counterpb.AddResponse, error) {
	value := s.adds.Add(1)
	if metadata.ValueFromIncomingContext(ctx, "counter")[0] != "likes" {
		return nil, status.Error(codes.Unavailable, "the connection broke")
	}
	return &counterpb.AddResponse{Value: value, Node: "node-1"}, nil
}

func (s *flakyService) Watch(_ *counterpb.WatchRequest, stream counterpb.Counters_WatchServer) error {
	number := s.streams.Add(1)
	if err := stream.Send(&counterpb.WatchResponse{Value: number}); err != nil {
		return err
	}
	ends := []codes.Code{codes.Unavailable, codes.Unknown, codes.InvalidArgument}
	return status.Error(ends[number-1], "the stream has ended")
}

func TestRun_RepeatsOnlyStreams(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	counterpb.RegisterCountersServer(server, new(flakyService))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	addrs := []string{"127.0.0.1:0", listener.Addr().String()} // The first node is down.

	for _, step := range []struct {
		args, want string
		wantCode   codes.Code
	}{
		{"add other", "", codes.Unavailable},
		{"add likes", "value=2 watchers=0 node=node-1\n", codes.OK},
		{"watch likes", "1\n2\n3\n", codes.InvalidArgument},
	} {
		var out strings.Builder
		err := run(t.Context(), addrs, strings.Fields(step.args), &out)
		if status.Code(err) != step.wantCode || out.String() != step.want {
			t.Errorf("%s: got %q and %v, want %q and %v", step.args, &out, err, step.want, step.wantCode)
		}
	}
	for _, args := range []string{"", "add", "delete likes"} {
		if err := run(t.Context(), addrs, strings.Fields(args), nil); !errors.Is(err, errUsage) {
			t.Errorf("%q: got %v, want %v", args, err, errUsage)
		}
	}
}
