package mesh

import (
	"context"
	"encoding/binary"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
)

const (
	// writeWithin is how long a node may take for what is written at once.
	writeWithin = 10 * time.Second
	// again is the pause before a node is dialled again.
	again = 20 * time.Millisecond
)

// link is the way to one other node.
type link struct {
	m    *Mesh
	node string
	wake chan struct{} // cap 1

	mu         sync.Mutex
	due, asked map[int]struct{} // topics; asked is next's, and empty otherwise
	within     time.Duration    // so soon it speaks, as of the last timer; 0 when that is over
	out        []byte           // frames of calls and answers
	last       uint64
	calls      map[uint64]call
	in         net.Conn // the last stream from the node
}

// call waits for its answer; nil is none.
type call struct {
	topic  int
	answer chan<- []byte // cap 1
}

func (l *link) hurry() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// appendFrame appends a frame with a call's ID.
func appendFrame(b []byte, kind byte, id uint64, body []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(8+len(body))) //#nosec G115 -- far below
	return append(binary.LittleEndian.AppendUint64(append(b, kind), id), body...)
}

// frame has a frame sent, unless too much waits. One without a body always is.
func (l *link) frame(kind byte, id uint64, body []byte) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.out) > maxWaiting && len(body) > 0 {
		return false
	}
	l.out = appendFrame(l.out, kind, id, body)
	l.hurry()
	return true
}

func (l *link) ask(c call, request []byte) (id uint64, ok bool) {
	l.mu.Lock()
	l.last++
	id = l.last
	l.calls[id] = c
	l.mu.Unlock()
	if ok = l.frame(asked, id, request); !ok {
		l.mu.Lock()
		delete(l.calls, id)
		l.mu.Unlock()
	}
	return id, ok
}

// reply has an answer sent, or an empty one if too much waits: else its caller would wait for ever.
func (l *link) reply(id uint64, answer []byte) {
	if !l.frame(replied, id, answer) {
		l.frame(replied, id, nil)
	}
}

func (l *link) answered(id uint64, b []byte) {
	l.mu.Lock()
	c, ok := l.calls[id]
	delete(l.calls, id)
	l.mu.Unlock()
	if ok {
		c.answer <- append([]byte(nil), b...)
	}
}

// end ends the calls that are not to go on.
func (l *link) end(goes func(call) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, c := range l.calls {
		if !goes(c) {
			delete(l.calls, id)
			c.answer <- nil
		}
	}
}

// lost takes note that a stream has ended, in either direction.
func (l *link) lost() {
	l.end(func(call) bool { return false })
	if l.m.ctx.Err() == nil {
		l.m.c.Lost(l.node)
	}
}

// listens takes note of the stream by which the node asks.
func (l *link) listens(in net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.in = in
}

// hangUp ends that stream when there is none back: else the node would wait for answers that are lost.
func (l *link) hangUp() {
	l.mu.Lock()
	in := l.in
	l.in = nil
	l.mu.Unlock()
	if in != nil {
		_ = in.Close()
	}
}

// run keeps a stream to the node while there is something to say.
func (l *link) run() {
	for {
		select {
		case <-l.wake:
		case <-l.m.ctx.Done():
			return
		}
		b := l.next(nil)
		if len(b) == 0 {
			continue
		}
		stream, err := l.m.c.Kit.DialStream(l.m.ctx, l.node, l.m.c.Name)
		if err == nil {
			_ = layers.GiveUp(stream) // as the other end does
			l.talk(stream, b)
		} else {
			l.hangUp()
		}
		l.lost()
		select {
		case <-time.After(again):
			l.hurry()
		case <-l.m.ctx.Done():
			return
		}
	}
}

// talk writes b, and what comes after it, until the stream breaks.
func (l *link) talk(stream net.Conn, b []byte) {
	broken := make(chan struct{})
	var reading sync.WaitGroup
	defer reading.Wait()
	defer func() { _ = stream.Close() }()
	defer context.AfterFunc(l.m.ctx, func() { _ = stream.Close() })()
	reading.Go(func() {
		defer close(broken)
		_, _ = stream.Read(make([]byte, 1)) // nothing ever comes but its end
	})
	for {
		if len(b) > 0 {
			if stream.SetWriteDeadline(time.Now().Add(writeWithin)) != nil {
				return
			}
			if _, err := stream.Write(b); err != nil {
				return
			}
			b = l.next(b)
			continue
		}
		select {
		case <-l.wake:
			runtime.Gosched() // who is ready to say something does it first
			b = l.next(b)
		case <-broken:
			return
		case <-l.m.ctx.Done():
			return
		}
	}
}

// cut returns the frames for one write, and the rest: topics must not wait for a burst of calls.
func cut(frames []byte) (first, rest []byte) {
	if len(frames) <= enough {
		return frames, nil
	}
	n := 0
	for n < enough {
		n += 5 + int(binary.LittleEndian.Uint32(frames[n:]))
	}
	return frames[:n:n], frames[n:]
}

// next returns what there is to say: calls, answers, and what topics have. It takes back the
// memory of what was said before.
func (l *link) next(before []byte) []byte {
	if cap(before) > enough {
		before = nil // a burst is over
	}
	l.mu.Lock()
	b, rest := cut(l.out)
	if l.out = rest; len(rest) == 0 {
		l.out = before[:0]
	}
	if len(l.due) == 0 {
		l.mu.Unlock()
		return b
	}
	l.due, l.asked = l.asked, l.due
	l.mu.Unlock()
	defer clear(l.asked)
	from := len(b)
	b = append(b, 0, 0, 0, 0, said)
	for topic := range l.asked {
		more := true
		if len(b)-from < enough {
			b, more = l.m.c.Gather(l.node, topic, b)
		}
		if more {
			l.m.Tell(l.node, topic, 0)
		}
	}
	if len(b) == from+5 {
		return b[:from]
	}
	binary.LittleEndian.PutUint32(b[from:], uint32(len(b)-from-5)) //#nosec G115 -- far below
	return b
}
