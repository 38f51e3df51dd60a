package interop

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

type text = wrapperspb.StringValue

// newRoomService returns a Connect service that runs on the owner of the header "Room". Each response starts
// with the ID of that node.
func newRoomService(ck *clusterkit.ClusterKit) http.Handler {
	reply := func(request *text) *text { return wrapperspb.String(ck.GetMyNodeID() + request.Value) }
	mux := http.NewServeMux()
	mux.Handle("/rooms.v1.Rooms/Say", connect.NewUnaryHandler("/rooms.v1.Rooms/Say",
		func(_ context.Context, request *connect.Request[text]) (*connect.Response[text], error) {
			if request.Msg.Value == "" {
				return nil, connect.NewError(connect.CodeInvalidArgument, errors.New("the text is empty"))
			}
			response := connect.NewResponse(reply(request.Msg))
			response.Trailer().Set("Cost", "1")
			return response, nil
		}))
	mux.Handle("/rooms.v1.Rooms/Listen", connect.NewServerStreamHandler("/rooms.v1.Rooms/Listen",
		func(ctx context.Context, request *connect.Request[text], stream *connect.ServerStream[text]) error {
			if err := stream.Send(reply(request.Msg)); err != nil {
				return err
			}
			<-ctx.Done()
			return connect.NewError(connect.CodeUnavailable, context.Cause(ctx))
		}))
	mux.Handle("/rooms.v1.Rooms/Talk", connect.NewBidiStreamHandler("/rooms.v1.Rooms/Talk",
		func(_ context.Context, stream *connect.BidiStream[text, text]) error {
			for {
				request, err := stream.Receive()
				if errors.Is(err, io.EOF) {
					return nil
				}
				if err == nil {
					err = stream.Send(reply(request))
				}
				if err != nil {
					return err
				}
			}
		}))
	return workload.Route(ck, "rooms", roomOf, mux)
}

func roomOf(r *http.Request) string { return r.Header.Get("Room") }

// ownerOf returns the index of the node that owns a key.
func ownerOf[A any](t *testing.T, c *clustertest.Cluster[A], key string) int {
	t.Helper()
	for i := range c.Len() {
		if p, _ := c.Node(i).GetPartition(key); c.Node(i).IsPrimary(p) {
			return i
		}
	}
	t.Fatalf("%s has no owner", key)
	return 0
}

func lobbyRequest(value string) *connect.Request[text] {
	request := connect.NewRequest(wrapperspb.String(value))
	request.Header().Set("Room", "lobby")
	return request
}

func TestConnect_CallsRunOnTheOwner(t *testing.T) {
	for name, protocol := range map[string]struct {
		option connect.ClientOption
		http2  bool
	}{
		"Connect over HTTP1":  {connect.WithProtoJSON(), false},
		"gRPC-Web over HTTP1": {connect.WithGRPCWeb(), false},
		"Connect over HTTP2":  {connect.WithSendGzip(), true},
		"gRPC":                {connect.WithGRPC(), true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				c := clustertest.NewCluster(t, 3, newRoomService)
				owner := ownerOf(t, c, "lobby")
				ownerID := c.Node(owner).GetMyNodeID()
				clientFor := func(node int, method string) *connect.Client[text, text] {
					url, client := serve(c, node, protocol.http2)
					return connect.NewClient[text, text](client, url+"/rooms.v1.Rooms/"+method, protocol.option)
				}
				for node := range c.Len() {
					checkUnary(ctx, t, clientFor(node, "Say"), ownerID)
					if protocol.http2 {
						checkBidiStream(ctx, t, clientFor(node, "Talk"), ownerID)
					}
				}

				stream, err := clientFor((owner+1)%3, "Listen").CallServerStream(ctx, lobbyRequest("!"))
				if err != nil {
					t.Fatal(err)
				}
				defer stream.Close()
				if !stream.Receive() || stream.Msg().Value != ownerID+"!" {
					t.Fatalf("the stream delivered %v: %v", stream.Msg(), stream.Err())
				}
				if err := c.Node(owner).Stop(); err != nil {
					t.Error(err)
				}
				if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeUnavailable {
					t.Errorf("after the move, the stream has the error %v", stream.Err())
				}
			})
		})
	}
}

func checkUnary(ctx context.Context, t *testing.T, client *connect.Client[text, text], owner string) {
	t.Helper()
	response, err := client.CallUnary(ctx, lobbyRequest("!"))
	if err != nil || response.Msg.Value != owner+"!" || response.Trailer().Get("Cost") != "1" {
		t.Errorf("got %+v, want a response with a trailer from %s: %v", response, owner, err)
	}
	if _, err := client.CallUnary(ctx, lobbyRequest("")); connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("the handler's error arrived as %v", err)
	}
}

func checkBidiStream(ctx context.Context, t *testing.T, client *connect.Client[text, text], owner string) {
	t.Helper()
	stream := client.CallBidiStream(ctx)
	defer stream.CloseResponse()
	stream.RequestHeader().Set("Room", "lobby")
	for _, value := range []string{"a", "b"} {
		sendErr := stream.Send(wrapperspb.String(value))
		got, err := stream.Receive()
		if got.GetValue() != owner+value {
			t.Errorf("sent %q and received %v: %v", value, got, errors.Join(sendErr, err))
		}
	}
	closeErr := stream.CloseRequest()
	if _, err := stream.Receive(); closeErr != nil || !errors.Is(err, io.EOF) {
		t.Errorf("the stream ended with %v", errors.Join(closeErr, err))
	}
}

// serve returns the URL of a node's handler, and a client that speaks only HTTP/1.1 or only HTTP/2.
func serve[A http.Handler](c *clustertest.Cluster[A], node int, http2 bool) (string, *http.Client) {
	var protocols http.Protocols
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	client := c.HTTPClient()
	client.Transport.(*http.Transport).Protocols = &protocols
	return "http://" + clustertest.Serve(c.Node(node), c.App(node)), client
}
