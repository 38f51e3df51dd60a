package routetest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// exchange uses an entry, and describes all that the client has received.
type exchange func(context.Context, entry) string

const (
	clientTrace = "0af7651916cd43dd8448eb211c80319c"
	clientSpan  = "b7ad6b7169203331"
	brokenBody  = "the body broke"
)

var exchanges = []struct {
	name string
	only string // the version of HTTP, or "" for both
	run  exchange
	want []string // parts of the description, so that two equal failures do not pass
}{
	{name: "request", run: get("describe?a=%20;b", "Te: trailers", "Clusterkit-Route: key=other"), want: []string{
		`room=lobby tenant=<nil> chi="" gorilla=map[] left=unlimited`, "traced=true child=true",
	}},
	{name: "trace", want: []string{"trace=" + clientTrace, "state=a=1 below the entry=true", "baggage=plan=free"},
		run: get("describe", "Traceparent: 00-"+clientTrace+"-"+clientSpan+"-01",
			"Tracestate: a=1", "Baggage: plan=free")},
	{name: "ignored upgrade", only: "HTTP/1", want: []string{"Upgrade:[other]"},
		run: get("describe", "Connection: Upgrade", "Upgrade: other")},
	{name: "body", want: []string{"length=4", "body=text"},
		run: send("PUT", "describe", func() io.Reader { return strings.NewReader("text") }, "Expect: 100-continue")},
	{name: "streamed body", run: send("POST", "describe", slowBody(2)), want: []string{"length=-1", "body=xx"}},
	{name: "deadline", run: get("describe?timeout=7s"), want: []string{"left=7s"}},
	{name: "expired deadline", run: get("wait?timeout=2s"), want: []string{"418", "deadline exceeded"}},
	{name: "compressed page", run: get("page"), want: []string{"compressed=true", "text/html", "outer=1 inner=2"}},
	{name: "plain page", run: get("page", "Accept-Encoding: identity"), want: []string{"compressed=false", "private"}},
	{name: "file", run: get("file"), want: []string{"compressed=true"}},
	{name: "range", run: get("file", "Range: bytes=2-4"), want: []string{"206", "Content-Length:[3]", "234"}},
	{name: "HEAD", run: send("HEAD", "file", nil), want: []string{"Content-Length:[10000]"}},
	{name: "no content", run: get("empty"), want: []string{"204"}},
	{name: "suppressed header", run: get("untyped"), want: []string{"<html>"}},
	{name: "trailers", run: get("trailers"), want: []string{"Declared:[1] Undeclared:[2]"}},
	{name: "write timeout", run: get("events"), want: []string{"data: 2", brokenBody}},
	{name: "write deadline lifted", run: get("events?lift"), want: []string{"data: 3\n\n<nil>"}},
	{name: "read deadline lifted", run: send("POST", "describe?lift", slowBody(15)),
		want: []string{"body=" + strings.Repeat("x", 15)}},
	{name: "chi inside", run: get("chi"), want: []string{"in lobby"}},
	{name: "gorilla/mux inside", run: get("gorilla"), want: []string{"in lobby"}},
	{name: "WebSocket", only: "HTTP/1", run: chat, want: []string{"chat lobbyxxx", "StatusPolicyViolation"}},
	{name: "grpc-go", only: "HTTP/2", run: checkHealth, want: []string{"SERVING", "NotFound"}},
	{name: "Connect", run: call(connect.WithProtoJSON()), want: callResults},
	{name: "gRPC-Web", run: call(connect.WithGRPCWeb()), want: callResults},
	{name: "gRPC", only: "HTTP/2", run: call(connect.WithGRPC()), want: callResults},
}

var callResults = []string{"hello in 8s 1", "not_found: no text", "2 messages, aborted: enough"}

func get(action string, headers ...string) exchange { return send("GET", action, nil, headers...) }

// send returns an exchange of plain HTTP. Headers have the form "Name: value".
func send(method, action string, body func() io.Reader, headers ...string) exchange {
	return func(ctx context.Context, e entry) string {
		var content io.Reader
		if body != nil {
			content = body()
		}
		request, err := http.NewRequestWithContext(ctx, method, baseURL+"/rooms/lobby/"+action, content)
		if err != nil {
			return err.Error()
		}
		for _, header := range headers {
			name, value, _ := strings.Cut(header, ": ")
			request.Header.Add(name, value)
		}
		started := time.Now()
		response, err := e.client.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		waited := time.Since(started).Truncate(time.Second)
		received, err := io.ReadAll(response.Body)
		outcome := "<nil>"
		if err != nil {
			outcome, received = brokenBody, received[:min(len(received), 100)]
		}
		response.Header.Del("Date")
		return fmt.Sprintf("%d after %v %v %v compressed=%t close=%t\n%s%s", response.StatusCode, waited,
			response.Header, response.Trailer, response.Uncompressed, response.Close, received, outcome)
	}
}

// slowBody returns a body that yields one byte each second.
func slowBody(size int64) func() io.Reader {
	return func() io.Reader { return io.LimitReader(slowReader{}, size) }
}

type slowReader struct{}

func (slowReader) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return copy(p, "x"), nil
}

func chat(ctx context.Context, e entry) string {
	conn, response, err := websocket.Dial(ctx, baseURL+"/rooms/lobby/socket",
		&websocket.DialOptions{HTTPClient: e.client, Subprotocols: []string{"chat"}})
	if err != nil {
		return err.Error()
	}
	defer func() { _ = conn.CloseNow() }()
	conn.SetReadLimit(-1)
	time.Sleep(2 * serverTimeout)
	writeErr := conn.Write(ctx, websocket.MessageText, []byte(strings.Repeat("x", 100_000)))
	_, message, readErr := conn.Read(ctx)
	_, _, end := conn.Read(ctx)
	return fmt.Sprintf("%s %.8s %d %v %v %v %v",
		conn.Subprotocol(), message, len(message), response.Header["Set-Cookie"], writeErr, readErr, end)
}

func checkHealth(ctx context.Context, e entry) string {
	conn, err := grpc.NewClient("passthrough:///service",
		grpc.WithContextDialer(e.dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	var description strings.Builder
	for _, service := range []string{"", "other"} {
		var header, trailer metadata.MD
		response, err := grpc_health_v1.NewHealthClient(conn).Check(ctx,
			&grpc_health_v1.HealthCheckRequest{Service: service}, grpc.Header(&header), grpc.Trailer(&trailer))
		fmt.Fprintln(&description, response.GetStatus(), map[string][]string(header), map[string][]string(trailer), err)
	}
	return description.String()
}

// call returns an exchange of unary and streaming calls with the client of Connect.
func call(protocol connect.ClientOption) exchange {
	return func(ctx context.Context, e entry) string {
		ctx, cancel := context.WithTimeout(ctx, 8*time.Second)
		defer cancel()
		hello := wrapperspb.String("hello")
		say := connect.NewClient[text, text](e.client, baseURL+"/rooms/lobby/say", protocol)
		response, err := say.CallUnary(ctx, connect.NewRequest(hello))
		if err != nil {
			return err.Error()
		}
		_, refusal := say.CallUnary(ctx, connect.NewRequest(new(text)))
		stream, err := connect.NewClient[text, text](e.client, baseURL+"/rooms/lobby/listen", protocol).
			CallServerStream(ctx, connect.NewRequest(hello))
		if err != nil {
			return err.Error()
		}
		defer stream.Close()
		messages := 0
		for stream.Receive() {
			messages++
		}
		return fmt.Sprintf("%s %s, %v, %d messages, %v",
			response.Msg.Value, response.Trailer().Get("Cost"), refusal, messages, stream.Err())
	}
}
