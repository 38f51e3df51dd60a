package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/transport/rawconn"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const preface = magic + "\x01\x01"

// link is one end of a connection. It can slow down or drop what it writes.
type link struct {
	net.Conn
	bytesPerSecond int
	cut            atomic.Bool
	writes, bytes  atomic.Int64
}

func (l *link) Write(data []byte) (int, error) {
	l.writes.Add(1)
	l.bytes.Add(int64(len(data)))
	for packet := range slices.Chunk(data, 4096) {
		if l.bytesPerSecond > 0 {
			time.Sleep(time.Duration(len(packet)) * time.Second / time.Duration(l.bytesPerSecond))
		}
		if l.cut.Load() {
			break
		}
		if _, err := l.Conn.Write(packet); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}

func pipe(bytesPerSecond int) (*link, *link) {
	a, b := net.Pipe()
	return &link{Conn: a, bytesPerSecond: bytesPerSecond}, &link{Conn: b, bytesPerSecond: bytesPerSecond}
}

// start runs f in the background. The test waits for it after canceling its context.
func start(t testing.TB, f func() error) <-chan error {
	result := make(chan error, 1)
	var running sync.WaitGroup
	running.Go(func() { result <- f() })
	t.Cleanup(running.Wait)
	return result
}

type pair struct {
	*Client
	clientErr, serverErr <-chan error
}

func connect(t testing.TB, clientEnd, serverEnd net.Conn, handler Handler) pair {
	client := NewClient(clientEnd)
	return pair{
		Client:    client,
		clientErr: start(t, func() error { return client.Run(t.Context()) }),
		serverErr: start(t, func() error { return Serve(t.Context(), serverEnd, handler) }),
	}
}

func connectPipe(t testing.TB, bytesPerSecond int, handle func(*Request)) pair {
	a, b := pipe(bytesPerSecond)
	return connect(t, a, b, Handler{Handle: handle})
}

func (p pair) startCall(ctx context.Context, t testing.TB, lane int, request []byte) <-chan error {
	return start(t, func() error {
		_, err := p.Call(ctx, lane, request)
		return err
	})
}

func echo(r *Request) { r.Respond(r.Payload) }

func expect(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func expectFailure(t testing.TB, got, want error, wantNotSent bool) {
	t.Helper()
	if !errors.Is(got, want) || errors.Is(got, ErrNotSent) != wantNotSent {
		t.Fatalf("got the error %v, want %v with ErrNotSent=%v", got, want, wantNotSent)
	}
}

func frame(k kind, id uint64, payload []byte) []byte {
	return append(header{kind: k, id: id}.append(nil, len(payload)), payload...)
}

// serveRaw starts a server and returns the client's end after the handshake.
func serveRaw(t *testing.T, handler Handler) (net.Conn, <-chan error) {
	a, b := net.Pipe()
	result := start(t, func() error { return Serve(t.Context(), b, handler) })
	_, err := io.ReadFull(a, make([]byte, len(preface)))
	expect(t, err, nil)
	_, err = io.WriteString(a, preface)
	expect(t, err, nil)
	return a, result
}

func TestCall_ReturnsItsOwnResponseDespiteCancellations(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := connectPipe(t, 1<<30, echo)
		sizes := []int{0, 1, fragmentSize - 1, fragmentSize, fragmentSize + 1, 2 * fragmentSize, 200_000}
		var callers sync.WaitGroup
		for caller := range 40 {
			callers.Go(func() {
				source := rand.NewChaCha8([32]byte{byte(caller)})
				random := rand.New(source)
				for i := range 28 {
					request := make([]byte, sizes[random.IntN(len(sizes))])
					_, _ = source.Read(request)
					timeout := []time.Duration{time.Hour, time.Duration(random.IntN(3e6))}[i%2]
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					response, err := p.Call(ctx, caller%20, request)
					cancel()
					expired := i%2 == 1 && errors.Is(err, context.DeadlineExceeded)
					if !expired && (err != nil || !bytes.Equal(response, request)) {
						t.Errorf("got %d bytes and %v for %d bytes", len(response), err, len(request))
					}
					clear(request)
				}
			})
		}
		callers.Wait()
	})
}

func TestCall_EnforcesPayloadLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := connectPipe(t, 0, func(r *Request) { r.Respond(append(r.Payload, 0)) })
		expect(t, <-p.startCall(t.Context(), t, 0, make([]byte, MaxPayload-1)), nil)
		expectFailure(t, <-p.startCall(t.Context(), t, 0, make([]byte, MaxPayload+1)), ErrTooLarge, true)
		expectFailure(t, <-p.startCall(t.Context(), t, 0, make([]byte, MaxPayload)), ErrClosed, false)
		expect(t, <-p.serverErr, ErrTooLarge)
	})
}

func TestCall_SendsRemainingTimeoutAndCancellation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := pipe(0)
		requests := make(chan *Request, 2)
		p := pair{Client: NewClient(a)}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		result := p.startCall(ctx, t, 0, nil)
		time.Sleep(time.Second)
		start(t, func() error { return p.Run(t.Context()) })
		start(t, func() error { return Serve(t.Context(), b, Handler{Handle: func(r *Request) { requests <- r }}) })

		request := <-requests
		if request.Timeout != 2*time.Second {
			t.Errorf("the timeout is %v, want 2s", request.Timeout)
		}
		var cancellations atomic.Int32
		request.OnCancel(func() { cancellations.Add(1) })
		expectFailure(t, <-result, context.DeadlineExceeded, false)
		synctest.Wait()
		request.OnCancel(func() { cancellations.Add(10) })
		request.Respond(nil)

		result = p.startCall(t.Context(), t, 0, nil)
		request = <-requests
		request.OnCancel(func() { cancellations.Add(100) })
		request.Respond(nil)
		request.Respond(nil)
		expect(t, <-result, nil)
		p.Close()
		synctest.Wait()
		if request.Timeout != 0 || cancellations.Load() != 11 {
			t.Errorf("got the timeout %v and the count %d, want 0 and 11", request.Timeout, cancellations.Load())
		}
	})
}

// unnoticedCancellation is a canceled context whose caller has not woken up yet.
type unnoticedCancellation struct{ context.Context }

func (unnoticedCancellation) Err() error { return context.Canceled }

func TestCall_NeverDeliversExpiredRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var received atomic.Int32
		a, b := pipe(1 << 20)
		p := connect(t, a, b, Handler{Handle: func(r *Request) {
			received.Add(1)
			echo(r)
		}})
		expectFailure(t, <-p.startCall(unnoticedCancellation{t.Context()}, t, 0, nil), context.Canceled, true)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		partlySent := p.startCall(ctx, t, 0, make([]byte, 1<<20))
		synctest.Wait()
		waiting := p.startCall(ctx, t, 0, nil)
		expectFailure(t, <-partlySent, context.DeadlineExceeded, true)
		expectFailure(t, <-waiting, context.DeadlineExceeded, true)
		expect(t, <-p.startCall(t.Context(), t, 0, nil), nil)
		if received.Load() != 1 || a.bytes.Load() > 3*batchSize {
			t.Errorf("the server received %d requests in %d bytes", received.Load(), a.bytes.Load())
		}
	})
}

func TestClient_AbortAndCloseFailCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		canceled := make(chan string, 2)
		p := connectPipe(t, 0, func(r *Request) { r.OnCancel(func() { canceled <- string(r.Payload) }) })
		kept := p.startCall(t.Context(), t, 1, []byte("kept"))
		aborted := p.startCall(t.Context(), t, -2, []byte("aborted"))
		synctest.Wait()
		p.Abort(func(lane int) bool { return lane == -2 })
		expectFailure(t, <-aborted, ErrAborted, false)
		synctest.Wait()
		if len(canceled) != 1 || <-canceled != "aborted" || len(kept) != 0 {
			t.Fatal("Abort did not end exactly the matching call")
		}
		p.Close()
		expectFailure(t, <-kept, ErrClosed, false)
		expectFailure(t, <-p.startCall(t.Context(), t, 1, nil), ErrClosed, true)
		expect(t, <-p.clientErr, ErrClosed)
		expect(t, <-p.serverErr, io.EOF)
		if len(canceled) != 1 {
			t.Error("the end of the connection did not cancel the request")
		}
	})
}

func TestLanes_LargePayloadsDoNotDelaySmallOnes(t *testing.T) {
	large := make([]byte, 1<<20)
	for name, sizes := range map[string][2]int{"requests": {len(large), 0}, "responses": {1, len(large)}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p := connectPipe(t, 1<<20, func(r *Request) { r.Respond(large[:sizes[1]*min(1, len(r.Payload))]) })
				for i := range 12 {
					p.startCall(t.Context(), t, 1+i%3, large[:sizes[0]])
				}
				for range 20 {
					began := time.Now()
					expect(t, <-p.startCall(t.Context(), t, 0, nil), nil)
					if elapsed := time.Since(began); elapsed > 200*time.Millisecond {
						t.Fatalf("a small call took %v; a large payload takes 1s", elapsed)
					}
				}
			})
		})
	}
}

func TestSendQueue_SharesBytesEqually(t *testing.T) {
	const perLane = 2 << 20
	for name, sizes := range map[string][]int{
		"mixed sizes":        {100, 10_000, fragmentSize + 1, 1 << 20},
		"many large senders": slices.Repeat([]int{3*fragmentSize + 1}, 3*maxPartial),
	} {
		var queue sendQueue
		payload := make([]byte, 1<<20)
		for lane, size := range sizes {
			for range perLane / size {
				queue.push(&outgoing{header: header{lane: uint32(lane)}, unsent: payload[:size]})
			}
		}
		sent := make([]int, len(sizes))
		var buf []byte
		for total := 0; total < len(sizes)*perLane/2; total += len(buf) {
			buf = queue.fill(buf[:0], func(o *outgoing) bool {
				sent[o.lane] += headerSize + min(len(o.unsent), fragmentSize)
				return true
			})
		}
		if slices.Min(sent) < slices.Max(sent)*8/10 {
			t.Errorf("%s: the lanes sent %v bytes", name, sent)
		}
	}
}

func TestCall_IsNotDelayedByLongPolls(t *testing.T) {
	polls := 100_000
	if bubble.RaceEnabled {
		polls = 5000 // The race detector needs much more memory for each goroutine.
	}
	bubble.Test(t, func(t *testing.T) {
		var held, canceled atomic.Int64
		a, b := pipe(0)
		p := connect(t, a, b, Handler{Handle: func(r *Request) {
			if len(r.Payload) == 0 {
				r.Respond(nil)
				return
			}
			held.Add(1)
			r.OnCancel(func() { canceled.Add(1) })
		}})
		ctx, cancel := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		for i := range polls {
			callers.Go(func() { _, _ = p.Call(ctx, i%64, []byte("poll")) })
		}
		synctest.Wait()
		began := time.Now()
		expect(t, <-p.startCall(t.Context(), t, 0, nil), nil)
		cancel()
		callers.Wait()
		synctest.Wait()
		if held.Load() != int64(polls) || canceled.Load() != int64(polls) || time.Since(began) != 0 {
			t.Errorf("%d polls arrived and %d were canceled after %v", held.Load(), canceled.Load(), time.Since(began))
		}
		if a.writes.Load() > int64(polls)/2 {
			t.Errorf("%d frames took %d writes", 2*polls, a.writes.Load())
		}
	})
}

func TestServe_EndsBatchBeforeWaiting(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var events []byte
		conn, result := serveRaw(t, Handler{
			Handle:   func(r *Request) { events = append(events, r.Payload...) },
			EndBatch: func() { events = append(events, '|') },
		})
		data := slices.Concat(frame(kindRequest, 1, []byte("a")), frame(kindRequest, 2, []byte("b")),
			frame(kindRequest, 3, []byte("cd")))
		for _, part := range [][]byte{data[:len(data)-1], data[len(data)-1:], frame(kindHeartbeat, 0, nil)} {
			_, err := conn.Write(part)
			expect(t, err, nil)
		}
		expect(t, conn.Close(), nil)
		<-result
		if string(events) != "ab|cd|" {
			t.Errorf("got the events %q", events)
		}
	})
}

func TestServe_AppliesBackpressure(t *testing.T) {
	const requests = 40
	response := make([]byte, 1<<20)
	for _, clientReads := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			var handled, batched atomic.Int32
			conn, result := serveRaw(t, Handler{
				Handle: func(r *Request) {
					handled.Add(1)
					r.Respond(response)
				},
				EndBatch: func() { batched.Store(handled.Load()) },
			})
			var data []byte
			for id := range uint64(requests) {
				data = append(data, frame(kindRequest, id, nil)...)
			}
			_, err := conn.Write(data)
			expect(t, err, nil)
			time.Sleep(5 * time.Second)
			if handled.Load() > 17 || batched.Load() != handled.Load() || len(result) != 0 {
				t.Fatalf("the server handled %d requests, and ended the batch after %d", handled.Load(), batched.Load())
			}
			if !clientReads {
				expect(t, <-result, ErrPeerStalled)
				return
			}
			_, err = io.CopyN(io.Discard, conn, requests<<20)
			expect(t, err, nil)
		})
	}
}

func TestServe_RejectsInvalidFrames(t *testing.T) {
	fragment := make([]byte, fragmentSize)
	var manyPartial []byte
	for id := range uint64(maxPartial + 1) {
		manyPartial = append(manyPartial, frame(kindFragment, id, fragment)...)
	}
	for name, test := range map[string]struct {
		data []byte
		want error
	}{
		"huge frame":       {header{kind: kindRequest}.append(nil, MaxPayload+1), ErrTooLarge},
		"huge payload":     {bytes.Repeat(frame(kindFragment, 1, fragment), MaxPayload/fragmentSize+1), ErrTooLarge},
		"many partial":     {manyPartial, ErrProtocol},
		"short fragment":   {frame(kindFragment, 1, nil), ErrProtocol},
		"wrong role":       {frame(kindMessage, 0, nil), ErrProtocol},
		"duplicate ID":     {bytes.Repeat(frame(kindRequest, 1, nil), 2), ErrProtocol},
		"negative timeout": {header{kind: kindRequest, timeout: -1}.append(nil, 0), ErrProtocol},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				conn, result := serveRaw(t, Handler{Handle: func(*Request) {}})
				_, _ = conn.Write(test.data)
				expect(t, <-result, test.want)
			})
		})
	}
}

// roles run each side of the protocol without traffic of its own. Neighbors talk to each other.
var roles = []func(context.Context, net.Conn) error{
	func(ctx context.Context, conn net.Conn) error { return NewClient(conn).Run(ctx) },
	func(ctx context.Context, conn net.Conn) error { return Serve(ctx, conn, Handler{Handle: echo}) },
	func(ctx context.Context, conn net.Conn) error {
		return Send(ctx, conn, new(Pacer), nil, repeat(nil, false))
	},
	func(ctx context.Context, conn net.Conn) error {
		return Receive(ctx, conn, func([]byte) error { return nil })
	},
}

func TestHandshake_RejectsUnknownPeer(t *testing.T) {
	for _, role := range roles {
		for sent, want := range map[string]error{
			magic + "\x02\x03": version.ErrIncompatible, "GET / HT": ErrProtocol,
		} {
			bubble.Test(t, func(t *testing.T) {
				a, b := net.Pipe()
				result := start(t, func() error { return role(t.Context(), b) })
				_, err := io.WriteString(a, sent)
				expect(t, err, nil)
				synctest.Wait()
				if got, _ := io.ReadAll(a); string(got) != preface {
					t.Errorf("the peer received %q, want the preface", got)
				}
				expect(t, <-result, want)
			})
		}
		bubble.Test(t, func(t *testing.T) {
			_, b := net.Pipe()
			expect(t, role(t.Context(), b), ErrPeerSilent)
		})
	}
}

func TestHeartbeats_DetectCutOnBothSides(t *testing.T) {
	for i, role := range roles {
		for _, bothWays := range []bool{false, true} {
			bubble.Test(t, func(t *testing.T) {
				a, b := pipe(0)
				sender := start(t, func() error { return role(t.Context(), a) })
				receiver := start(t, func() error { return roles[i^1](t.Context(), b) })
				time.Sleep(time.Minute + time.Millisecond)
				if len(sender)+len(receiver) != 0 || a.writes.Load() > 61 {
					t.Fatalf("role %d: the idle connection ended, or wrote too often (%d)", i, a.writes.Load())
				}
				a.cut.Store(true)
				b.cut.Store(bothWays)
				began := time.Now()
				err := errors.Join(<-sender, <-receiver)
				if !errors.Is(err, ErrPeerSilent) || time.Since(began) > 4*time.Second {
					t.Errorf("role %d: got %v after %v", i, err, time.Since(began))
				}
			})
		}
	}
}

func TestHeartbeats_TolerateSlowLink(t *testing.T) {
	large := make([]byte, 1<<20)
	bubble.Test(t, func(t *testing.T) {
		p := connectPipe(t, 16<<10, echo)
		expect(t, <-p.startCall(t.Context(), t, 0, large), nil)

		a, b := pipe(4 << 10)
		start(t, func() error { return Send(t.Context(), a, new(Pacer), nil, repeat(large, false)) })
		received := errors.New("received")
		expect(t, Receive(t.Context(), b, func([]byte) error { return received }), received)
	})
}

func TestSend_PullsOnlyWhatTheReceiverTakes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := pipe(0)
		message := func(i int64) []byte {
			return bytes.Repeat([]byte{byte(i)}, []int{1, 1000, batchSize + 1}[i%3])
		}
		var available, pulled, received atomic.Int64
		wake := make(chan struct{}, 1)
		sender := start(t, func() error {
			return Send(t.Context(), a, new(Pacer), wake, func(buf []byte) ([]byte, bool) {
				if pulled.Load() == available.Load() {
					return buf, false
				}
				return append(buf, message(pulled.Add(1))...), false
			})
		})
		resume := make(chan struct{})
		start(t, func() error {
			return Receive(t.Context(), b, func(got []byte) error {
				<-resume
				if !bytes.Equal(got, message(received.Add(1))) {
					t.Errorf("message %d is wrong", received.Load())
				}
				return nil
			})
		})
		available.Store(100)
		wake <- struct{}{}
		time.Sleep(time.Minute)
		if pulled.Load() > 5 || len(sender) != 0 {
			t.Errorf("Send ended, or pulled too many messages (%d) for a blocked receiver", pulled.Load())
		}
		close(resume)
		synctest.Wait()
		available.Add(1)
		wake <- struct{}{}
		synctest.Wait()
		if received.Load() != 101 {
			t.Errorf("received %d messages, want 101", received.Load())
		}
	})
}

func TestSend_RejectsHugeMessage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := pipe(0)
		start(t, func() error { return Receive(t.Context(), b, func([]byte) error { return nil }) })
		expect(t, Send(t.Context(), a, new(Pacer), nil, repeat(make([]byte, MaxPayload+1), false)), ErrTooLarge)
	})
}

// recording is a connection that delivers fixed input and discards its output.
type recording struct {
	net.Conn
	input io.Reader
}

func (r recording) Read(buf []byte) (int, error) { return r.input.Read(buf) }
func (recording) Write(buf []byte) (int, error)  { return len(buf), nil }
func (recording) Close() error                   { return nil }

func FuzzConnection(f *testing.F) {
	for k := kindHeartbeat; k <= kindSegmentAck; k++ {
		f.Add(slices.Concat(frame(k, 1, []byte("payload")), frame(kindCancel, 1, nil)))
		f.Add(header{kind: k}.append(nil, MaxPayload))
	}
	f.Add(binary.LittleEndian.AppendUint32([]byte{byte(kindRequest)}, 1<<31))
	f.Fuzz(func(t *testing.T, data []byte) {
		input := append([]byte(preface), data...)
		for _, role := range roles {
			fuzz.CheckAllocations(t, len(input), 32, func() {
				err := role(t.Context(), recording{input: bytes.NewReader(input)})
				if !errors.Is(err, io.EOF) && !errors.Is(err, ErrProtocol) && !errors.Is(err, ErrTooLarge) {
					t.Fatalf("unexpected error %v", err)
				}
			})
		}
	})
}

func tcpPair(t testing.TB) (net.Conn, net.Conn) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	expect(t, err, nil)
	defer func() { _ = listener.Close() }()
	a, err := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
	expect(t, err, nil)
	b, err := listener.Accept()
	expect(t, err, nil)
	return rawconn.Wrap(a), rawconn.Wrap(b)
}

// BenchmarkCall has 64 callers and three echo servers on loopback.
func BenchmarkCall(b *testing.B) {
	for _, size := range []int{100, 1 << 20} {
		b.Run(strconv.Itoa(size), func(b *testing.B) {
			var pairs [3]pair
			for i := range pairs {
				clientEnd, serverEnd := tcpPair(b)
				pairs[i] = connect(b, clientEnd, serverEnd, Handler{Handle: echo})
			}
			request := make([]byte, size)
			var calls atomic.Int64
			var callers sync.WaitGroup
			b.ReportAllocs()
			b.SetBytes(int64(size))
			b.ResetTimer()
			for range 64 {
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(b.Context(), time.Hour)
					defer cancel()
					for n := int(calls.Add(1)); n <= b.N; n = int(calls.Add(1)) {
						if _, err := pairs[n%3].Call(ctx, n%64, request); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			callers.Wait()
		})
	}
}
