package store

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Links
//
// A primary has one connection to each follower, for all partitions. It sends messages without waiting, and the
// follower replies to each when its backend has applied it. The replies may come in any order, so that a slow
// partition delays no other.
//
//	message: topology version (8) | number of partitions (4) | stamp (16) | entry
//	reply:   index of the message on this connection (8) | reply (1) | stamp (16)
//
// Nothing is ever sent twice. A follower that may have missed a change goes out, and catches up. If the write fails
// instead, a later comparison takes the follower out.

const (
	// A change of a format needs a new protocol name. A node that lacks the name refuses the stream.
	changesProtocol = "clusterkit/store/changes/2"
	copyProtocol    = "clusterkit/store/copy/1"
	compareProtocol = "clusterkit/store/compare/1"
	witnessProtocol = "clusterkit/store/witness/1"

	progressProtocol = "clusterkit/store/progress/1"

	envelopeBytes = 12 + stampBytes
	replyBytes    = 9 + stampBytes
	bufferBytes   = 64 << 10
	// idleTimeout closes a link before a proxy or a NAT silently forgets it, which would fail the next change.
	idleTimeout = 30 * time.Second
)

// message is a change for a follower, with what its primary knew about the cluster.
type message struct {
	entry
	version    uint64
	partitions int
}

// reply is a follower's answer to a message.
type reply byte

const (
	replyStored reply = iota
	replyFailed
	replyStuck
	replyStale
	replyStopping
)

var refusals = map[reply]error{
	replyFailed:   errors.New("its backend has failed to apply the change: see its log"),
	replyStuck:    errors.New("its backend has not finished an earlier change"),
	replyStale:    errors.New("it knows a newer primary or a newer change, or has dropped the partition"),
	replyStopping: errors.New("it is stopping"),
}

func (r reply) err() error {
	if r == replyStored {
		return nil
	}
	if err := refusals[r]; err != nil {
		return err
	}
	return fmt.Errorf("it has sent the unknown reply %d", r)
}

// links has the open links, by node ID. mu also guards their fields.
type links struct {
	mu     sync.Mutex
	byNode map[string]*link
	// failures counts the messages that their followers may not have stored. It needs no lock.
	failures atomic.Uint64
}

// link is one connection to a follower. The first message opens it, and any error ends it.
type link struct {
	nodeID  string
	posted  chan struct{}
	unsent  []message
	waiting map[uint64]*ownership.Replication // by the index of the message
	count   uint64                            // of all messages so far
}

// post sends a message to a node, and reports the outcome to r. It does not block.
func (s *Store) post(nodeID string, m *message, r *ownership.Replication) {
	s.links.mu.Lock()
	defer s.links.mu.Unlock()
	l := s.links.byNode[nodeID]
	if l == nil {
		l = &link{nodeID: nodeID, posted: make(chan struct{}, 1), waiting: make(map[uint64]*ownership.Replication)}
		if s.links.byNode == nil {
			s.links.byNode = make(map[string]*link)
		}
		s.links.byNode[nodeID] = l
		s.goroutines.Go(func() { s.links.fail(l, s.runLink(l)) })
	}
	l.waiting[l.count] = r
	l.count++
	if l.unsent = append(l.unsent, *m); len(l.unsent) == 1 {
		wakeup.Signal(l.posted)
	}
}

// runLink returns the error that has ended a link, or nil if it was idle.
func (s *Store) runLink(l *link) error {
	ctx, cancel := context.WithCancelCause(s.lifetime)
	defer cancel(nil)
	conn, err := s.host.DialStream(ctx, l.nodeID, changesProtocol)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s.goroutines.Go(func() { cancel(s.links.readReplies(l, conn, s.witness.listen(l.nodeID))) })

	idleChecks := time.NewTicker(idleTimeout / 2)
	defer idleChecks.Stop()
	var sender messageSender
	for wasUsed := true; ; {
		select {
		case <-l.posted:
			runtime.Gosched() // The changes that are about to be posted join this write.
			if err := sender.send(conn, s.ownStamp(), s.links.takeUnsent(l, sender.reusable)); err != nil {
				return err
			}
			wasUsed = true
		case <-idleChecks.C:
			if !wasUsed && s.links.retire(l) {
				return nil
			}
			wasUsed = false
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// messageSender has the buffers of a link's goroutine.
type messageSender struct {
	encoded  []byte
	reusable []message
}

// send writes messages, and keeps their slice for reuse.
func (m *messageSender) send(conn net.Conn, own stamp, messages []message) error {
	for i := range messages {
		m.encoded = byteOrder.AppendUint64(m.encoded, messages[i].version)
		m.encoded = byteOrder.AppendUint32(m.encoded, uint32(messages[i].partitions)) //#nosec G115 -- see MaxPartitions
		m.encoded = appendEntry(appendStamp(m.encoded, own), &messages[i].entry)
		if len(m.encoded) < bufferBytes && i < len(messages)-1 {
			continue
		}
		if _, err := conn.Write(m.encoded); err != nil {
			return err
		}
		m.encoded = m.encoded[:0]
	}
	clear(messages)
	m.reusable = messages[:0]
	return nil
}

func (ls *links) takeUnsent(l *link, reusable []message) []message {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	unsent := l.unsent
	l.unsent = reusable
	return unsent
}

// readReplies passes the follower's replies to the writers, until the connection fails.
func (ls *links) readReplies(l *link, conn net.Conn, hear func(stamp)) error {
	in := bufio.NewReader(conn)
	var encoded [replyBytes]byte
	for {
		if _, err := io.ReadFull(in, encoded[:]); err != nil {
			return fmt.Errorf("the connection has ended: %w", err)
		}
		index, outcome := byteOrder.Uint64(encoded[:]), reply(encoded[8])
		hear(decodeStamp(encoded[9:]))
		ls.mu.Lock()
		r := l.waiting[index]
		delete(l.waiting, index)
		ls.mu.Unlock()
		if r != nil {
			ls.report(l, r, outcome.err())
		}
	}
}

// retire removes a link if no writer waits for it, and reports whether it has done so.
func (ls *links) retire(l *link) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if len(l.waiting) == 0 {
		delete(ls.byNode, l.nodeID)
	}
	return len(l.waiting) == 0
}

// fail removes a link that has ended, and passes its error to the writers that still wait for it.
func (ls *links) fail(l *link, err error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.byNode[l.nodeID] == l {
		delete(ls.byNode, l.nodeID)
	}
	for _, r := range l.waiting {
		ls.report(l, r, err)
	}
	clear(l.waiting)
}

// report passes the outcome of a message to its writer.
func (ls *links) report(l *link, r *ownership.Replication, err error) {
	if err != nil {
		ls.failures.Add(1)
	}
	r.Report(l.nodeID, err)
}
