package adminclient

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestReadEvents_ParsesServerSentEvents(t *testing.T) {
	t.Parallel()
	var got []string
	err := ReadEvents(strings.NewReader("retry: 1000\n\n: hello\nid: 7\nevent: a\ndata: 1\ndata:2\n\nevent: "+
		"no data\n\ndata: x\n\ndata: cut"),
		func(e Event) error {
			got = append(got, fmt.Sprintf("%s|%s|%s", e.ID, e.Name, e.Data))
			return nil
		})
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want io.ErrUnexpectedEOF", err)
	}
	const want = "7|a|1\n2 ||x"
	if s := strings.Join(got, " "); s != want {
		t.Errorf("events = %q, want %q", s, want)
	}
	stop := errors.New("stop")
	if err := ReadEvents(strings.NewReader("data: 1\n\n"),
		func(Event) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("got %v, want the error of the callback", err)
	}
}

// newPipeClient returns a client that connects through net.Pipe. serve handles the server end of each connection.
func newPipeClient(t *testing.T, serve func(net.Conn)) Client {
	u, err := url.Parse("http://node:8080")
	if err != nil {
		t.Fatal(err)
	}
	return Client{Addr: Address{Base: u}, Dial: func(context.Context, string, string) (net.Conn, error) {
		clientEnd, serverEnd := net.Pipe()
		go serve(serverEnd)
		return clientEnd, nil
	}}
}

// Requests must time out if a node accepts the connection and then hangs.
func TestClient_TimesOutOnHungNode(t *testing.T) {
	hang := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	get := func(a Client, ctx context.Context) error { return a.Get(ctx, "nodes", nil, new(any)) }
	stream := func(a Client, ctx context.Context) error { return a.StreamEvents(ctx, "", nil) }
	tests := map[string]struct {
		serve   func(net.Conn)
		request func(Client, context.Context) error
		timeout time.Duration
		want    string
	}{
		"no response": {hang, get, ResponseTimeout, "cannot be reached"},
		"partial response": {func(c net.Conn) {
			_, _ = http.ReadRequest(bufio.NewReader(c))
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{")
			hang(c)
		}, get, ResponseTimeout, "read response"},
		"no stream response": {hang, stream, ResponseTimeout, "cannot be reached"},
		"idle stream": {func(c net.Conn) {
			_, _ = http.ReadRequest(bufio.NewReader(c))
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
			for range 3 { // each heartbeat resets the idle timeout
				time.Sleep(StreamIdleTimeout - time.Second)
				_, _ = io.WriteString(c, ": still here\n\n")
			}
			hang(c)
		}, stream, 4 * StreamIdleTimeout, ErrStreamIdle.Error()},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				start := time.Now()
				err := tt.request(newPipeClient(t, tt.serve), t.Context())
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, want %q", err, tt.want)
				}
				if d := time.Since(start); d > tt.timeout || d < tt.timeout/2 {
					t.Errorf("timed out after %v, want between %v and %v", d, tt.timeout/2, tt.timeout)
				}
			})
		})
	}
}
