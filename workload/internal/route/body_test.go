package route

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// http.MaxBytesReader changes the response's header from within Read, and the transport reads on other goroutines.
func TestRequestBody_IsNotReadDuringAPause(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		source, upload := io.Pipe()
		body := requestBody{spawn: func(read func()) { go read() }}
		body.attach(new(http.Request), httptest.NewRequest("POST", "/", source))
		ended := make(chan error)
		go func() {
			_, err := io.ReadAll(&body)
			ended <- err
		}()
		wantPauseAfter := func(want time.Duration) {
			synctest.Wait()
			started := time.Now()
			body.pause(t.Context(), true, func() { _ = upload.CloseWithError(os.ErrDeadlineExceeded) })
			if waited := time.Since(started); waited != want {
				t.Errorf("the pause has begun after %v, want %v", waited, want)
			}
		}

		var sent atomic.Int32
		time.AfterFunc(time.Millisecond, func() {
			for range 2 {
				_, _ = upload.Write([]byte{0})
				sent.Add(1)
			}
		})
		wantPauseAfter(time.Millisecond)
		if synctest.Wait(); sent.Load() != 1 {
			t.Errorf("%d bytes have been read, want only the one before the pause", sent.Load())
		}

		body.endTurn()
		wantPauseAfter(stallTimeout)
		if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) || sent.Load() != 2 {
			t.Errorf("the body has ended with %v after %d bytes", err, sent.Load())
		}
	})
}

// With the race detector, this test fails if the relay uses the response while the limit does.
func TestRelay_TakesTurnsWithALimitedBody(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		e := &exchange{client: w, request: r, body: requestBody{spawn: func(read func()) { go read() }}}
		e.body.attach(new(http.Request), r)
		var transport sync.WaitGroup
		defer transport.Wait()
		defer e.body.Close()
		transport.Go(func() { _, _ = io.ReadAll(&e.body) })
		from := &http.Response{StatusCode: http.StatusForbidden, Body: io.NopCloser(strings.NewReader("no"))}
		e.tracked = new(inflight.Request)
		e.relay(r.Context(), from)
	}
	server := httptest.NewServer(http.MaxBytesHandler(http.HandlerFunc(handler), 3))
	defer server.Close()
	for range 20 {
		response, err := server.Client().Post(server.URL, "text/plain", strings.NewReader("text"))
		if err != nil {
			t.Fatal(err)
		}
		if body, err := io.ReadAll(response.Body); string(body) != "no" || err != nil {
			t.Errorf("got %q and %v", body, err)
		}
		_ = response.Body.Close()
	}
}
