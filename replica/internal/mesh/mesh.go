package mesh

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/layers"
)

// Config says what a Mesh runs on, and who is behind it. The functions are called
// concurrently for different nodes. What they are given is valid until they return.
type Config struct {
	Kit *clusterkit.ClusterKit
	// Name tells this mesh from other protocols of the node; the same on every node.
	Name string
	// Gather appends what a topic has for a node, and reports whether it may have more.
	Gather func(node string, topic int, b []byte) ([]byte, bool)
	// Hear takes what the topics of another node have gathered. An error ends the stream.
	Hear func(node string, said []byte) error
	// Serve answers a call, now or later, but must not block. An answer is not empty.
	Serve func(request []byte, answer func([]byte))
	// Lost says that what was told to a node, or by it, may not have arrived.
	Lost func(node string)
}

// Errors of Call.
var (
	// ErrBroken: the stream is, the call was redirected, or its answer dropped: perhaps it was carried out.
	ErrBroken = errors.New("the connection to the node has ended")
	// ErrBusy: too much waits for the node already. Nothing was done.
	ErrBusy = errors.New("too much is under way to the node")
)

// The kinds of frames. A frame is its length in four bytes, its kind, and as many bytes;
// the values are part of the wire form.
const (
	said    byte = 1 // what topics have gathered
	asked   byte = 2 // a call's ID, eight bytes, and the request
	replied byte = 3 // the same ID, and the answer; none if that was dropped
)

const (
	// enough is how many bytes are gathered for one write, and maxFrame how many are
	// read into memory.
	enough, maxFrame = 4 << 20, 64 << 20
	// maxWaiting is how many bytes of calls and answers may wait for a node.
	maxWaiting = 64 << 20
)

var errMalformed = errors.New("the message makes no sense")

// Mesh is one node's part. Its methods may be called concurrently.
type Mesh struct {
	c      Config
	listen net.Listener
	tasks  sync.WaitGroup
	ctx    context.Context // ends with Run
	cancel context.CancelFunc

	mu    sync.Mutex
	links map[string]*link
}

// New returns a mesh that talks once it runs.
func New(c Config) *Mesh {
	m := &Mesh{c: c, links: make(map[string]*link)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Listen makes other nodes find this one, from the moment on at which it is a member.
func (m *Mesh) Listen() (err error) {
	m.listen, err = m.c.Kit.ListenStream(m.c.Name)
	return err
}

// Run talks and listens until ctx ends.
func (m *Mesh) Run(ctx context.Context) {
	defer m.tasks.Wait()
	defer func() {
		m.mu.Lock() // no link begins any more
		defer m.mu.Unlock()
		m.cancel()
	}()
	defer context.AfterFunc(ctx, func() { _ = m.listen.Close() })()
	for {
		conn, err := m.listen.Accept()
		if err != nil {
			return
		}
		m.tasks.Go(func() {
			from := conn.(clusterkit.Stream).NodeID()
			m.link(from).listens(conn)
			defer m.link(from).lost()
			defer func() { _ = conn.Close() }()
			defer context.AfterFunc(m.ctx, func() { _ = conn.Close() })()
			_ = layers.GiveUp(conn)        // without it a lossy network stands still for longer
			_ = m.read(m.link(from), conn) // the other side dials again
		})
	}
}

func (m *Mesh) link(node string) *link {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.links[node]
	if l == nil {
		l = &link{
			m: m, node: node, wake: make(chan struct{}, 1), due: make(map[int]struct{}), asked: make(map[int]struct{}),
			calls: make(map[uint64]call),
			// Answers may still come to what an earlier life of this node has asked.
			last: rand.Uint64(), //#nosec G404 -- no secret
		}
		m.links[node] = l
		if m.ctx.Err() == nil {
			m.tasks.Go(l.run)
		}
	}
	return l
}

// Tell has a topic asked what it has for a node: when there is something else to say, and
// within that time.
func (m *Mesh) Tell(node string, topic int, within time.Duration) {
	l := m.link(node)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.due[topic] = struct{}{}
	switch {
	case within <= 0:
		l.hurry()
	case l.within == 0 || within < l.within:
		l.within = within
		time.AfterFunc(within, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.within = 0
			l.hurry()
		})
	}
}

// Call has a node serve a request that concerns a topic. Errors: ErrBroken, ErrBusy,
// that of ctx: but for ErrBusy, perhaps it was served.
func (m *Mesh) Call(ctx context.Context, node string, topic int, request []byte) ([]byte, error) {
	answer := make(chan []byte, 1)
	l := m.link(node)
	id, ok := l.ask(call{topic, answer}, request)
	if !ok {
		return nil, ErrBusy
	}
	select {
	case b := <-answer:
		if b == nil {
			return nil, ErrBroken
		}
		return b, nil
	case <-ctx.Done():
		l.mu.Lock()
		delete(l.calls, id)
		l.mu.Unlock()
		return nil, ctx.Err()
	case <-m.ctx.Done():
		return nil, ErrBroken
	}
}

// Redirect ends the calls to nodes that are not to be asked any more.
func (m *Mesh) Redirect(right func(node string, topic int) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		l.end(func(c call) bool { return right(l.node, c.topic) })
	}
}

// read takes frames until the stream, or one of them, ends with an error.
func (m *Mesh) read(l *link, from io.Reader) error {
	r := bufio.NewReaderSize(from, 64<<10)
	var long []byte
	for {
		h, err := r.Peek(5)
		if err != nil {
			return err
		}
		size, kind := int(binary.LittleEndian.Uint32(h)), h[4]
		if size > maxFrame || kind != said && size < 8 {
			return errMalformed
		}
		_, _ = r.Discard(5) // it was peeked
		var b []byte
		if size <= r.Size() {
			b, err = r.Peek(size)
		} else {
			if cap(long) < size {
				long = make([]byte, size)
			}
			b = long[:size]
			_, err = io.ReadFull(r, b)
		}
		if err != nil {
			return err
		}
		if err := m.take(l, kind, b); err != nil {
			return err
		}
		if size <= r.Size() {
			_, _ = r.Discard(size) // likewise
		} else if cap(long) > enough {
			long = nil // a burst is over
		}
	}
}

func (m *Mesh) take(l *link, kind byte, b []byte) error {
	if kind == said {
		return m.c.Hear(l.node, b)
	}
	id := binary.LittleEndian.Uint64(b)
	switch kind {
	case asked:
		m.c.Serve(b[8:], func(answer []byte) { l.reply(id, answer) })
	case replied:
		l.answered(id, b[8:])
	default:
		return errMalformed
	}
	return nil
}
