package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	// dialWithin bounds a dial: a node that hangs may lead nothing any more.
	dialWithin = time.Second
	// refreshEvery is how often the map is fetched, at most, because a node did not answer.
	refreshEvery = 50 * time.Millisecond
	// lookEvery is how often calls are looked at that may have been made by an old map.
	lookEvery = time.Second
)

// Dial declares a table of a cluster in a program outside of it, as New does on the nodes:
// with the same name, type and options. Its methods do the same as there, and end with
// ErrUnavailable and client.ErrDenied where the client may not speak with the nodes' programs
// (see client.Client.DialStream). It lives as long as the client.
//
// The error is what another program could not read of S.
func Dial[S any](c *client.Client, name string, o Options) (*Table[S], error) {
	t, wrong := declare[S](name, o)
	if wrong != nil {
		return nil, fmt.Errorf("replica: table %s: %w", name, wrong)
	}
	t.asker = &from(c).asker
	return t, nil
}

// DialLog declares a log of a cluster in a program outside of it, as NewLog does on the nodes.
// Its methods do the same as there, and end as those of a table of Dial.
func DialLog(c *client.Client, name string) *Log {
	l := &Log{name: name}
	l.way = toLog{from(c), protocolOf(name)}
	return l
}

// outside is how all tables of a client ask, and its logs: by streams to each node.
type outside struct {
	client  *client.Client
	asker   asker
	ctx     context.Context // ends with the client
	cancel  context.CancelFunc
	dialing keys          // by node
	turn    atomic.Uint32 // of the copies that are asked

	mu        sync.Mutex
	tasks     sync.WaitGroup // none begins once ctx has ended
	follows   bool
	streams   map[door]*wire.Caller
	shut      map[door]shut
	refreshed time.Time
}

// door is where a stream leads to.
type door struct{ node, protocol string }

// shut is why a door did not open, and since when: whoever comes soon after has the same answer.
// When a node dies all its callers come, and the others need the processor to take over.
type shut struct {
	why   error
	since time.Time
}

// toLog is the way to a log.
type toLog struct {
	*outside
	protocol string
}

func (l toLog) try(ctx context.Context, key string, request []byte) ([]byte, int, error) {
	return l.call(ctx, l.protocol, key, request)
}

// from returns the outside of a client.
func from(c *client.Client) *outside {
	out := &outside{client: c, streams: make(map[door]*wire.Caller), shut: make(map[door]shut)}
	out.asker.way = out
	out.ctx, out.cancel = context.WithCancel(context.Background())
	return c.Attach(out).(*outside)
}

// Close is called by the client's.
func (o *outside) Close() error {
	o.mu.Lock()
	o.cancel()
	o.mu.Unlock()
	o.tasks.Wait()
	return nil
}

func (o *outside) over() (<-chan struct{}, error) { return o.ctx.Done(), client.ErrClosed }

func (o *outside) ready(ctx context.Context) error {
	if _, err := o.client.Ready(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.follows && o.ctx.Err() == nil {
		o.follows = true
		o.tasks.Go(o.follow)
	}
	return nil
}

// follow ends the calls to nodes that do not lead what they concern any more.
func (o *outside) follow() {
	for version := uint64(0); o.ctx.Err() == nil; {
		ctx, cancel := context.WithTimeout(o.ctx, lookEvery)
		_, err := o.client.WaitVersion(ctx, version+1)
		cancel()
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			wakeup.Sleep(o.ctx, refreshEvery) // no node tells just now
		}
		m := o.client.Map()
		version = m.Version
		o.mu.Lock()
		clear(o.shut)
		for to, s := range o.streams {
			s.End(func(partition int) bool {
				if err != nil { // calls wait and no news come: who would tell may hang as well
					o.client.Refresh()
				}
				if partition >= len(m.Partitions) { // it was asked by a newer map, after a split
					return true
				}
				p := m.Partitions[partition].Primary
				return p != nil && p.ID == to.node
			})
		}
		o.mu.Unlock()
	}
}

func (o *outside) active(node string) bool {
	n := o.client.Map().Node(node)
	return n != nil && n.Active
}

func (o *outside) version() uint64 {
	if m := o.client.Map(); m != nil {
		return m.Version
	}
	return 0
}

func (o *outside) wait(ctx context.Context, version uint64) {
	_, _ = o.client.WaitVersion(ctx, version)
}

func (o *outside) partition(key string) (int, bool) {
	m := o.client.Map()
	if m == nil {
		return 0, false
	}
	return m.Locate(key).Index, true
}

// try implements way.
func (o *outside) try(ctx context.Context, key string, request []byte) ([]byte, int, error) {
	return o.call(ctx, protocol, key, request)
}

func (o *outside) call(ctx context.Context, protocol, key string, request []byte) ([]byte, int, error) {
	p := o.client.Map().Locate(key)
	node := p.Primary
	if all := append(slices.Clip(p.Replicas), node); request[0] == askNear {
		node = all[int(o.turn.Add(1)%uint32(len(all)))] //#nosec G115 -- a few nodes
	}
	if node == nil {
		return nil, 0, errNobody
	}
	s, err := o.stream(ctx, door{node.ID, protocol})
	switch {
	case errors.Is(err, client.ErrDenied):
		return nil, 0, hopeless{err}
	case err != nil:
		o.refresh()
		return nil, 0, fmt.Errorf("%w: %w", errNobody, err)
	}
	reply, err := s.Call(ctx, p.Index, request)
	switch {
	case errors.Is(err, wire.ErrBusy):
		return nil, 0, fmt.Errorf("%w: %w", errNobody, err)
	case err != nil:
		o.refresh()
		return nil, 0, broken{node.ID, err}
	case len(reply) > 0 && (reply[0] == tellElse || reply[0] == tellApart):
		o.refresh()
	}
	return reply, p.Index, nil
}

// refresh says that the map may be old.
func (o *outside) refresh() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if now := time.Now(); now.Sub(o.refreshed) > refreshEvery {
		o.refreshed = now
		o.client.Refresh()
	}
}

// stream returns the one that leads there, and opens it if there is none.
func (o *outside) stream(ctx context.Context, to door) (*wire.Caller, error) {
	known := func() (*wire.Caller, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		if s := o.shut[to]; time.Since(s.since) < refreshEvery {
			return nil, s.why
		}
		return o.streams[to], nil
	}
	if s, err := known(); s != nil || err != nil {
		return s, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialWithin)
	defer cancel()
	unlock, err := o.dialing.lock(ctx, to.node+to.protocol)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if s, err := known(); s != nil || err != nil {
		return s, err // somebody else was first
	}
	conn, err := o.client.DialStream(ctx, to.node, to.protocol)
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil {
		if ctx.Err() == nil {
			o.shut[to] = shut{err, time.Now()}
		}
		return nil, err
	}
	s := wire.New(conn)
	if o.ctx.Err() != nil {
		return nil, errors.Join(client.ErrClosed, conn.Close())
	}
	o.streams[to] = s
	o.tasks.Go(func() { o.carry(to, s) })
	return s, nil
}

// carry runs a stream until it breaks.
func (o *outside) carry(to door, s *wire.Caller) {
	s.Run(o.ctx)
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.streams, to)
}
