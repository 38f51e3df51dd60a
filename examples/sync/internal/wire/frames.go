package wire

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	// MaxBody bounds the body of a message: the largest record of a store and
	// room for what travels with it.
	MaxBody = 4 << 20
	// maxQueued bounds what waits for a stream: one that does not drain must not
	// take the memory of the process.
	maxQueued = 32 << 20
	// keepBytes is the largest buffer that is kept for the next write.
	keepBytes = 1 << 20
)

// frame is a request or an answer, which has the request's ID.
type frame struct {
	id   uint64
	kind byte
	body []byte
}

// headBytes are the length of the body as four bytes, the ID as eight, and the kind.
const headBytes = 13

var errDamaged = errors.New("wire: a damaged frame")

func appendFrame(b []byte, f frame) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(f.body))) //#nosec G115 -- the other end refuses more than MaxBody
	b = binary.BigEndian.AppendUint64(b, f.id)
	return append(append(b, f.kind), f.body...)
}

// readFrame returns io.EOF only between frames.
func readFrame(r io.Reader) (frame, error) {
	var head [headBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return frame{}, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > MaxBody {
		return frame{}, errDamaged
	}
	f := frame{binary.BigEndian.Uint64(head[4:]), head[12], make([]byte, size)}
	if _, err := io.ReadFull(r, f.body); err != nil {
		return frame{}, io.ErrUnexpectedEOF
	}
	return f, nil
}

// outbox collects frames for a stream.
type outbox struct {
	wake chan struct{} // cap 1

	mu    sync.Mutex
	queue []byte
}

func newOutbox() *outbox { return &outbox{wake: make(chan struct{}, 1)} }

// add queues a frame for the next write.
func (o *outbox) add(f frame) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue)+len(f.body) > maxQueued {
		return ErrBusy
	}
	o.queue = appendFrame(o.queue, f)
	wakeup.Signal(o.wake)
	return nil
}

// write writes what is added until ctx ends or the stream breaks.
func (o *outbox) write(ctx context.Context, to io.Writer) {
	var spare []byte
	for {
		select {
		case <-o.wake:
			runtime.Gosched() // what is about to be added travels along
		case <-ctx.Done():
			return
		}
		o.mu.Lock()
		b := o.queue
		o.queue = spare
		o.mu.Unlock()
		if len(b) > 0 {
			if _, err := to.Write(b); err != nil {
				return
			}
		}
		if spare = b[:0]; cap(b) > keepBytes {
			spare = nil
		}
	}
}

// converse writes what is added to an outbox and takes what arrives, until the stream
// breaks or ctx ends, and closes it.
func converse(ctx context.Context, stream net.Conn, out *outbox, take func(frame) error) error {
	_ = layers.GiveUp(stream) // who waits for an answer that was lost would wait for a quarter of an hour
	ctx, cancel := context.WithCancel(ctx)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer func() {
		cancel()
		_ = stream.Close()
	}()
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	writing.Go(func() {
		defer cancel()
		out.write(ctx, stream)
	})
	r := bufio.NewReaderSize(stream, 32<<10)
	for {
		f, err := readFrame(r)
		if err == nil {
			err = take(f)
		}
		if err != nil {
			return err
		}
	}
}
