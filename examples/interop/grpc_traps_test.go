package interop

// These tests check what docs/grpc.md and the comment of Route say about a gRPC service.

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// newNamingServer returns a server that responds to each message with the node's ID.
func newNamingServer(ck *clusterkit.ClusterKit, options ...grpc.ServerOption) *grpc.Server {
	respond := func(_ any, stream grpc.ServerStream) error {
		for {
			var message text
			if err := stream.RecvMsg(&message); err != nil {
				return err
			}
			if err := stream.SendMsg(&text{Value: ck.GetMyNodeID()}); err != nil {
				return err
			}
		}
	}
	return grpc.NewServer(append(options, grpc.UnknownServiceHandler(respond))...)
}

// namingCluster has the address of each node's naming server as its App.
type namingCluster = *clustertest.Cluster[string]

func newNamingCluster(t *testing.T, keyOf func(*http.Request) string) namingCluster {
	return clustertest.NewCluster(t, 2, func(ck *clusterkit.ClusterKit) string {
		return clustertest.Serve(ck, workload.Route(ck, "names", keyOf, newNamingServer(ck)))
	})
}

func dialPlain(t *testing.T, c namingCluster, addr string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithContextDialer(c.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// openLobby opens a stream for the key "lobby", which lasts for ten seconds.
func openLobby(t *testing.T, conn *grpc.ClientConn) (grpc.ClientStream, error) {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "room", "lobby"), 10*time.Second)
	t.Cleanup(cancel)
	return conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/names.Names/Ask")
}

// askLobby sends the messages on a new stream, one per second, and returns the last response. The stream stays open.
func askLobby(t *testing.T, conn *grpc.ClientConn, messages ...string) (node string, _ error) {
	stream, err := openLobby(t, conn)
	if err != nil {
		return "", err
	}
	var response text
	for _, message := range messages {
		_ = stream.SendMsg(&text{Value: message}) // RecvMsg returns the reason for a failure.
		if err := stream.RecvMsg(&response); err != nil {
			return "", err
		}
		time.Sleep(time.Second)
	}
	return response.Value, nil
}

func TestGRPC_StreamIsRoutedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newNamingCluster(t, roomOf)
		owner := ownerOf(t, c, "lobby")
		elsewhere := "lobby"
		for i := 0; ownerOf(t, c, elsewhere) == owner; i++ {
			elsewhere = fmt.Sprint("room-", i)
		}
		for node := range c.Len() {
			got, err := askLobby(t, dialPlain(t, c, c.App(node)), "lobby", elsewhere)
			if want := c.Node(owner).GetMyNodeID(); got != want {
				t.Errorf("through node %d: got %q and %v, want %s", node, got, err, want)
			}
		}
	})
}

func TestGRPC_LargeMessageNeedsItsKeyInMetadata(t *testing.T) {
	const size = 2 << 20
	fromMessage := func(r *http.Request) string {
		if _, err := io.CopyN(io.Discard, r.Body, size); err != nil {
			return ""
		}
		return "lobby"
	}
	keyFuncs := map[codes.Code]func(*http.Request) string{codes.OK: roomOf, codes.ResourceExhausted: fromMessage}
	for want, keyOf := range keyFuncs {
		t.Run(want.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newNamingCluster(t, keyOf)
				for node := range c.Len() {
					_, err := askLobby(t, dialPlain(t, c, c.App(node)), strings.Repeat("x", size))
					if status.Code(err) != want {
						t.Errorf("through node %d: got %v, want %v", node, err, want)
					}
				}
			})
		})
	}
}

// tryServer runs serve on a node, and returns the first error of two overlapping streams that each take four seconds.
func tryServer(t *testing.T, serve func(*clusterkit.ClusterKit, net.Listener) error) error {
	const addr = "10.0.0.1:9080"
	c := clustertest.NewCluster(t, 1, func(*clusterkit.ClusterKit) string { return addr })
	listener, err := c.Network(0).Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() { _ = serve(c.Node(0), listener) }()
	conn := dialPlain(t, c, addr)
	start := time.Now()
	for range 2 {
		if _, err := askLobby(t, conn, "a", "b", "c", "d"); err != nil {
			return err
		}
	}
	if took := time.Since(start); took > 10*time.Second {
		return fmt.Errorf("the second stream has waited for the first: both took %v", took)
	}
	return nil
}

// Each option here makes the calls fail if it has an effect. The control is grpc-go's own server.
func TestGRPC_RouteIgnoresTheOptionsOfConnections(t *testing.T) {
	refuse := func(any, grpc.ServerStream, *grpc.StreamServerInfo, grpc.StreamHandler) error {
		return status.Error(codes.PermissionDenied, "refused")
	}
	shortLived := keepalive.ServerParameters{MaxConnectionAge: time.Second / 2, MaxConnectionAgeGrace: time.Second / 2}
	for name, tc := range map[string]struct {
		option         grpc.ServerOption
		native, routed bool // whether the calls fail
	}{
		"none":                 {grpc.EmptyServerOption{}, false, false},
		"StreamInterceptor":    {grpc.StreamInterceptor(refuse), true, true},
		"MaxRecvMsgSize":       {grpc.MaxRecvMsgSize(1), true, true},
		"MaxSendMsgSize":       {grpc.MaxSendMsgSize(1), true, true},
		"KeepaliveParams":      {grpc.KeepaliveParams(shortLived), true, false},
		"MaxConcurrentStreams": {grpc.MaxConcurrentStreams(1), true, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				native := tryServer(t, func(ck *clusterkit.ClusterKit, l net.Listener) error {
					server := newNamingServer(ck, tc.option)
					defer server.Stop()
					return server.Serve(l)
				})
				routed := tryServer(t, func(ck *clusterkit.ClusterKit, l net.Listener) error {
					route := workload.Route(ck, "names", roomOf, newNamingServer(ck, tc.option))
					return ck.Serve(&http.Server{Handler: route, Protocols: plainHTTP2()}, l)
				})
				if (native != nil) != tc.native || (routed != nil) != tc.routed {
					t.Errorf("got %v from grpc-go's server and %v from a route, want failures: %t and %t",
						native, routed, tc.native, tc.routed)
				}
			})
		})
	}
}

func plainHTTP2() *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols
}

func TestGRPC_NeedsPlainHTTP2(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		err := tryServer(t, func(ck *clusterkit.ClusterKit, l net.Listener) error {
			return ck.Serve(&http.Server{Handler: workload.Route(ck, "names", roomOf, newNamingServer(ck))}, l)
		})
		if !strings.Contains(fmt.Sprint(err), "frame too large") {
			t.Errorf("got %v, want the error \"frame too large\"", err)
		}
	})
}

func TestGRPC_HTTPServerControlsTheConnections(t *testing.T) {
	for name, tc := range map[string]struct {
		server  *http.Server
		wantErr string
	}{
		"harmless timeouts":    {&http.Server{ReadHeaderTimeout: time.Second, IdleTimeout: time.Second}, "<nil>"},
		"ReadTimeout":          {&http.Server{ReadTimeout: time.Second / 2}, "rpc error"},
		"WriteTimeout":         {&http.Server{WriteTimeout: time.Second / 2}, "rpc error"},
		"MaxConcurrentStreams": {&http.Server{HTTP2: &http.HTTP2Config{MaxConcurrentStreams: 1}}, "has waited"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				err := tryServer(t, func(ck *clusterkit.ClusterKit, l net.Listener) error {
					tc.server.Protocols = plainHTTP2()
					tc.server.Handler = workload.Route(ck, "names", roomOf, newNamingServer(ck))
					return ck.Serve(tc.server, l)
				})
				if !strings.Contains(fmt.Sprint(err), tc.wantErr) {
					t.Errorf("got %v, want %q", err, tc.wantErr)
				}
			})
		})
	}
}
