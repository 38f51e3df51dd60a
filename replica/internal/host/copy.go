package host

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// copies ends the name of the protocol. A copy is a head of the receiver's session and a place,
	// and the snapshot as of that place, in pieces.
	copies = "/copy"
	// copyAgain is the pause after a copy has failed.
	copyAgain = 100 * time.Millisecond
)

// accept serves streams until the node has ended, and warns of those that fail.
func (h *Host) accept(l net.Listener, serve func(net.Conn) error, warning string) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		h.tasks.Go(func() {
			from := conn.(clusterkit.Stream).NodeID()
			// A process that hangs ends no stream, and others wait for the turn of its copy.
			ctx, cancel := h.while(func() bool { return h.c.Kit.Snapshot().Active(from) })
			defer cancel()
			defer bind(ctx, conn)()
			if err := serve(conn); err != nil && h.ctx.Err() == nil {
				h.logger.Warn(warning, "from", from, "error", err)
			}
		})
	}
}

// while returns a context that ends with the node, or soon after a condition has ceased to hold.
func (h *Host) while(holds func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(h.ctx)
	h.tasks.Go(func() {
		defer cancel()
		for wakeup.Sleep(ctx, look) && holds() {
		}
	})
	return ctx, cancel
}

// dial opens a stream of a protocol, which ends with ctx or done.
func (h *Host) dial(ctx context.Context, node, protocol string) (stream net.Conn, done func(), err error) {
	if stream, err = h.c.Kit.DialStream(ctx, node, h.c.Name+protocol); err != nil {
		return nil, nil, err
	}
	return stream, bind(ctx, stream), nil
}

// bind has a stream end with ctx or done, and when the other end is gone.
func bind(ctx context.Context, stream net.Conn) (done func()) {
	_ = layers.GiveUp(stream)
	stop := context.AfterFunc(ctx, func() { _ = stream.Close() })
	return func() { stop(); _ = stream.Close() }
}

// appendHead appends what a stream begins with: the partition, and three numbers.
func (p *partition) appendHead(b []byte, first, second, third uint64) []byte {
	for _, f := range []uint64{uint64(p.index), first, second, third} { //#nosec G115 -- an index
		b = binary.LittleEndian.AppendUint64(b, f)
	}
	return b
}

func (h *Host) readHead(r io.Reader) (*partition, [3]uint64, error) {
	var head [4]uint64
	if err := binary.Read(r, binary.LittleEndian, &head); err != nil {
		return nil, [3]uint64{}, err
	}
	if head[0] > uint64(topology.MaxPartitions) {
		return nil, [3]uint64{}, errMalformed
	}
	return h.part(int(head[0])), [3]uint64(head[1:]), nil //#nosec G115 -- bounded
}

// sendCopy has a replica brought the state that goes before this log, unless that is under
// way. The caller holds the lock.
func (p *partition) sendCopy(node string, session uint64) {
	if p.sending[node] {
		return
	}
	if p.sending == nil {
		p.sending = make(map[string]bool)
	}
	p.sending[node] = true
	o := order{reach: p.applied, to: node, session: session}
	p.h.tasks.Go(func() {
		err := p.haveCopied(o)
		if errors.Is(err, errNotLent) {
			err = p.copyTo(p.h.ctx, node, session, func() (replog.Place, func(io.Writer) error, error) {
				p.using.Lock()
				return p.snapshot()
			})
		}
		if err != nil && p.h.ctx.Err() == nil {
			p.h.logger.Warn("a copy has failed and begins anew", "partition", p.index, "node", node, "error", err)
			wakeup.Sleep(p.h.ctx, copyAgain)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if delete(p.sending, node); p.log != nil {
			p.log.Lost(node)
			p.settle()
		}
	})
}

// source takes a snapshot: it returns what writes the state as of a place.
type source func() (replog.Place, func(io.Writer) error, error)

// copyTo brings a replica a snapshot of this copy.
func (p *partition) copyTo(ctx context.Context, node string, session uint64, take source) error {
	stream, done, err := p.h.dial(ctx, node, copies)
	if err != nil {
		return err
	}
	defer done()
	if err := p.writeCopy(stream, session, take); err != nil {
		return err
	}
	_, err = io.ReadFull(stream, make([]byte, 1)) // it was restored
	return err
}

// writeCopy writes a snapshot of this copy for the one of a session.
func (p *partition) writeCopy(to io.Writer, session uint64, take source) error {
	at, snapshot, err := take()
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(to, 64<<10)
	_, err = w.Write(p.appendHead(nil, session, at.Epoch, at.Index))
	pieces := pieceWriter{w}
	if err := errors.Join(err, snapshot(pieces)); err != nil {
		return err // without the end, which says that it is whole
	}
	return errors.Join(pieces.end(), w.Flush())
}

// snapshot is a source. The caller holds using, which it gives up.
func (p *partition) snapshot() (replog.Place, func(io.Writer) error, error) {
	defer p.using.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == nil {
		return replog.Place{}, nil, errGone
	}
	at := p.log.PlaceOf(p.applied)
	return at, p.freeze(), nil
}

// receiveCopy replaces this node's copy of a partition.
func (h *Host) receiveCopy(stream net.Conn) error {
	r := bufio.NewReaderSize(stream, 64<<10)
	p, head, err := h.readHead(r)
	if err != nil {
		return err
	}
	pieces := &pieceReader{r: r, turn: h.large}
	defer pieces.close()
	if err := p.copyFrom(pieces, head[0], replog.Place{Epoch: head[1], Index: head[2]}); err != nil {
		return err
	}
	_, err = stream.Write([]byte{0})
	return err
}

// copyFrom has a snapshot as of a place take the place of the state.
func (p *partition) copyFrom(r *pieceReader, session uint64, at replog.Place) error {
	// An Apply that hangs is waited for now, while nobody waits for this copy.
	if err := p.await(p.h.ctx, func() bool { return p.worker.state == idle }); err != nil {
		return err
	}
	p.copying.Lock()
	defer p.copying.Unlock()
	p.mu.Lock()
	state := p.state
	p.mu.Unlock()
	if d, ok := state.(Durable); ok {
		return d.Replace(r, func(swap func() error) error {
			if err := r.finish(); err != nil {
				return err
			}
			if !p.use(patience) {
				return ErrApplying
			}
			defer p.using.Unlock()
			p.files.Lock()
			defer p.files.Unlock()
			return p.restore(session, at, func() (State, error) { return d, swap() })
		})
	}
	fresh, err := p.h.c.Open(p.index)
	if err != nil {
		return err
	}
	if err := errors.Join(fresh.Restore(r), r.finish()); err != nil {
		return err
	}
	if !p.use(patience) {
		return ErrApplying
	}
	defer p.using.Unlock()
	p.files.Lock()
	defer p.files.Unlock()
	return p.restore(session, at, func() (State, error) {
		if p.h.store == nil {
			return fresh, nil
		}
		return fresh, p.replaceFile(at, fresh.Snapshot())
	})
}

// restore has the log go on from a state that swap returns, which is on disk in the place of
// this one. Meanwhile there is none, and the log takes nothing: the node's other partitions do
// not wait. The caller holds using and files.
func (p *partition) restore(session uint64, at replog.Place, swap func() (State, error)) error {
	p.mu.Lock()
	if p.log == nil || !p.log.Wants(session, at) {
		p.mu.Unlock()
		return errGone
	}
	before := p.state
	p.state = nil
	p.mu.Unlock()
	state, err := swap()
	defer func() {
		t := p.h.c.Kit.Snapshot()
		p.h.turn(t, t.Partitions[p.index]) // what was said meanwhile
	}()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.state = before
		return err
	}
	p.state, p.refused = state, lastRefusal{}
	p.log.Restore(at)
	if p.h.store != nil {
		p.saved(at, p.unfiled)
		p.spend(-p.spent)
		p.h.store.goesOn(p.index, at, p.log.Last())
	}
	p.applied = at.Index
	for i, w := range p.waiting {
		if i <= at.Index {
			delete(p.waiting, i)
			w.then(nil, ErrUnknown)
		}
	}
	p.settle()
	return nil
}

// replaced reports whether another state is taking the place of this one. The caller holds the
// lock.
func (p *partition) replaced() bool { return p.log != nil && p.state == nil }

var errGone = errors.New("the copy is needed no more")

// pieceWriter marks the end of what is written, so that half of it is no whole.
type pieceWriter struct{ w *bufio.Writer }

func (p pieceWriter) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	var n [4]byte
	binary.LittleEndian.PutUint32(n[:], uint32(len(b))) //#nosec G115 -- a buffer
	if _, err := p.w.Write(n[:]); err != nil {
		return 0, err
	}
	return p.w.Write(b)
}

func (p pieceWriter) end() error {
	_, err := p.w.Write(make([]byte, 4))
	return err
}

// largeCopy is how many bytes make a copy one that takes the disk from others.
const largeCopy = 64 << 10

type pieceReader struct {
	r     *bufio.Reader
	left  uint32
	end   bool
	read  int
	turn  gate // held from largeCopy on
	large bool // it is held
}

func (p *pieceReader) close() {
	if p.large {
		p.turn.Unlock()
	}
}

// finish reads to the end, which is the proof that the whole has come.
func (p *pieceReader) finish() error {
	_, err := io.Copy(io.Discard, p)
	return err
}

func (p *pieceReader) Read(b []byte) (int, error) {
	for p.left == 0 {
		if p.end {
			return 0, io.EOF
		}
		var n [4]byte
		if _, err := io.ReadFull(p.r, n[:]); err != nil {
			return 0, errors.Join(io.ErrUnexpectedEOF, err)
		}
		p.left = binary.LittleEndian.Uint32(n[:])
		p.end = p.left == 0
	}
	n, err := p.r.Read(b[:min(len(b), int(p.left))])
	p.left -= uint32(n) //#nosec G115 -- at most left
	if p.read += n; p.read > largeCopy && !p.large {
		p.turn.Lock()
		p.large = true
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
