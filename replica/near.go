package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
)

// GetNear is Get by a copy nearby: it may miss changes that were answered less than age
// before the call, and none that are older. On a node that has a copy of the key it asks
// nobody else, but for one call per partition and age. A program outside the cluster asks
// the copies in turn.
//
// A copy that has not heard from the key's primary for so long answers nothing: then the
// error is ErrUnavailable, with that of ctx.
func (t *Table[S]) GetNear(ctx context.Context, key string, age time.Duration) (s S, err error) {
	request := fields.Append([]byte{askNear}, rowOf(t.name, key))
	b, err := t.asker.ask(ctx, key, binary.AppendUvarint(request, uint64(max(0, age)))) //#nosec G115 -- not negative
	if err != nil {
		return s, err
	}
	r := fields.Reader{B: b}
	r.Uvarint()
	return t.read(&r)
}

// ReadNear is Read by a copy nearby: it may miss commands that were answered less than age
// before the call, and none that are older. On a node that has a copy of the key's partition it
// asks nobody else, but for one call per partition and age. A node without one asks the primary, as
// does one whose Apply has lasted for 100 ms, and a program outside the cluster the copies in turn.
func (l *Log) ReadNear(ctx context.Context, key string, query []byte, age time.Duration) ([]byte, error) {
	if l.host == nil {
		//#nosec G115 -- not negative
		request := binary.AppendUvarint(fields.Append([]byte{askNear}, key), uint64(max(0, age)))
		return l.ask(ctx, key, append(request, query...))
	}
	began := l.copies.now()
	if answer, near, err := l.near(key, query, age, applyWithin); near {
		return answer, err
	}
	p, unknown := l.ck.GetPartition(key)
	b, err := l.ask(ctx, key, append(fields.Append([]byte{askSure}, key), query...))
	if err != nil {
		return nil, err
	}
	r := fields.Reader{B: b}
	last := r.Uvarint()
	if unknown == nil && !r.Bad && last < (p.Epoch+1)<<epochBits { // a later epoch may be that of a half
		l.copies.note(p.Index, heard{at: began, last: last})
	}
	return r.B, nil
}

// applyWithin is how long an Apply may last before the primary is asked instead of a copy nearby.
const applyWithin = 100 * time.Millisecond

// near has this node's copy answer, if there is one that is new enough, and whose Apply lasts no
// longer than within.
func (l *Log) near(key string, query []byte, age, within time.Duration) (answer []byte, near bool, err error) {
	began := l.copies.now()
	p, known := l.partition(key)
	if !known {
		return nil, false, nil
	}
	l.host.Look(p, within, func(state host.State) {
		if now, _ := l.partition(key); now != p {
			return // it was split meanwhile
		}
		s := commandsOf(state)
		if h, ok := l.copies.since(p, s.last()); ok && began-h.at <= age {
			near = true
			answer, err = s.query(query)
		}
	})
	return answer, near, err
}

// serveClient answers a program outside the cluster, and returns what is left to do.
func (l *Log) serveClient(request []byte, answer func([]byte)) (again func(context.Context)) {
	r := fields.Reader{B: request}
	if kind := r.Take(1); kind == nil || kind[0] != askNear {
		l.answer(request, answer)
		return nil
	}
	key, age := string(r.Bytes()), time.Duration(r.Uvarint()) //#nosec G115 -- what is negative is never near
	tell := func(found []byte, err error) {
		switch {
		case errors.Is(err, ErrUnavailable):
			answer(say(tellElse, 0))
		case err != nil:
			answer(refuse(err))
		default:
			answer(append(say(tellDone, 0), found...))
		}
	}
	if r.Bad {
		tell(nil, errMalformed)
		return nil
	}
	if err := l.host.Asleep(); err != nil {
		answer(unable(err))
		return nil
	}
	if found, near, err := l.near(key, r.B, age, 0); near {
		tell(found, err)
		return nil
	}
	query := bytes.Clone(r.B)
	return func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, nearWithin)
		defer cancel()
		tell(l.ReadNear(ctx, key, query, age))
	}
}

// heard is what a partition's primary has said of it: a copy that has its last change has
// all that were answered before.
type heard struct {
	at          time.Duration // when it was asked, by the node's clock
	last, clock uint64        // the seq of the last change, and the partition's clock
}

// copies tell how old this node's copies are.
type copies struct {
	mu  sync.Mutex
	now func() time.Duration // goes on while the machine sleeps
	all map[int]*reach
}

// reach is how far one copy is known to go.
type reach struct {
	sure heard
	// next is what the copy may lack yet. It stays until the copy has it: under a steady
	// load there is always something newer.
	next *heard
}

// note remembers what a primary has said.
func (c *copies) note(partition int, h heard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all == nil {
		c.all = make(map[int]*reach)
	}
	r := c.all[partition]
	if r == nil {
		r = new(reach)
		c.all[partition] = r
	}
	if r.next == nil {
		r.next = &h
	}
}

// since returns the newest of what a primary has said that a copy with the given last change
// has; false if that was never so.
func (c *copies) since(partition int, last uint64) (heard, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.all[partition]
	if r == nil {
		return heard{}, false
	}
	if r.next != nil && last >= r.next.last {
		r.sure, r.next = *r.next, nil
	}
	return r.sure, r.sure.at != 0 && last >= r.sure.last // a copy may have begun anew
}

// try implements way: what may be old is read from this node's copy.
func (c *core) try(ctx context.Context, key string, request []byte) ([]byte, int, error) {
	if request[0] != askNear {
		return c.inside.try(ctx, key, request)
	}
	r := fields.Reader{B: request[1:]}
	row, age := r.Bytes(), time.Duration(r.Uvarint()) //#nosec G115 -- GetNear has written it
	p, err := c.ck.GetPartition(key)
	if err != nil {
		return nil, 0, errNobody
	}
	if reply := c.near(p, string(row), age); reply != nil {
		return reply, p.Index, nil
	}
	return c.sure(ctx, key, string(row))
}

// near answers from this node's copy, or returns nil if that may be too old.
func (c *core) near(p *clusterkit.Partition, row string, age time.Duration) (reply []byte) {
	began := c.copies.now()
	c.host.Look(p.Index, 0, func(s host.State) {
		r := s.(*rows)
		if h, ok := c.copies.since(p.Index, r.last); ok && began-h.at <= age {
			if found, clock := r.get(row), max(h.clock, r.clock); !found.over(clock) { // else its primary tells
				reply = found.appendTo(binary.AppendUvarint(say(tellDone, clock), r.last), alongAll)
			}
		}
	})
	return reply
}

// sure has the primary answer, and notes how far this node's copy must go to be as new.
func (c *core) sure(ctx context.Context, key, row string) ([]byte, int, error) {
	asked := c.copies.now()
	p, err := c.ck.GetPartition(key)
	if err != nil {
		return nil, 0, errNobody
	}
	reply, partition, err := c.inside.try(ctx, key, binary.AppendUvarint(fields.Append([]byte{askSure}, row), p.Epoch))
	if err != nil {
		return nil, 0, fmt.Errorf("%w: %w", errNobody, err) // a read may be asked again
	}
	r := fields.Reader{B: reply}
	if told, clock, last := r.Take(1), r.Uvarint(), r.Uvarint(); !r.Bad && told[0] == tellDone && last > 0 {
		c.copies.note(p.Index, heard{asked, last, clock})
	}
	return reply, partition, nil
}

// surely answers as the primary, with the seq of the partition's last change and a row. Who knows of
// an earlier epoch is told no seq: his copy may have the keys of two partitions.
func (c *core) surely(p *clusterkit.Partition, key string, epoch uint64) (reply []byte) {
	if err := c.host.Read(p, func(s host.State) {
		r := s.(*rows)
		clock, last := c.clocks.now(p, r.clock), r.last
		if epoch != 0 && epoch != p.Epoch {
			last = 0
		}
		reply = r.get(key).appendTo(binary.AppendUvarint(say(tellDone, clock), last), alongAll)
	}); err != nil {
		return unable(err)
	}
	return reply
}
