package route

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var errMoved = errors.New("the key has moved")

// respond runs a handler as the owner does. The handler may interrupt its own request.
func respond(w http.ResponseWriter, r *http.Request, handler func(http.ResponseWriter, func())) *inflight.Request {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	res := newResponse(w, r.WithContext(ctx), new(inflight.Request))
	defer res.release()
	handler(res, func() { cancel(errMoved) })
	res.finish()
	return res.tracked
}

const oneMessage = "\x00\x00\x00\x00\x01a"

func TestResponse_DetectsStreams(t *testing.T) {
	tests := map[string]struct {
		header, body string
		flushes      bool
		staysOpen    time.Duration
		want         bool
	}{
		"flushed text":            {"", "a", true, time.Second, true},
		"events":                  {"Content-Type:text/event-stream", "", true, time.Second, true},
		"gRPC stream":             {"Content-Type:application/grpc", oneMessage, true, time.Second, true},
		"unary call":              {"Content-Type:application/grpc", oneMessage, true, time.Millisecond, false},
		"header of a unary call":  {"Content-Type:application/grpc", "", true, time.Second, false},
		"large response":          {"", strings.Repeat("a", 1<<20), false, time.Second, false},
		"compressed and flushed":  {"Content-Encoding:gzip", "a", true, time.Second, false},
		"flushed with its length": {"Content-Length:1", "a", true, time.Second, false},
		"download":                {"Content-Disposition:attachment", "a", true, time.Second, false},
	}
	for name, test := range tests {
		bubble.Test(t, func(t *testing.T) {
			request := httptest.NewRequest("GET", "/", nil)
			request.Header.Set("Upgrade", "h2c")
			tracked := respond(httptest.NewRecorder(), request, func(w http.ResponseWriter, _ func()) {
				addHeaderLine(w.Header(), test.header)
				fmt.Fprint(w, test.body)
				if test.flushes {
					w.(http.Flusher).Flush()
				}
				time.Sleep(test.staysOpen)
			})
			time.Sleep(time.Second)
			if tracked.IsStream() != test.want {
				t.Errorf("%s: marked as a stream: got %t, want %t", name, tracked.IsStream(), test.want)
			}
		})
	}
}

func TestResponse_JudgesWhatFollowsAnInterruption(t *testing.T) {
	tests := map[string]struct {
		handler http.HandlerFunc
		want    int
	}{
		"nothing":    {func(http.ResponseWriter, *http.Request) {}, 502},
		"no content": {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(204) }, 204},
		"whole body": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1")
			fmt.Fprint(w, "a")
		}, 200},
		"body without a length": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			fmt.Fprint(w, "a")
		}, 502},
		"error that claims that nothing has run": {func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}, 502},
	}
	for name, test := range tests {
		recorder := httptest.NewRecorder()
		recorder.Header().Set("Preset", "1")
		respond(recorder, httptest.NewRequest("GET", "/", nil), func(w http.ResponseWriter, interrupt func()) {
			interrupt()
			test.handler(w, nil)
		})
		if header := recorder.Header(); recorder.Code != test.want || header["Preset"] == nil ||
			header["Content-Encoding"] != nil {
			t.Errorf("%s: got %d with %v, want %d with the preset header", name, recorder.Code, header, test.want)
		}
	}
}

// Context.Stream of gin ends only through CloseNotify.
func TestResponse_NotifiesOfAnInterruption(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		respond(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil),
			func(w http.ResponseWriter, interrupt func()) {
				time.AfterFunc(time.Second, interrupt)
				<-w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
			})
	})
}

// wrappedWriter has no optional method but Unwrap, like the writer of logging middleware.
type wrappedWriter struct{ http.ResponseWriter }

func (w wrappedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestResponse_PartNeverLooksComplete(t *testing.T) {
	endings := map[string]func(w io.Writer, interrupt func()){
		"interruption": func(w io.Writer, interrupt func()) {
			fmt.Fprint(w, "the first half")
			interrupt()
		},
		"panic": func(w io.Writer, _ func()) {
			fmt.Fprint(w, "the first half")
			panic("the handler has a bug")
		},
		"panic after the status": func(io.Writer, func()) { panic("the handler has a bug") },
	}
	for name, end := range endings {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() {
				_ = recover()
				fmt.Fprint(w, "recovered")
			}()
			respond(wrappedWriter{w}, r, func(w http.ResponseWriter, interrupt func()) {
				w.WriteHeader(http.StatusCreated)
				end(w, interrupt)
			})
		}))
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		defer server.Close()

		for _, http2 := range []bool{false, true} {
			transport := &http.Transport{Protocols: new(http.Protocols)}
			transport.Protocols.SetHTTP1(!http2)
			transport.Protocols.SetUnencryptedHTTP2(http2)
			defer transport.CloseIdleConnections()
			response, err := (&http.Client{Transport: transport}).Get(server.URL)
			if err != nil {
				t.Fatalf("%s, HTTP/2: %t: the client got no status: %v", name, http2, err)
			}
			if body, err := io.ReadAll(response.Body); err == nil {
				t.Errorf("%s, HTTP/2: %t: %q looks complete", name, http2, body)
			}
		}

		// nginx speaks HTTP/1.0 to its backends, unless it is told otherwise.
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
		if received, err := io.ReadAll(conn); err == nil {
			t.Errorf("%s, HTTP/1.0: %q looks complete", name, received)
		}
	}
}

// The HTTP/2 server sends the status and the reset from a goroutine of its own, so the test repeats the request.
func TestResponse_StatusPrecedesTheResetOfAStream(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() { _ = recover() }()
		respond(w, r, func(w http.ResponseWriter, _ func()) {
			w.WriteHeader(http.StatusCreated)
			panic("the handler has a bug")
		})
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	for i := range 2000 {
		response, err := server.Client().Get(server.URL)
		if err != nil {
			t.Fatalf("request %d got no status: %v", i, err)
		}
		_ = response.Body.Close()
	}
}

func TestFrameWriter_PassesOnlyWholeFrames(t *testing.T) {
	formats := []struct {
		parse func([]byte) (int64, bool)
		head  func(size int) []byte
	}{
		{parseMessage, func(size int) []byte { return []byte{0, 0, byte(size >> 16), byte(size >> 8), byte(size)} }},
		{parseWebSocketFrame, func(size int) []byte {
			switch {
			case size < 126:
				return []byte{0x82, byte(size)}
			case size < 1<<16:
				return []byte{0x82, 126, byte(size >> 8), byte(size)}
			}
			return []byte{0x82, 127, 0, 0, 0, 0, 0, byte(size >> 16), byte(size >> 8), byte(size)}
		}},
	}
	rapid.Check(t, func(t *rapid.T) {
		format := formats[rapid.IntRange(0, 1).Draw(t, "format")]
		var stream []byte
		ends := []int{0}
		for _, size := range rapid.SliceOfN(rapid.SampledFrom([]int{0, 1, 125, 126, 1 << 16}), 1, 5).Draw(t, "sizes") {
			stream = append(append(stream, format.head(size)...), bytes.Repeat([]byte{0x88}, size)...)
			ends = append(ends, len(stream))
		}
		frames := frameWriter{parse: format.parse}
		var passed bytes.Buffer
		for written := 0; written < len(stream); {
			size := rapid.IntRange(1, len(stream)-written).Draw(t, "write")
			_ = frames.write(&passed, stream[written:written+size], false)
			written += size
			for len(ends) > 1 && ends[1] <= written {
				ends = ends[1:]
			}
			if !bytes.Equal(passed.Bytes(), stream[:ends[0]]) || !frames.canEnd() {
				t.Fatalf("after %d bytes, %d have passed, want %d", written, passed.Len(), ends[0])
			}
		}
	})
}

func TestFrameWriter_DoesNotHoldALargeFrame(t *testing.T) {
	frames := frameWriter{parse: parseMessage}
	var passed bytes.Buffer
	_ = frames.write(&passed, []byte{0, 1, 0, 0, 0, 'a'}, false)
	if passed.Len() != 6 || frames.canEnd() {
		t.Errorf("%d bytes have passed, and a last frame may follow: %t", passed.Len(), frames.canEnd())
	}
}

func TestRelay_ReportsAnOwnerThatFailsAfterTheHeader(t *testing.T) {
	for version, want := range map[string]string{"": "502 clusterkit: the owner", "1": `500 {"code":"unknown"`} {
		recorder := httptest.NewRecorder()
		e := &exchange{tracked: new(inflight.Request), client: recorder, request: httptest.NewRequest("POST", "/", nil)}
		e.request.Header.Set("Connect-Protocol-Version", version)
		e.relay(t.Context(), &http.Response{
			StatusCode: http.StatusOK, Header: http.Header{envelopeHeader: {sentWhole}},
			Body: io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF)),
		})
		if got := fmt.Sprint(recorder.Code, " ", recorder.Body); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// A stopping entry node ends a stream early, so it must not take its own flushes for those of the handler.
func TestRelay_TellsAStreamFromALongResponse(t *testing.T) {
	for reason, want := range map[string]bool{sentFlushed: true, sentHeader: true, sentLong: false} {
		bubble.Test(t, func(t *testing.T) {
			body, owner := io.Pipe()
			go fmt.Fprint(owner, "text")
			time.AfterFunc(time.Second, func() { _ = owner.Close() })
			e := &exchange{client: httptest.NewRecorder(), request: httptest.NewRequest("GET", "/", nil)}
			from := &http.Response{StatusCode: http.StatusOK, Header: http.Header{envelopeHeader: {reason}}, Body: body}
			var tracked inflight.Request
			e.tracked = &tracked
			if e.relay(t.Context(), from); tracked.IsStream() != want {
				t.Errorf("%s: marked as a stream: got %t, want %t", reason, tracked.IsStream(), want)
			}
		})
	}
}
