package netutil

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// openPipe returns a stream, and the raw connection of its peer.
func openPipe(ctx context.Context, t *testing.T, limits JSONLimits) (*JSONStream, net.Conn) {
	local, peer := net.Pipe()
	s := OpenJSONStream(ctx, local, limits)
	t.Cleanup(s.Close)
	return s, peer
}

func TestSend_WritesOneLinePerMessage(t *testing.T) {
	t.Parallel()
	s, peer := openPipe(t.Context(), t, JSONLimits{ReceiveBytes: 1})
	go func() {
		defer s.Close()
		if err := errors.Join(s.Send("two\nlines"), s.Send(map[string]int{"n": 1})); err != nil {
			t.Error(err)
		}
	}()
	const want = `"two\nlines"` + "\n" + `{"n":1}` + "\n"
	if got, err := io.ReadAll(peer); err != nil || string(got) != want {
		t.Errorf("the peer read %q, %v; want %q", got, err, want)
	}
}

func TestReceive_ReturnsCompleteMessagesWithinTheLimit(t *testing.T) {
	t.Parallel()
	const limit = 100_000 // above the size of the buffer
	quoted := func(bytes int) string { return `"` + strings.Repeat("x", bytes-2) + `"` + "\n" }
	for name, test := range map[string]struct {
		sent         string
		wantMessages int
		wantErr      error
	}{
		"nothing":                        {"", 0, io.ErrUnexpectedEOF},
		"two messages in one write":      {quoted(3) + quoted(4), 2, io.ErrUnexpectedEOF},
		"each message has its own limit": {quoted(limit) + quoted(limit), 2, io.ErrUnexpectedEOF},
		"one byte too many":              {quoted(3) + quoted(limit+1), 1, ErrMessageTooLarge},
		"half of a message":              {quoted(3) + `"x`, 1, io.ErrUnexpectedEOF},
		"no newline":                     {`"x"`, 0, io.ErrUnexpectedEOF},
	} {
		t.Run(name, func(t *testing.T) {
			s, peer := openPipe(t.Context(), t, JSONLimits{ReceiveBytes: limit})
			go func() {
				_, _ = io.WriteString(peer, test.sent) // The stream may close first.
				_ = peer.Close()
			}()
			messages := 0
			err := s.Receive(new(string))
			for ; err == nil && messages <= test.wantMessages; messages++ {
				err = s.Receive(new(string))
			}
			if messages != test.wantMessages || !errors.Is(err, test.wantErr) {
				t.Errorf("got %d messages and %v, want %d and %v", messages, err, test.wantMessages, test.wantErr)
			}
		})
	}
}

func TestJSONStream_StopsWaitingForASilentPeer(t *testing.T) {
	t.Parallel()
	errContext := errors.New("the caller has given up")
	const contextTimeout = time.Minute
	calls := map[string]func(*JSONStream, any) error{"Send": (*JSONStream).Send, "Receive": (*JSONStream).Receive}
	for name, call := range calls {
		for _, test := range []struct {
			timeout, wantWait time.Duration
			wantErr           error
		}{
			{time.Second, time.Second, os.ErrDeadlineExceeded},
			{0, contextTimeout, errContext},
		} {
			bubble.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeoutCause(t.Context(), contextTimeout, errContext)
				defer cancel()
				s, _ := openPipe(ctx, t, JSONLimits{ReceiveBytes: 10, Timeout: test.timeout})
				start := time.Now()
				err := call(s, new(string))
				if waited := time.Since(start); waited != test.wantWait || !errors.Is(err, test.wantErr) {
					t.Errorf("%s: got %v after %v, want %v after %v", name, err, waited, test.wantErr, test.wantWait)
				}
			})
		}
	}
}

func TestReceive_TimeoutAppliesToEachMessage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s, peer := openPipe(t.Context(), t, JSONLimits{ReceiveBytes: 10, Timeout: 3 * time.Second})
		for range 3 {
			time.AfterFunc(2*time.Second, func() { _, _ = io.WriteString(peer, "1\n") })
			if err := s.Receive(new(int)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestRest_BeginsAfterTheLastMessage(t *testing.T) {
	t.Parallel()
	s, peer := openPipe(t.Context(), t, JSONLimits{ReceiveBytes: 10})
	want := strings.Repeat("raw\n", 5000)
	go func() {
		_, _ = io.WriteString(peer, "1\n"+want)
		_ = peer.Close()
	}()
	if err := s.Receive(new(int)); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(s.Rest()); err != nil || string(got) != want {
		t.Errorf("got %d bytes and %v, want %d", len(got), err, len(want))
	}
}
