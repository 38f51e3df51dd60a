package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func fixedNow() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC) }

const (
	initialSnapshot = `{"version":7,"snapshot":true,"cluster":{"id":"c","name":"prod"},
"nodes":[{"id":"a","ip":"a:1","status":"active","uuid":"ua","incarnation":1,"weight":1},{"id":"b","ip":"b:1","status":"active","uuid":"ub","incarnation":1,"weight":1}],
"partitions":[{"id":"partition-0","primary_node":"a","epoch":1,"state":"healthy","replicas":[{"node":"a","state":"in_sync"},{"node":"b","state":"in_sync"}]},
{"id":"partition-1","primary_node":"b","epoch":1,"state":"healthy","replicas":[{"node":"b","state":"in_sync"}]}]}`
	failoverEvent = `{"version":8,"since":7,"cluster":{"id":"c","name":"prod"},
"changes":["a is down: its process exited","partition-0 failed over (a → b)"],
"nodes":[{"id":"a","ip":"a:1","status":"down","down_reason":"crash","uuid":"ua","incarnation":1,"weight":1}],
"partitions":[{"id":"partition-0","primary_node":"b","epoch":2,"state":"degraded","replicas":[{"node":"a","state":"learner"},{"node":"b","state":"in_sync"}],
"move":{"from":"","to":"a","stage":"prepare","reason":"heal"}}]}`
	laterSnapshot = `{"version":12,"snapshot":true,"cluster":{"id":"c","name":"prod"},
"nodes":[{"id":"b","ip":"b:1","status":"active","uuid":"ub","incarnation":2,"weight":3},{"id":"c","ip":"c:1","status":"active","uuid":"uc","incarnation":1,"weight":1}],
"partitions":[{"id":"partition-0","primary_node":"b","epoch":2,"state":"healthy","replicas":[{"node":"b","state":"in_sync"}]},
{"id":"partition-1","primary_node":"b","epoch":1,"state":"healthy","replicas":[{"node":"b","state":"in_sync"}]}]}`
)

// The events describe a failover, and then a snapshot that follows a gap in the stream.
func TestChangePrinter_PrintsOneLinePerChange(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	printer := &changePrinter{out: &out, now: fixedNow}
	for _, e := range []serverEvent{
		{"7", "topology", []byte(initialSnapshot)},
		{"", "leader", []byte(`{"leader_id":"a","term":2}`)},
		{"8", "topology", []byte(failoverEvent)},
		{"", "leader", []byte(`{"leader_id":"","term":2}`)},
		{"", "leader", []byte(`{"leader_id":"b","term":3}`)},
		{"8", "topology", []byte(failoverEvent)},             // duplicate
		{"", "leader", []byte(`{"leader_id":"b","term":3}`)}, // duplicate
		{"", "failover", []byte(`{"node":"a","version":8,"text":"a: reassigned","served_seconds":null}`)},
		{"", "failover", []byte(`{"node":"a","version":8,"text":"a: offline","refusing_count":2}`)},
		{"", "failover", []byte(`{"node":"a","version":8,"text":"a: fewer are offline","refusing_count":1}`)},
		{"", "failover", []byte(`{"node":"a","version":8,"text":"a: served again after 21ms","served_seconds":0.021}`)},
		{"", "failover", []byte(`{"node":"a","version":8,"text":"a: served again after 21ms","served_seconds":0.021}`)}, // duplicate
		{"", "failover", []byte(`{"version":8,"text":"no quorum so far","detected_seconds":0.4}`)},
		{"", "failover", []byte(`{"version":8,"text":"no quorum for 8s","served_seconds":9}`)},
		{"12", "topology", []byte(laterSnapshot)},
		{"", "unknown-type", []byte(`{}`)},
	} {
		if err := printer.handleEvent(e); err != nil {
			t.Fatal(err)
		}
	}
	want := `03:04:05.006 v7 prod: 2 nodes (2 active); 2 partitions (2 healthy)
03:04:05.006 - a is the leader (term 2)
03:04:05.006 v8 a is down: its process exited
03:04:05.006 v8 partition-0 failed over (a → b)
03:04:05.006 - no leader is known (term 2)
03:04:05.006 - b is the leader (term 3)
03:04:05.006 v8 failover of a: offline
03:04:05.006 v8 failover of a: served again after 21ms
03:04:05.006 v8 no quorum so far
03:04:05.006 v8 no quorum for 8s
03:04:05.006 v12 prod: 2 nodes (2 active); 2 partitions (2 healthy)
`
	if got := out.String(); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	if printer.lastEventID != "12" {
		t.Errorf("lastEventID = %q, want 12", printer.lastEventID)
	}
	if err := printer.handleEvent(serverEvent{"13", "topology", []byte(`[]`)}); !errors.Is(err, errEventFormat) {
		t.Errorf("malformed event: got %v, want errEventFormat", err)
	}
}

func TestReadEvents_ParsesServerSentEvents(t *testing.T) {
	t.Parallel()
	var got []string
	lineCount := 0
	err := readEvents(strings.NewReader("retry: 1000\n\n: hello\nid: 7\nevent: a\ndata: 1\ndata:2\n\nevent: "+
		"no data\n\ndata: x\n\ndata: cut"),
		func() { lineCount++ }, func(e serverEvent) error {
			got = append(got, fmt.Sprintf("%s|%s|%s", e.id, e.name, e.data))
			return nil
		})
	if !errors.Is(err, io.ErrUnexpectedEOF) || lineCount != 13 {
		t.Errorf("got %v after %d lines, want io.ErrUnexpectedEOF after 13", err, lineCount)
	}
	const want = "7|a|1\n2 ||x"
	if s := strings.Join(got, " "); s != want {
		t.Errorf("events = %q, want %q", s, want)
	}
	stop := errors.New("stop")
	if err := readEvents(strings.NewReader("data: 1\n\n"), func() {},
		func(serverEvent) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("got %v, want the error of the callback", err)
	}
}

// lockedBuffer is a bytes.Buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// The server closes the first stream. The client must reconnect with Last-Event-ID.
func TestWatch_ResumesAfterDisconnect(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	lastEventIDs := make(chan string, 8)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		last := r.Header.Get("Last-Event-ID")
		lastEventIDs <- last
		if last == "" {
			data := strings.ReplaceAll(initialSnapshot, "\n", "")
			_, _ = fmt.Fprintf(w, "id: 7\nevent: topology\ndata: %s\n\n", data)
			return
		}
		_, _ = fmt.Fprintf(w, "id: 8\nevent: topology\ndata: %s\n\n", strings.ReplaceAll(failoverEvent, "\n", ""))
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	defer s.Close()
	var out, stderr lockedBuffer
	done := make(chan int, 1)
	go func() { done <- run(ctx, []string{"watch", "--addr", s.Listener.Addr().String()}, &out, &stderr) }()
	firstID := <-lastEventIDs
	secondID := <-lastEventIDs
	if firstID != "" || secondID != "7" {
		t.Errorf("Last-Event-ID = %q, then %q; want none, then 7", firstID, secondID)
	}
	deadline := time.After(10 * time.Second)
	for !strings.Contains(out.String(), "v8 partition-0") {
		select {
		case <-deadline:
			t.Fatalf("timed out waiting for version 8:\n%s", out.String())
		case <-time.After(time.Millisecond):
		}
	}
	cancel()
	if code := <-done; code != exitOK {
		t.Errorf("exit %d, want %d", code, exitOK)
	}
	if got := strings.Count(stderr.String(), "retrying"); got != 1 {
		t.Errorf("got %d reconnect messages, want 1: %s", got, stderr.String())
	}
	if strings.Contains(out.String(), "v8 b") || strings.Count(out.String(), "prod:") != 1 {
		t.Errorf("output repeats unchanged state:\n%s", out.String())
	}
}

// newPipeClient returns a client that connects through net.Pipe. serve handles the server end of each connection.
func newPipeClient(t *testing.T, serve func(net.Conn)) apiClient {
	u, err := url.Parse("http://node:8080")
	if err != nil {
		t.Fatal(err)
	}
	return apiClient{Addr: address{base: u}, dial: func(context.Context, string, string) (net.Conn, error) {
		clientEnd, serverEnd := net.Pipe()
		go serve(serverEnd)
		return clientEnd, nil
	}}
}

// Requests must time out if a node accepts the connection and then hangs.
func TestAPIClient_TimesOutOnHungNode(t *testing.T) {
	hang := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	get := func(a apiClient, ctx context.Context) error { return a.get(ctx, "nodes", nil, new(any)) }
	stream := func(a apiClient, ctx context.Context) error { return a.streamEvents(ctx, "", nil) }
	tests := map[string]struct {
		serve   func(net.Conn)
		request func(apiClient, context.Context) error
		timeout time.Duration
		want    string
	}{
		"no response": {hang, get, responseTimeout, "cannot be reached"},
		"partial response": {func(c net.Conn) {
			_, _ = http.ReadRequest(bufio.NewReader(c))
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 9\r\n\r\n{")
			hang(c)
		}, get, responseTimeout, "read response"},
		"no stream response": {hang, stream, responseTimeout, "cannot be reached"},
		"idle stream": {func(c net.Conn) {
			_, _ = http.ReadRequest(bufio.NewReader(c))
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
			for range 3 { // each heartbeat resets the idle timeout
				time.Sleep(streamIdleTimeout - time.Second)
				_, _ = io.WriteString(c, ": still here\n\n")
			}
			hang(c)
		}, stream, 4 * streamIdleTimeout, errStreamIdle.Error()},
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
