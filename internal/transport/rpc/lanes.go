package rpc

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
)

const (
	// fragmentSize is a lane's share of one round. A larger payload travels in fragments of this size.
	fragmentSize = 16 << 10
	// maxPartial limits the payloads that are partly sent, and so the memory that the receiver needs for them.
	maxPartial = 8
	// outgoingOverhead is the memory of a queued call and its lane, without the payload.
	outgoingOverhead = 256
)

// outgoing is a request or a response in a sendQueue.
type outgoing struct {
	header
	unsent     []byte
	size       int   // its part of sendQueue.bytes
	waiting    bool  // it is in sendQueue.waiting
	partial    bool  // some fragments may be sent
	queuedIn   *lane // nil if it is not queued
	prev, next *outgoing
}

// lane is a FIFO queue of payloads.
type lane struct {
	id         uint32
	head, tail *outgoing
	credit     int // the bytes that the lane may still send in this round
	next       *lane
}

// sendQueue serves lanes by deficit round-robin. It refers to payloads and copies them only into the write buffer.
// It is not safe for concurrent use.
type sendQueue struct {
	lanes       map[uint32]*lane // the lanes in the round
	first, last *lane
	free        *lane
	cancels     []byte      // encoded cancel frames
	waiting     []*outgoing // large payloads that maxPartial holds back, at most one for each lane
	partial     int
	bytes       int // the memory of the queued payloads, including their parts that are sent
}

func (q *sendQueue) push(o *outgoing) {
	l := q.lanes[o.lane]
	if l == nil {
		l = q.addLane(o.lane)
	}
	o.queuedIn, o.prev = l, l.tail
	if l.tail == nil {
		l.head = o
	} else {
		l.tail.next = o
	}
	l.tail = o
	o.size = outgoingOverhead + len(o.unsent)
	q.bytes += o.size
}

func (q *sendQueue) addLane(id uint32) *lane {
	if q.lanes == nil {
		q.lanes = make(map[uint32]*lane)
	}
	if q.free == nil {
		q.free = new(lane)
	}
	l := q.free
	q.free = l.next
	*l = lane{id: id}
	q.lanes[id] = l
	q.schedule(l)
	return l
}

// schedule puts l at the end of the round.
func (q *sendQueue) schedule(l *lane) {
	l.next = nil
	if q.first == nil {
		q.first = l
	} else {
		q.last.next = l
	}
	q.last = l
}

func (q *sendQueue) remove(o *outgoing) {
	if o.prev == nil {
		o.queuedIn.head = o.next
	} else {
		o.prev.next = o.next
	}
	if o.next == nil {
		o.queuedIn.tail = o.prev
	} else {
		o.next.prev = o.prev
	}
	if o.partial {
		q.partial--
	}
	if o.waiting {
		q.waiting = slices.DeleteFunc(q.waiting, func(other *outgoing) bool { return other == o })
	}
	q.bytes -= o.size
	*o = outgoing{header: o.header}
}

// cancel queues a cancel frame. It precedes all other frames, so the receiver discards the fragments of a removed
// payload before another payload takes its place.
func (q *sendQueue) cancel(id uint64) {
	q.cancels = header{kind: kindCancel, id: id}.append(q.cancels, 0)
}

func (q *sendQueue) appendCancels(buf []byte) []byte {
	buf = append(buf, q.cancels...)
	q.cancels = nil
	return buf
}

// fill appends frames to buf until it holds a batch or the queue is empty.
// It calls prepare before each frame. If prepare returns false, it must have removed its argument.
func (q *sendQueue) fill(buf []byte, prepare func(*outgoing) bool) []byte {
	buf = q.appendCancels(buf)
	for q.first != nil && len(buf) < batchSize {
		l := q.first
		q.first = l.next
		l.credit = min(l.credit, 0) + fragmentSize + headerSize
		for l.credit > 0 && l.head != nil {
			q.admit(l.head)
			if l.head.waiting {
				break
			}
			if !prepare(l.head) {
				buf = q.appendCancels(buf)
				continue
			}
			before := len(buf)
			buf = q.appendFrame(buf, l.head)
			l.credit -= len(buf) - before
		}
		if l.head != nil {
			q.schedule(l)
		} else {
			delete(q.lanes, l.id)
			l.next, q.free = q.free, l
		}
	}
	return buf
}

// admit makes a large payload wait until it may send fragments. Payloads start in the order in which they asked.
func (q *sendQueue) admit(o *outgoing) {
	if o.partial || len(o.unsent) <= fragmentSize {
		return
	}
	if !o.waiting {
		o.waiting = true
		q.waiting = append(q.waiting, o)
	}
	if q.partial < maxPartial && q.waiting[0] == o {
		q.waiting = slices.Delete(q.waiting, 0, 1)
		o.waiting, o.partial = false, true
		q.partial++
	}
}

// appendFrame appends the next frame of o, and removes o after its last frame.
func (q *sendQueue) appendFrame(buf []byte, o *outgoing) []byte {
	if len(o.unsent) <= fragmentSize {
		buf = o.append(buf, len(o.unsent))
		buf = append(buf, o.unsent...)
		q.remove(o)
		return buf
	}
	buf = header{kind: kindFragment, id: o.id}.append(buf, fragmentSize)
	buf = append(buf, o.unsent[:fragmentSize]...)
	o.unsent = o.unsent[fragmentSize:]
	return buf
}

// assembler holds the fragments of incomplete payloads by call ID.
type assembler map[uint64][][]byte

// fragmentPool has the memory of fragments that finish has copied.
var fragmentPool = sync.Pool{New: func() any { return new([fragmentSize]byte) }}

func (a assembler) add(id uint64, fragment []byte) error {
	if len(fragment) != fragmentSize {
		return fmt.Errorf("%w: a fragment has %d bytes", ErrProtocol, len(fragment))
	}
	stored := fragmentPool.Get().(*[fragmentSize]byte)
	copy(stored[:], fragment)
	a[id] = append(a[id], stored[:])
	if len(a) > maxPartial {
		return fmt.Errorf("%w: more than %d payloads are incomplete", ErrProtocol, maxPartial)
	}
	if len(a[id])*fragmentSize > MaxPayload {
		return ErrTooLarge
	}
	return nil
}

// finish returns the whole payload in new memory.
func (a assembler) finish(id uint64, last []byte) ([]byte, error) {
	fragments := a[id]
	if fragments == nil {
		return bytes.Clone(last), nil
	}
	delete(a, id)
	if len(fragments)*fragmentSize+len(last) > MaxPayload {
		return nil, ErrTooLarge
	}
	payload := bytes.Join(append(fragments, last), nil)
	for _, fragment := range fragments {
		if fragment != nil { // A server discards the fragments for which a client has no room.
			fragmentPool.Put((*[fragmentSize]byte)(fragment))
		}
	}
	return payload, nil
}
