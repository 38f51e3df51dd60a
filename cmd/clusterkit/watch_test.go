package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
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
	for _, e := range []struct {
		ID, Name string
		Data     []byte
	}{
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
	malformed := adminclient.Event{ID: "13", Name: "topology", Data: []byte(`[]`)}
	if err := printer.handleEvent(malformed); !errors.Is(err, errEventFormat) {
		t.Errorf("malformed event: got %v, want errEventFormat", err)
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
