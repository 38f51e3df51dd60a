package simnet

import (
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// windowSize is the maximum number of bytes that may be in flight or unread in one direction.
const windowSize = 256 << 10

// newConnPair returns the dialer's end and the listener's end of a new stream.
func newConnPair(n *Network, from, to *Host, local, remote net.Addr) (dialerEnd, listenerEnd *conn) {
	mu := new(sync.Mutex)
	forward := newPipe(n, mu, from.ip, to.ip)
	backward := newPipe(n, mu, to.ip, from.ip)
	forward.fromDialer = true
	forward.reverse, backward.reverse = backward, forward
	dialerEnd = &conn{host: from, in: backward, out: forward, local: local, remote: remote}
	listenerEnd = &conn{host: to, in: forward, out: backward, local: remote, remote: local}
	return dialerEnd, listenerEnd
}

// conn is one end of a stream.
type conn struct {
	host          *Host
	in, out       *pipe
	local, remote net.Addr
	resetOnClose  atomic.Bool // set by SetLinger(0)
}

var _ netutil.UrgentConn = (*conn)(nil)

func (c *conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error) { return c.out.write(b) }
func (c *conn) LocalAddr() net.Addr         { return c.local }
func (c *conn) RemoteAddr() net.Addr        { return c.remote }
func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.readDeadline, t)
	return nil
}
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writeDeadline, t)
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetLinger mimics net.TCPConn.SetLinger: if sec is 0, Close resets the stream.
func (c *conn) SetLinger(sec int) error { c.resetOnClose.Store(sec == 0); return nil }

// SendUrgent marks the stream, and sends one ordinary byte. A proxy relays that byte, but not the mark.
func (c *conn) SendUrgent() error {
	c.out.hasUrgent.Store(true)
	_, err := c.Write([]byte{'.'})
	return err
}

// ReceiveUrgent reads the byte of SendUrgent, and reports whether the other end of this stream has sent it.
func (c *conn) ReceiveUrgent() (bool, error) {
	_, err := c.Read(make([]byte, 1))
	return c.in.hasUrgent.Load(), err
}

// Close closes the stream. The peer reads the data in flight and then EOF, unless SetLinger requested
// a reset.
func (c *conn) Close() error {
	c.host.network.mu.Lock()
	delete(c.host.conns, c)
	c.host.network.mu.Unlock()
	c.in.closeReader()
	if c.resetOnClose.Load() {
		c.out.closeWriter(resetError())
	} else {
		c.out.closeWriter(io.EOF)
	}
	return nil
}

// abort closes the stream as the kernel does when a process exits. The peer gets a reset if the
// process had unread data or had called SetLinger(0), and EOF otherwise.
func (c *conn) abort() {
	endErr := io.EOF
	if c.in.closeReader() > 0 || c.resetOnClose.Load() {
		endErr = resetError()
	}
	c.out.closeWriter(endErr)
}

// resetError returns the error that Read reports after a connection reset.
func resetError() error { return os.NewSyscallError("read", netutil.ErrReset) }

// pipe is one direction of a stream.
type pipe struct {
	network    *Network
	from, to   string
	reverse    *pipe // the opposite direction
	fromDialer bool
	hasUrgent  atomic.Bool // set by SendUrgent

	mu                *sync.Mutex // shared with reverse
	wake              sync.Cond
	inFlight          []chunk // sent but not yet delivered, oldest first
	deliveryScheduled bool    // a delivery timer is set for inFlight[0]
	unread            []byte  // delivered but not yet read
	buffered          int     // bytes in inFlight and unread
	endErr            error   // returned after all data has been read: io.EOF or a reset
	writerClosed      bool
	readerClosed      bool
	readDeadline      deadline
	writeDeadline     deadline
}

// chunk is a piece of data in flight. A chunk with a non-nil endErr closes the pipe.
type chunk struct {
	deliverAt time.Time
	data      []byte
	endErr    error
}

// deadline is an I/O deadline, with a timer that wakes blocked callers when it expires.
type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) expired() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func newPipe(n *Network, mu *sync.Mutex, from, to string) *pipe {
	p := &pipe{network: n, mu: mu, from: from, to: to}
	p.wake.L = mu
	return p
}

func (p *pipe) setDeadline(d *deadline, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	d.at = t
	if !t.IsZero() {
		d.timer = time.AfterFunc(time.Until(t), p.wake.Broadcast)
	}
	p.wake.Broadcast()
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.readerClosed:
			return 0, &net.OpError{Op: "read", Net: "sim", Err: net.ErrClosed}
		case p.readDeadline.expired():
			return 0, &net.OpError{Op: "read", Net: "sim", Err: os.ErrDeadlineExceeded}
		case len(p.unread) > 0:
			n := copy(b, p.unread)
			p.unread = p.unread[n:]
			p.buffered -= n
			p.wake.Broadcast()
			return n, nil
		case p.endErr == io.EOF:
			return 0, io.EOF
		case p.endErr != nil:
			return 0, &net.OpError{Op: "read", Net: "sim", Err: p.endErr}
		}
		p.wake.Wait()
	}
}

func (p *pipe) write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := 0
	for {
		switch {
		case p.writerClosed:
			return sent, &net.OpError{Op: "write", Net: "sim", Err: net.ErrClosed}
		case p.reverse.endErr != nil: // the peer's close or reset has arrived
			return sent, &net.OpError{Op: "write", Net: "sim", Err: os.NewSyscallError("write", syscall.EPIPE)}
		case p.writeDeadline.expired():
			return sent, &net.OpError{Op: "write", Net: "sim", Err: os.ErrDeadlineExceeded}
		case sent == len(b):
			return sent, nil
		case p.buffered < windowSize:
			n := min(len(b)-sent, windowSize-p.buffered)
			p.send(chunk{data: append([]byte(nil), b[sent:sent+n]...)})
			p.network.countSent(p.to, n)
			sent += n
			continue
		}
		p.wake.Wait()
	}
}

// send schedules the delivery of a chunk. The caller holds mu.
func (p *pipe) send(c chunk) {
	delay, _ := p.network.samplePath(p.from, p.to)
	delay += p.network.retransmissionDelay(1, initialRTO)
	delay += p.network.linkDelay(p.from, p.to, len(c.data))
	delay += p.network.reserveBandwidth(p.from, p.to, len(c.data))
	c.deliverAt = time.Now().Add(delay)
	if n := len(p.inFlight); n > 0 && c.deliverAt.Before(p.inFlight[n-1].deliverAt) {
		c.deliverAt = p.inFlight[n-1].deliverAt // never overtake an earlier chunk
	}
	p.buffered += len(c.data)
	p.inFlight = append(p.inFlight, c)
	if !p.deliveryScheduled {
		p.deliveryScheduled = true
		time.AfterFunc(time.Until(c.deliverAt), p.deliver)
	}
}

// deliver runs when the oldest chunk in flight is due. While the path is cut, it schedules a retry.
func (p *pipe) deliver() {
	_, open := p.network.samplePath(p.from, p.to)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deliveryScheduled = false
	switch {
	case p.readerClosed && p.writerClosed:
		p.dropInFlight()
	case p.fromDialer && p.network.rejects(p.from, p.to):
		// A firewall in front of the listener drops the data and resets the dialer.
		p.dropInFlight()
		p.reverse.end(resetError())
	case !open:
		p.deliveryScheduled = true
		time.AfterFunc(blockedRetryInterval, p.deliver)
	case p.readerClosed:
		p.dropInFlight()
		if p.reverse.endWasLost() {
			p.reverse.send(chunk{endErr: resetError()})
		}
	default:
		p.deliverDueChunks()
	}
}

// deliverDueChunks gives the reader the chunks that are due, and schedules the next one. The caller holds mu.
func (p *pipe) deliverDueChunks() {
	now := time.Now()
	for len(p.inFlight) > 0 {
		c := p.inFlight[0]
		if c.deliverAt.After(now) || !p.network.fitsMTU(p.from, p.to, len(c.data)) {
			break
		}
		p.inFlight = p.inFlight[1:]
		p.unread = append(p.unread, c.data...)
		if c.endErr != nil {
			p.end(c.endErr)
		}
	}
	if len(p.inFlight) > 0 {
		p.deliveryScheduled = true
		wait := time.Until(p.inFlight[0].deliverAt)
		if wait <= 0 {
			wait = blockedRetryInterval // the chunk exceeds the MTU
		}
		time.AfterFunc(wait, p.deliver)
	}
	p.wake.Broadcast()
}

// dropInFlight discards the chunks in flight, which makes room for the writer. The caller holds mu.
func (p *pipe) dropInFlight() {
	p.inFlight = nil
	p.buffered = len(p.unread)
	p.wake.Broadcast()
}

// end tells the receiving side that the stream has ended: its reads return endErr, and its writes fail. A reset also
// discards the unread data. The caller holds mu.
func (p *pipe) end(endErr error) {
	p.endErr = endErr
	if endErr != io.EOF {
		p.dropUnread()
	}
	p.wake.Broadcast()
	p.reverse.wake.Broadcast()
}

// dropUnread discards the data that has arrived, and returns its length. The caller holds mu.
func (p *pipe) dropUnread() (bytes int) {
	bytes = len(p.unread)
	p.buffered -= bytes
	p.unread = nil
	return bytes
}

// endWasLost reports whether a firewall has dropped the writer's close. The caller holds mu.
func (p *pipe) endWasLost() bool { return p.writerClosed && len(p.inFlight) == 0 && p.endErr == nil }

// closeReader closes the reading side, and returns the number of unread bytes.
func (p *pipe) closeReader() (unread int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readerClosed = true
	p.stopTimer(&p.readDeadline)
	p.wake.Broadcast()
	return p.dropUnread()
}

// closeWriter closes the writing side. The reader gets endErr after the data in flight.
func (p *pipe) closeWriter(endErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopTimer(&p.writeDeadline)
	if !p.writerClosed {
		p.writerClosed = true
		p.send(chunk{endErr: endErr})
	}
	p.wake.Broadcast()
}

func (p *pipe) stopTimer(d *deadline) {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}
