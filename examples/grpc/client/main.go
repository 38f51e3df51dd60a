// Command client calls the service of the parent directory. It uses only grpc-go, and does not know which node owns a
// counter:
//
//	counter [-nodes HOST:PORT,...] add|watch NAME
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit/examples/grpc/counterpb"
)

const (
	// addTimeout is longer than the five seconds for which a route waits for an owner.
	addTimeout = 10 * time.Second
	// reopenDelay keeps a watcher from spinning if its streams fail immediately.
	reopenDelay = 500 * time.Millisecond
)

var errUsage = errors.New(`the arguments are invalid: use "add NAME" or "watch NAME"`)

func main() {
	nodes := flag.String("nodes", "127.0.0.1:9080,127.0.0.1:9081,127.0.0.1:9082", "the APP_ADDR of each node")
	flag.Parse()
	if err := run(context.Background(), strings.Split(*nodes, ","), flag.Args(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addrs, args []string, out io.Writer) error {
	if len(args) != 2 {
		return errUsage
	}
	command, name := args[0], args[1]
	conn, err := connect(addrs)
	if err != nil {
		return err
	}
	defer conn.Close()
	counters := counterpb.NewCountersClient(conn)

	ctx = metadata.AppendToOutgoingContext(ctx, "counter", name)
	switch command {
	case "add":
		return add(ctx, counters, out)
	case "watch":
		return watch(ctx, counters, out)
	}
	return errUsage
}

// connect spreads the calls over the nodes that are up. If DNS lists your nodes, use the target "dns:///NAME:9080"
// instead of this resolver.
func connect(addrs []string) (*grpc.ClientConn, error) {
	var state resolver.State
	for _, addr := range addrs {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: addr})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	return grpc.NewClient("nodes:///counters", grpc.WithResolvers(nodes),
		// grpc-go reconnects after a backoff, so quick restarts can leave it without a connection for a moment.
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		// Without pings, a node that hangs would keep getting its share of the calls.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// add does not retry. grpc-go also reports a broken connection as Unavailable, and the call may then have run.
func add(ctx context.Context, counters counterpb.CountersClient, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, addTimeout)
	defer cancel()
	response, err := counters.Add(ctx, &counterpb.AddRequest{Amount: 1})
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "value=%d watchers=%d node=%s\n", response.GetValue(), response.GetWatchers(), response.GetNode())
	return nil
}

// watch opens a new stream whenever a move or a crash ends one. The code is then Unavailable, or Unknown if the stream
// had no message yet.
func watch(ctx context.Context, counters counterpb.CountersClient, out io.Writer) error {
	for {
		err := printStream(ctx, counters, out)
		if code := status.Code(err); code != codes.Unavailable && code != codes.Unknown {
			return err
		}
		log.Printf("opening the stream again: %v", err)
		time.Sleep(reopenDelay)
	}
}

func printStream(ctx context.Context, counters counterpb.CountersClient, out io.Writer) error {
	stream, err := counters.Watch(ctx, &counterpb.WatchRequest{})
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		fmt.Fprintln(out, response.GetValue())
	}
}
