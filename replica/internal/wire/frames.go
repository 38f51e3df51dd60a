package wire

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	head = 12
	// MaxBody is how many bytes a request or an answer may have: twice the largest change.
	MaxBody = 2 << 20
	// maxCalls is how many may be under way on a stream, and maxWaiting how many bytes may
	// wait for who does not read.
	maxCalls, maxWaiting = 1 << 14, 32 << 20
	// ahead is how many bytes of answers may wait when another request is taken.
	ahead = maxWaiting / 8
	// enough is how many bytes of memory a stream keeps for the next ones.
	enough = 1 << 20
	// writeWithin is how long the other end may take for what is written at once.
	writeWithin = 10 * time.Second
)

var errMalformed = errors.New("the message makes no sense")

// frames wait to be written. Those that come while others are written go together.
type frames struct {
	wake  chan struct{} // cap 1
	taken chan struct{} // cap 1; closed when nothing is written any more

	mu  sync.Mutex
	out []byte
}

func newFrames() *frames { return &frames{wake: make(chan struct{}, 1), taken: make(chan struct{}, 1)} }

// room waits until little waits to be written; false if it never will be.
func (f *frames) room() bool {
	for open := true; open; _, open = <-f.taken {
		f.mu.Lock()
		little := len(f.out) <= ahead
		f.mu.Unlock()
		if little {
			return true
		}
	}
	return false
}

// put has a frame written, unless too much waits. One without a body always is.
func (f *frames) put(id uint64, body []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.out) > maxWaiting && len(body) > 0 {
		return false
	}
	f.out = binary.LittleEndian.AppendUint32(f.out, uint32(len(body))) //#nosec G115 -- far below
	f.out = append(binary.LittleEndian.AppendUint64(f.out, id), body...)
	wakeup.Signal(f.wake)
	return true
}

// next returns what waits, and takes back the memory of what was written before.
func (f *frames) next(written []byte) []byte {
	if cap(written) > enough {
		written = nil // a burst is over
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	b := f.out
	f.out = written[:0]
	wakeup.Signal(f.taken)
	return b
}

// write writes until that fails, or done is closed.
func (f *frames) write(to net.Conn, done <-chan struct{}) {
	defer close(f.taken)
	for b := f.next(nil); ; b = f.next(b) {
		if len(b) == 0 {
			select {
			case <-f.wake:
				runtime.Gosched() // who is ready to say something does it first
			case <-done:
				return
			}
			continue
		}
		if to.SetWriteDeadline(time.Now().Add(writeWithin)) != nil {
			return
		}
		if _, err := to.Write(b); err != nil {
			return
		}
	}
}

// read hands over frames until the stream, or one of them, ends with an error. The body is
// valid until take returns.
func read(from io.Reader, take func(id uint64, body []byte) error) error {
	r := bufio.NewReaderSize(from, 64<<10)
	var h [head]byte
	var body bytes.Buffer
	for {
		if _, err := io.ReadFull(r, h[:]); err != nil {
			return err
		}
		size := binary.LittleEndian.Uint32(h[:])
		if size > MaxBody {
			return errMalformed
		}
		body.Reset()
		if _, err := io.CopyN(&body, r, int64(size)); err != nil { // memory grows with what comes
			return err
		}
		if err := take(binary.LittleEndian.Uint64(h[4:]), body.Bytes()); err != nil {
			return err
		}
		if body.Cap() > enough {
			body = bytes.Buffer{}
		}
	}
}
