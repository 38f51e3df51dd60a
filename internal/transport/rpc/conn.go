// Package rpc carries calls or one-way messages over a single connection. The caller dials and redials, or lets
// [SharedConns] do that.
//
// Suppose that a client sends a value of 1 MiB for one table, and then a request of 100 bytes for another. In a plain
// queue the small request would wait for the whole value, which takes 84 ms at 100 Mbit/s. Here each call names a lane,
// and the lanes take turns of 16 KiB. The large value travels in 64 fragments, and the small request goes after the
// next one. Each response has the ID of its call, so responses may arrive in any order.
//
// A Client talks to Serve, and Send talks to Receive. Each side first writes a preface with the versions that it
// supports, and then frames of the highest version that both support. If there is none, both sides fail with
// version.ErrIncompatible before they send a frame. One system call reads or writes many frames.
//
//	preface: magic (6) | lowest version (1) | highest version (1)
//	frame:   kind (1) | length (4) | call ID (8) | lane (4) | timeout in nanoseconds (8) | payload
//
// Integers are little-endian. An idle side writes one heartbeat a second. A side that waits for data for 3 to 3.5
// seconds and receives none closes the connection with ErrPeerSilent.
package rpc

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// MaxPayload is the size in bytes of the largest request, response or message.
const MaxPayload = 8 << 20

var (
	// ErrNotSent accompanies another error from Call if the server certainly did not receive the request.
	ErrNotSent = errors.New("the request was not sent")
	// ErrClosed means that the connection ended.
	ErrClosed = errors.New("the connection is closed")
	// ErrAborted means that Client.Abort ended the call.
	ErrAborted = errors.New("the call was aborted")
	// ErrTooLarge means that a payload exceeds MaxPayload.
	ErrTooLarge = errors.New("the payload exceeds 8 MiB")
	// ErrProtocol means that the peer sent invalid data.
	ErrProtocol = errors.New("the peer violated the protocol")
	// ErrPeerSilent means that the peer's heartbeats stopped.
	ErrPeerSilent = errors.New("the peer stopped sending heartbeats")
	// ErrPeerStalled means that a client stopped reading responses.
	ErrPeerStalled = errors.New("the peer stopped reading")
)

const (
	magic      = "CKRPC\n"
	headerSize = 25

	batchSize     = 64 << 10 // the size of the read buffer, and the size at which a write takes no more frames
	maxKeptBuffer = 2 << 20

	// Timeouts count ticks, not elapsed time. A ticker drops ticks while the process is paused.
	tick           = 500 * time.Millisecond
	heartbeatTicks = 2
	silenceTicks   = 6
	stallTicks     = 20
)

// supportedVersions contains the versions of the frames, and of the requests, responses and messages in them.
var supportedVersions = version.Only(1)

type kind byte

const (
	kindHeartbeat kind = iota + 1
	kindRequest        // a request, or its last part
	kindResponse       // a response, or its last part
	kindFragment       // an earlier part of a request or a response
	kindCancel
	kindMessage
	kindSegment // a part of a paced message, which the next kindMessage completes
	kindSegmentAck
)

type header struct {
	kind    kind
	id      uint64
	lane    uint32
	timeout time.Duration
}

func (h header) append(buf []byte, length int) []byte {
	buf = append(buf, byte(h.kind))
	buf = binary.LittleEndian.AppendUint32(buf, uint32(length)) //#nosec G115 -- at most MaxPayload
	buf = binary.LittleEndian.AppendUint64(buf, h.id)
	buf = binary.LittleEndian.AppendUint32(buf, h.lane)
	return binary.LittleEndian.AppendUint64(buf, uint64(h.timeout)) //#nosec G115 -- not negative
}

func (h header) unexpected() error {
	return fmt.Errorf("%w: unexpected frame of kind %d with ID %d", ErrProtocol, h.kind, h.id)
}

// connection runs the parts of the protocol that all four roles share.
type connection struct {
	conn net.Conn
	// fill appends frames to an empty buffer. The writer calls it after each write and each signal on wake.
	fill func(buf []byte) ([]byte, error)
	wake <-chan struct{}
	// handle processes a frame. The payload is valid only during the call.
	handle func(h header, payload []byte) error
	// beforeRead, if set, runs whenever the reader needs more data.
	beforeRead func()
	// onClose, if set, runs once when the connection ends.
	onClose func()
	// isServer enables the defenses against clients. A server fails with ErrPeerStalled, while the other roles must
	// tolerate backpressure. It also keeps no buffer between calls except the read buffer.
	isServer bool

	reading, writing activity
	heartbeat        chan struct{}
	done             chan struct{}
	once             sync.Once
	err              error // valid after done is closed
}

func newConnection(conn net.Conn) *connection {
	return &connection{conn: conn, heartbeat: make(chan struct{}, 1), done: make(chan struct{})}
}

// fail closes the connection. The first error wins.
func (c *connection) fail(err error) {
	c.once.Do(func() {
		c.err = err
		close(c.done)
		_ = c.conn.Close()
		if c.onClose != nil {
			c.onClose()
		}
	})
}

// run reads on the calling goroutine until the connection ends. It returns the cause.
func (c *connection) run(ctx context.Context) error {
	var workers sync.WaitGroup
	workers.Go(func() { c.fail(c.monitor(ctx)) })
	err := c.handshake()
	if err == nil {
		workers.Go(func() { c.fail(c.writeFrames()) })
		err = c.readFrames()
	}
	c.fail(err)
	workers.Wait()
	return c.err
}

// handshake exchanges prefaces. It finishes its write before it checks the version, so both sides see a mismatch.
func (c *connection) handshake() error {
	c.reading.begin()
	defer c.reading.end()
	var writer sync.WaitGroup
	var writeErr error
	writer.Go(func() {
		_, writeErr = c.conn.Write(supportedVersions.Append([]byte(magic)))
	})
	preface := make([]byte, len(magic)+version.EncodedBytes)
	if _, err := io.ReadFull(c.conn, preface); err != nil {
		c.fail(err)
	}
	writer.Wait()
	if string(preface[:len(magic)]) != magic {
		return fmt.Errorf("%w: the connection starts with %q", ErrProtocol, preface)
	}
	remote := version.DecodeRange([version.EncodedBytes]byte(preface[len(magic):]))
	if overlaps := max(supportedVersions.Min, remote.Min) <= min(supportedVersions.Max, remote.Max); !overlaps {
		return supportedVersions.Mismatch("the table protocol", remote)
	}
	return writeErr
}

// monitor requests heartbeats and enforces the timeouts.
func (c *connection) monitor(ctx context.Context) error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for ticks := 1; ; ticks++ {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		case <-c.done:
			return c.err
		}
		if c.reading.sample() >= silenceTicks {
			return ErrPeerSilent
		}
		if c.isServer && c.writing.sample() >= stallTicks {
			return ErrPeerStalled
		}
		if ticks%heartbeatTicks == 0 {
			wakeup.Signal(c.heartbeat)
		}
	}
}

func (c *connection) writeFrames() error {
	var buf []byte
	for {
		var err error
		buf, err = c.fill(buf[:0])
		if err != nil {
			return err
		}
		if len(buf) == 0 {
			if cap(buf) > maxKeptBuffer {
				buf = nil
			}
			select {
			case <-c.wake:
				runtime.Gosched() // Let runnable goroutines add their frames to this write.
				continue
			case <-c.heartbeat:
				if c.isServer {
					buf = nil
				}
				buf = header{kind: kindHeartbeat}.append(buf, 0)
			case <-c.done:
				return c.err
			}
		}
		c.writing.begin()
		_, err = c.conn.Write(buf)
		c.writing.end()
		if err != nil {
			return err
		}
	}
}

// Read implements io.Reader for readFrames.
func (c *connection) Read(buf []byte) (int, error) {
	if c.beforeRead != nil {
		c.beforeRead()
	}
	c.reading.begin()
	defer c.reading.end()
	return c.conn.Read(buf)
}

func (c *connection) readFrames() error {
	reader := bufio.NewReaderSize(c, batchSize)
	var large bytes.Buffer // holds a payload that exceeds the read buffer, and grows only as data arrives
	for {
		encoded, err := consume(reader, headerSize)
		if err != nil {
			return err
		}
		length := binary.LittleEndian.Uint32(encoded[1:])
		h := header{
			kind:    kind(encoded[0]),
			id:      binary.LittleEndian.Uint64(encoded[5:]),
			lane:    binary.LittleEndian.Uint32(encoded[13:]),
			timeout: time.Duration(binary.LittleEndian.Uint64(encoded[17:])), //#nosec G115 -- the server checks it
		}
		var payload []byte
		switch {
		case length > MaxPayload:
			return ErrTooLarge
		case length > batchSize && c.isServer:
			// A large request arrives in fragments, which count toward the limit of its client.
			return fmt.Errorf("%w: a frame has %d bytes: send a large request in fragments", ErrProtocol, length)
		case length > batchSize:
			large.Reset()
			_, err = io.CopyN(&large, reader, int64(length))
			payload = large.Bytes()
		default:
			payload, err = consume(reader, int(length))
		}
		if err != nil {
			return err
		}
		if h.kind == kindHeartbeat {
			large = bytes.Buffer{} // The peer is idle.
			continue
		}
		if err := c.handle(h, payload); err != nil {
			return err
		}
	}
}

// consume returns the next n bytes without copying them. They are valid until the next read.
func consume(reader *bufio.Reader, n int) ([]byte, error) {
	data, err := reader.Peek(n)
	if err != nil {
		return nil, err
	}
	_, err = reader.Discard(n)
	return data[:n:n], err
}

// activity lets the monitor see how long one read or write has been blocked, without a timer for each.
type activity struct {
	counter atomic.Uint64 // odd during an operation
	sampled uint64
	ticks   int
}

func (a *activity) begin() { a.counter.Add(1) }
func (a *activity) end()   { a.counter.Add(1) }

// sample returns the number of whole ticks that the current operation has lasted. The monitor calls it every tick.
func (a *activity) sample() int {
	counter := a.counter.Load()
	if counter == a.sampled && counter%2 == 1 {
		a.ticks++
	} else {
		a.sampled, a.ticks = counter, 0
	}
	return a.ticks
}
