package wire

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/fuzz"
)

// TestCalls: callers get their own answers, in whatever order these come, and an error when
// the call is ended or the stream breaks.
func TestCalls(t *testing.T) {
	t.Parallel()
	near, far := net.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	defer running.Wait()
	var mu sync.Mutex
	var later []func([]byte)
	asked := make(chan struct{}, 1)
	running.Go(func() {
		Serve(ctx, far, func(request []byte, answer func([]byte)) {
			if string(request) == "wait" {
				mu.Lock()
				defer mu.Unlock()
				later = append(later, answer)
				asked <- struct{}{}
				return
			}
			answer(append([]byte("answer to "), request...))
		})
	})
	c := New(near)
	running.Go(func() { c.Run(ctx) })
	wait := func(topic int) <-chan error {
		over := make(chan error, 1)
		running.Go(func() {
			_, err := c.Call(t.Context(), topic, []byte("wait"))
			over <- err
		})
		<-asked
		return over
	}
	first, second := wait(1), wait(2)
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			if b, err := c.Call(t.Context(), 0, fmt.Append(nil, i)); string(b) != fmt.Sprint("answer to ", i) ||
				err != nil {
				t.Errorf("call %d: %q, %v", i, b, err)
			}
		})
	}
	all.Wait()
	if c.End(func(topic int) bool { return topic != 1 }); !errors.Is(<-first, ErrBroken) {
		t.Error("a call that was ended goes on")
	}
	select {
	case err := <-second:
		t.Errorf("a call that was not ended has %v", err)
	default:
	}
	stop()
	if err := <-second; !errors.Is(err, ErrBroken) {
		t.Errorf("the stream is broken, and the call has %v", err)
	}
	running.Wait()
	if _, err := c.Call(t.Context(), 0, nil); !errors.Is(err, ErrBusy) {
		t.Errorf("a call on a broken stream: %v, want one that says that nothing was done", err)
	}
	mu.Lock()
	defer mu.Unlock()
	for _, answer := range later {
		answer(nil) // harms nobody
	}
}

// FuzzRead: whatever comes, frames are taken as they were sent, and no more memory than was.
func FuzzRead(f *testing.F) {
	frame := func(id uint64, body string) []byte {
		b := binary.LittleEndian.AppendUint32(nil, uint32(len(body))) //#nosec G115 -- short
		return append(binary.LittleEndian.AppendUint64(b, id), body...)
	}
	f.Add(append(frame(1, "a"), frame(1<<40, "")...))
	f.Add([]byte{255, 255, 255, 255, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var again []byte
		fuzz.Memory(t, len(b), 100, func() {
			again = nil
			_ = read(bytes.NewReader(b), func(id uint64, body []byte) error {
				again = append(again, frame(id, string(body))...)
				return nil
			})
		})
		if !bytes.HasPrefix(b, again) {
			t.Errorf("%q was read as %q", b, again)
		}
	})
}

// TestManyLargeAnswers: who asks for more at once than may wait for him, and reads it, is answered.
func TestManyLargeAnswers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		large := make([]byte, 1<<20)
		go Serve(t.Context(), far, func(_ []byte, answer func([]byte)) { answer(large) })
		const calls = maxWaiting>>20 + 4
		for _, n := range []int{1, calls - 1} {
			_, _ = near.Write(make([]byte, n*head))
			synctest.Wait() // the network is slower than the node
		}
		if n, err := io.CopyN(io.Discard, near, calls*int64(head+len(large))); err != nil {
			t.Errorf("%d bytes have come: %v", n, err)
		}
	})
}

// TestAnswerFindsNoRoom: its call ends, and the stream brings the others.
func TestAnswerFindsNoRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		later, c, ended := make(chan func([]byte), 3), New(near), make(chan error, 1)
		go Serve(t.Context(), far, func(_ []byte, answer func([]byte)) { later <- answer })
		go func() { _, err := c.Call(t.Context(), 0, nil); ended <- err }()
		synctest.Wait()
		_, _ = near.Write(append(make([]byte, 2*head), c.out.next(nil)...))
		for _, size := range []int{1, maxWaiting, 1} {
			synctest.Wait() // the network is slower than the node
			(<-later)(make([]byte, size))
		}
		if n, err := io.CopyN(io.Discard, near, 2*head+1+maxWaiting); err != nil {
			t.Errorf("%d bytes have come: %v", n, err)
		}
		go c.Run(t.Context())
		if err := <-ended; !errors.Is(err, ErrBroken) {
			t.Errorf("%v, want ErrBroken", err)
		}
	})
}
