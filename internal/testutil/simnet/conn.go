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
	forward := newPipe(n, from.ip, to.ip)
	backward := newPipe(n, to.ip, from.ip)
	forward.reverse = backward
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

var _ net.Conn = (*conn)(nil)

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
// process had unread data, and EOF otherwise.
func (c *conn) abort() {
	endErr := io.EOF
	if c.in.closeReader() > 0 {
		endErr = resetError()
	}
	c.out.closeWriter(endErr)
}

// resetError returns the error that Read reports after a connection reset.
func resetError() error { return os.NewSyscallError("read", netutil.ErrReset) }

// pipe is one direction of a stream.
type pipe struct {
	network  *Network
	from, to string
	reverse  *pipe // the opposite direction; set only on the pipe from dialer to listener

	mu                sync.Mutex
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

func newPipe(n *Network, from, to string) *pipe {
	p := &pipe{network: n, from: from, to: to}
	p.wake.L = &p.mu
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
		case p.readerClosed && p.reverse == nil && p.network.rejects(p.to, p.from):
			return len(b), nil // the firewall blocks the reset, so the write appears to succeed
		case p.readerClosed:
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

// deliver delivers the chunks that are due. While the path is cut, it schedules a retry instead.
func (p *pipe) deliver() {
	_, open := p.network.samplePath(p.from, p.to)
	// A firewall in front of the listener drops the data and resets the dialer.
	if p.reverse != nil && p.network.rejects(p.from, p.to) {
		p.mu.Lock()
		p.inFlight = nil
		p.deliveryScheduled = false
		p.buffered = len(p.unread)
		p.mu.Unlock()
		p.reverse.resetReader()
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.deliveryScheduled = false
	if p.readerClosed {
		p.inFlight = nil
		return
	}
	if !open {
		p.deliveryScheduled = true
		time.AfterFunc(blockedRetryInterval, p.deliver)
		return
	}
	now := time.Now()
	for len(p.inFlight) > 0 {
		c := p.inFlight[0]
		if c.deliverAt.After(now) || !p.network.fitsMTU(p.from, p.to, len(c.data)) {
			break
		}
		p.inFlight = p.inFlight[1:]
		p.unread = append(p.unread, c.data...)
		if c.endErr != nil {
			p.endErr = c.endErr
			if c.endErr != io.EOF {
				p.unread = nil
			}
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

// resetReader discards the unread data and makes the reader get a connection reset.
func (p *pipe) resetReader() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endErr = resetError()
	p.unread = nil
	p.wake.Broadcast()
}

// closeReader closes the reading side, and returns the number of unread bytes.
func (p *pipe) closeReader() (unread int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readerClosed = true
	p.stopTimer(&p.readDeadline)
	p.wake.Broadcast()
	return len(p.unread)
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
