package wire

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// listen returns a listener that the test closes, and a Pool that dials it.
func listen(t *testing.T) (net.Listener, *Pool[string]) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := NewPool(func(ctx context.Context, to string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(context.WithoutCancel(ctx), "tcp", to) // the machine may be busy
	})
	t.Cleanup(func() {
		p.Close()
		_ = l.Close()
	})
	return l, p
}

// serve serves a handler until the test ends.
func serve(t *testing.T, h Handler) func(kind byte, body []byte) <-chan answer {
	t.Helper()
	l, p := listen(t)
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { Serve(context.Background(), conn, h) })
		}
	})
	t.Cleanup(func() { _ = l.Close(); p.Close(); serving.Wait() })
	return func(kind byte, body []byte) <-chan answer { return ask(p, l, kind, body) }
}

type answer struct {
	frame
	err error
}

func ask(p *Pool[string], l net.Listener, kind byte, body []byte) <-chan answer {
	answers := make(chan answer, 1)
	p.Ask(l.Addr().String(), kind, body, func(kind byte, body []byte, err error) {
		answers <- answer{frame{kind: kind, body: body}, err}
	})
	return answers
}

func TestManyCallsAnsweredInAnyOrder(t *testing.T) {
	t.Parallel()
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	ask := serve(t, func(kind byte, body []byte, reply Reply) {
		wg.Go(func() { reply(kind+1, append(body, '!')) })
	})
	var callers sync.WaitGroup
	for caller := range 16 {
		callers.Go(func() {
			for i := range 200 {
				body := binary.AppendUvarint([]byte{byte(caller)}, uint64(i))
				if a := <-ask(7, body); a.err != nil || a.kind != 8 || !bytes.Equal(a.body, append(body, '!')) {
					t.Errorf("got %v", a)
					return
				}
			}
		})
	}
	callers.Wait()
}

func TestOrderIsKept(t *testing.T) {
	t.Parallel()
	next := 0
	ask := serve(t, func(_ byte, body []byte, reply Reply) {
		if len(body) != 100*next {
			t.Errorf("%d bytes came in the place of %d", len(body), 100*next)
		}
		next++
		reply(0, nil)
	})
	calls := make([]<-chan answer, 1000)
	for i := range calls {
		calls[i] = ask(1, make([]byte, 100*i))
	}
	for _, c := range calls {
		if a := <-c; a.err != nil {
			t.Fatal(a.err)
		}
	}
}

func TestABrokenStreamFailsItsCallsAndTheNextDialsAgain(t *testing.T) {
	t.Parallel()
	l, p := listen(t)
	for range 3 {
		first, second := ask(p, l, 1, nil), ask(p, l, 1, nil)
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		m, err := readFrame(conn)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := readFrame(conn); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(appendFrame(nil, frame{id: m.id, kind: 9})); err != nil {
			t.Fatal(err)
		}
		if a := <-first; a.err != nil || a.kind != 9 {
			t.Errorf("got %v", a)
		}
		if err := conn.Close(); err != nil {
			t.Fatal(err)
		}
		if a := <-second; !errors.Is(a.err, ErrBroken) {
			t.Errorf("got %v", a)
		}
	}
}

func TestNobodyListens(t *testing.T) {
	t.Parallel()
	l, p := listen(t)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if a := <-ask(p, l, 1, nil); !errors.Is(a.err, ErrBroken) {
		t.Errorf("got %v", a)
	}
}

func TestTooMuchWaiting(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		p := NewPool(func(ctx context.Context, _ int) (net.Conn, error) {
			<-ctx.Done() // a node that does not answer
			return nil, ctx.Err()
		})
		body := make([]byte, MaxBody)
		answers := make(chan error, 20)
		for range cap(answers) {
			p.Ask(1, 1, body, func(_ byte, _ []byte, err error) { answers <- err })
		}
		if first := <-answers; !errors.Is(first, ErrBusy) {
			t.Errorf("got %v", first)
		}
		p.Close()
		for range cap(answers) - 1 {
			<-answers
		}
		if p.Ask(1, 1, nil, func(_ byte, _ []byte, err error) { answers <- err }); !errors.Is(<-answers, ErrBroken) {
			t.Error("a closed Pool asks")
		}
	})
}

// FuzzRead: frames are what was sent, to the byte, or an error. What is cut is no proper end.
func FuzzRead(f *testing.F) {
	two := appendFrame(appendFrame(nil, frame{1, 2, []byte("x")}), frame{2, 3, bytes.Repeat([]byte("y"), 200)})
	for i := range two {
		f.Add(two[:i])
	}
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		r, at := bytes.NewReader(b), 0
		for {
			m, err := readFrame(r)
			if err == io.EOF && at != len(b) {
				t.Fatalf("%x of %x looks like a proper end", b[at:], b)
			}
			if err != nil {
				return
			}
			again := appendFrame(nil, m)
			if !bytes.HasPrefix(b[at:], again) {
				t.Fatalf("%x was read from %x", again, b[at:])
			}
			at += len(again)
		}
	})
}
