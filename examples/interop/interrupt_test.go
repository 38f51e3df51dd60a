package interop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// waitingService has calls that run until their context ends. Its streams then return nil, as many handlers do.
type waitingService struct {
	grpc_health_v1.UnimplementedHealthServer
	unaryCalls atomic.Int32
}

func (s *waitingService) wait(ctx context.Context) error {
	s.unaryCalls.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func (s *waitingService) Check(
	ctx context.Context, _ *grpc_health_v1.HealthCheckRequest,
) (*grpc_health_v1.HealthCheckResponse, error) {
	return nil, s.wait(ctx)
}

func (s *waitingService) Watch(_ *grpc_health_v1.HealthCheckRequest, stream grpc_health_v1.Health_WatchServer) error {
	err := stream.Send(new(grpc_health_v1.HealthCheckResponse))
	<-stream.Context().Done()
	return err
}

type waitingNode struct {
	http.Handler
	grpc *grpc.Server
}

func (s *waitingService) declare(ck *clusterkit.ClusterKit) waitingNode {
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, s)
	mux := http.NewServeMux()
	mux.Handle("/grpc.health.v1.Health/", server)
	mux.Handle("/unary", connect.NewUnaryHandler("/unary",
		func(ctx context.Context, _ *connect.Request[text]) (*connect.Response[text], error) {
			return nil, s.wait(ctx)
		}))
	mux.Handle("/stream", connect.NewServerStreamHandler("/stream",
		func(ctx context.Context, request *connect.Request[text], stream *connect.ServerStream[text]) error {
			err := stream.Send(request.Msg)
			<-ctx.Done()
			return err
		}))
	mux.HandleFunc("/socket", func(w http.ResponseWriter, r *http.Request) {
		if conn, err := websocket.Accept(w, r, nil); err == nil {
			_, _, _ = conn.Read(r.Context()) // The library closes the connection without a close frame.
		}
	})
	return waitingNode{recoverAll(workload.Route(ck, "waiting",
		func(*http.Request) string { return "lobby" }, mux)), server}
}

// retryPolicy is the usual one: it repeats a call after the code Unavailable.
const retryPolicy = `{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 3, "initialBackoff": "1s",
	"maxBackoff": "1s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`

type waitingCluster = *clustertest.Cluster[waitingNode]

func dialGRPC(t *testing.T, c waitingCluster, node int, options ...grpc.DialOption) grpc_health_v1.HealthClient {
	addr := clustertest.Serve(c.Node(node), c.App(node))
	conn, err := grpc.NewClient("passthrough:///"+addr, append(options,
		grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return grpc_health_v1.NewHealthClient(conn)
}

// callsThrough returns a call of each kind and protocol. Each returns the error with which it ends.
func callsThrough(t *testing.T, c waitingCluster, node int) map[string]func(context.Context) error {
	health := dialGRPC(t, c, node, grpc.WithDefaultServiceConfig(retryPolicy))
	calls := map[string]func(context.Context) error{
		"unary grpc-go": func(ctx context.Context) error {
			_, err := health.Check(ctx, new(grpc_health_v1.HealthCheckRequest))
			return err
		},
		"stream grpc-go": func(ctx context.Context) error {
			stream, err := health.Watch(ctx, new(grpc_health_v1.HealthCheckRequest))
			for err == nil {
				_, err = stream.Recv()
			}
			return err
		},
	}
	for _, http2 := range []bool{false, true} {
		url, client := serve(c, node, http2)
		protocols := map[string]connect.ClientOption{
			"Connect": connect.WithProtoJSON(), "gRPC-Web": connect.WithGRPCWeb(),
		}
		if http2 {
			protocols["gRPC"] = connect.WithGRPC()
		} else {
			calls["socket"] = func(ctx context.Context) error {
				conn, _, err := websocket.Dial(ctx, url+"/socket", &websocket.DialOptions{HTTPClient: client})
				if err == nil {
					_, _, err = conn.Read(ctx)
				}
				return err
			}
		}
		for name, protocol := range protocols {
			name = fmt.Sprintf("%s, HTTP/2: %t", name, http2)
			calls["unary "+name] = func(ctx context.Context) error {
				_, err := connect.NewClient[text, text](client, url+"/unary", protocol).
					CallUnary(ctx, lobbyRequest("a"))
				return err
			}
			calls["stream "+name] = func(ctx context.Context) error {
				stream, err := connect.NewClient[text, text](client, url+"/stream", protocol).
					CallServerStream(ctx, connect.NewRequest(wrapperspb.String("a")))
				if err != nil {
					return err
				}
				defer stream.Close()
				stream.Receive()
				stream.Receive()
				return stream.Err()
			}
		}
	}
	return calls
}

// codeOf names the code of an error. It accepts a code of gRPC or Connect only if the route has sent it.
func codeOf(err error) string {
	if code := websocket.CloseStatus(err); code != -1 {
		return code.String()
	}
	if err == nil || !strings.Contains(err.Error(), "clusterkit: ") {
		return fmt.Sprint(err)
	}
	if connectErr, ok := errors.AsType[*connect.Error](err); ok {
		return connectErr.Code().String()
	}
	return strings.ToLower(status.Code(err).String())
}

// startCalls starts each call. The returned function waits for them, and checks their codes by their kind.
func startCalls(t *testing.T, calls map[string]func(context.Context) error) (check func(want map[string]string)) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	var running sync.WaitGroup
	var results sync.Map
	for name, call := range calls {
		running.Go(func() { results.Store(name, codeOf(call(ctx))) })
	}
	return func(want map[string]string) {
		defer cancel()
		running.Wait()
		for name, got := range results.Range {
			if kind, _, _ := strings.Cut(name.(string), " "); got != want[kind] {
				t.Errorf("%s: got %s, want %s", name, got, want[kind])
			}
		}
	}
}

func TestInterruption_EndsEachCallInItsProtocol(t *testing.T) {
	move := func(t *testing.T, c waitingCluster, owner, _ int) {
		partition, _ := c.Node(owner).GetPartition("lobby")
		successor := c.Node((owner + 2) % 3).GetMyNodeID()
		if err := c.Node(owner).Admin().MovePartition(t.Context(), partition.ID, "", successor); err != nil {
			t.Error(err)
		}
	}
	tests := map[string]struct {
		hops      int // from the owner to the entry node
		interrupt func(t *testing.T, c waitingCluster, owner, entry int)
	}{
		"move at the owner": {0, move},
		"move":              {1, move},
		"owner stops":       {1, func(_ *testing.T, c waitingCluster, owner, _ int) { _ = c.Node(owner).Stop() }},
		"owner dies":        {1, func(_ *testing.T, c waitingCluster, owner, _ int) { c.Kill(owner) }},
		"owner is cut off":  {1, func(_ *testing.T, c waitingCluster, owner, _ int) { c.Partition(owner) }},
		"link is cut": {1, func(_ *testing.T, c waitingCluster, owner, entry int) {
			c.Cut(owner, entry)
			c.Cut(entry, owner)
		}},
		"entry node stops": {1, func(_ *testing.T, c waitingCluster, _, entry int) { _ = c.Node(entry).Stop() }},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				service := new(waitingService)
				c := clustertest.NewCluster(t, 3, service.declare)
				owner := ownerOf(t, c, "lobby")
				entry := (owner + test.hops) % 3
				check := startCalls(t, callsThrough(t, c, entry))
				time.Sleep(time.Second)
				started := service.unaryCalls.Load()
				test.interrupt(t, c, owner, entry)
				check(map[string]string{"unary": "unknown", "stream": "unavailable", "socket": "StatusGoingAway"})
				if calls := service.unaryCalls.Load(); calls != started || started == 0 {
					t.Errorf("the handlers ran %d times for %d unary calls", calls, started)
				}
			})
		})
	}
}

func TestInterruption_CallThatHasNotRunIsUnavailable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, new(waitingService).declare)
		calls := callsThrough(t, c, 0)
		delete(calls, "socket")
		c.Partition(0)
		time.Sleep(5 * time.Second) // The lease expires.
		started := time.Now()
		startCalls(t, calls)(map[string]string{"unary": "unavailable", "stream": "unavailable"})
		if took := time.Since(started); took < 15*time.Second {
			t.Errorf("the calls ended after %v, so the retry policy has not made three attempts of 5 s", took)
		}
	})
}

// Under ServeHTTP, the server of grpc-go ends its calls without a status when it stops. Clients report Internal.
func TestInterruption_StoppedGRPCServerGivesAStatus(t *testing.T) {
	stops := map[string]func(*grpc.Server){"Stop": (*grpc.Server).Stop, "GracefulStop": (*grpc.Server).GracefulStop}
	for name, stop := range stops {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 2, new(waitingService).declare)
				var checks []func(map[string]string)
				for node := range c.Len() {
					calls := callsThrough(t, c, node)
					maps.DeleteFunc(calls, func(name string, _ func(context.Context) error) bool {
						return !strings.HasSuffix(name, "grpc-go")
					})
					checks = append(checks, startCalls(t, calls))
				}
				time.Sleep(time.Second)
				stop(c.App(ownerOf(t, c, "lobby")).grpc)
				for _, check := range checks {
					check(map[string]string{"unary": "unknown", "stream": "unavailable"})
				}
			})
		})
	}
}
