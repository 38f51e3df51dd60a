package tablehttp

import (
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// slowClient completes a write when the test takes it from writes. After gone is closed, writes fail.
type slowClient struct {
	*httptest.ResponseRecorder
	writes chan string
	gone   chan struct{}
}

func (c slowClient) Write(b []byte) (int, error) {
	select {
	case c.writes <- string(b):
		return len(b), nil
	case <-c.gone:
		return 0, io.ErrClosedPipe
	}
}

// runStream runs a test with a stream whose writer waits in its first heartbeat.
func runStream(t *testing.T, test func(*testing.T, *eventStream, slowClient)) {
	bubble.Test(t, func(t *testing.T) {
		stream := newEventStream(t.Context(), 1<<20)
		client := slowClient{httptest.NewRecorder(), make(chan string), make(chan struct{})}
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stream.close()
		writer.Go(func() { stream.writeTo(client) })
		test(t, stream, client)
	})
}

func sendData(t *testing.T, stream *eventStream, cursor watch.Cursor, data string) {
	if err := stream.send(cursor, func(b []byte) []byte { return fmt.Appendf(b, "data: %s\n", data) }); err != nil {
		t.Error(err)
	}
}

func TestEventStream_WritesReadyEventsTogetherAndALoneOneImmediately(t *testing.T) {
	for _, partitions := range []int{1, 128, 129, 4096} {
		runStream(t, func(t *testing.T, stream *eventStream, client slowClient) {
			var cursors [4]watch.Cursor
			var ids [len(cursors)]string
			for i := range cursors {
				cursors[i] = cursorWithWrites(partitions, 1000<<i)
				ids[i] = "id: " + idOf(cursors[i], 1<<20) + "\n"
			}
			if partitions > 128 {
				ids[0] = ""
			}
			sendData(t, stream, cursors[0], "a")
			sendData(t, stream, cursors[1], "b")
			sendData(t, stream, watch.Cursor{}, "no cursor")
			sendData(t, stream, cursors[2], "c")
			<-client.writes
			want := "data: a\n" + ids[0] + "\ndata: b\n" + ids[1] + "\ndata: no cursor\n\ndata: c\n" + ids[2] + "\n"
			if got := <-client.writes; got != want {
				t.Errorf("%d partitions: got %.300q, want %.300q", partitions, got, want)
			}
			sendData(t, stream, cursors[3], "alone")
			synctest.Wait()
			select {
			case got := <-client.writes:
				if want := "data: alone\n" + ids[3] + "\n"; got != want {
					t.Errorf("%d partitions: got %.300q, want %.300q", partitions, got, want)
				}
			default:
				t.Errorf("%d partitions: a lone event waits", partitions)
				close(client.gone)
			}
		})
	}
}

func TestEventStream_HoldsTheWatchWhileItsClientDoesNotRead(t *testing.T) {
	runStream(t, func(t *testing.T, stream *eventStream, client slowClient) {
		const events, eventBytes = 200, 1000
		sent := make(chan struct{}, events)
		var sender sync.WaitGroup
		sender.Go(func() {
			for range events {
				sendData(t, stream, watch.Cursor{}, strings.Repeat("x", eventBytes-len("data: \n\n")))
				sent <- struct{}{}
			}
		})
		<-client.writes
		synctest.Wait()
		if want := maxUnsentBytes / eventBytes; len(sent) != want {
			t.Errorf("the watch has sent %d events, want %d", len(sent), want)
		}
		close(client.gone)
		sender.Wait() // A failed write releases the watch.
	})
}
