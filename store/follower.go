package store

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// receiveChanges serves the link of one primary, until it fails or ctx is done.
func (s *Store) receiveChanges(ctx context.Context, conn net.Conn) error {
	replies := &replyWriter{ready: make(chan struct{}, 1)}
	s.goroutines.Go(func() {
		replies.run(ctx, conn, s.ownStamp)
		_ = conn.Close()
	})
	// Waking the queue only before a read that may block lets all changes of one packet form one batch.
	defer wakeup.Signal(s.queued)
	in := bufio.NewReaderSize(readerFunc(func(b []byte) (int, error) {
		wakeup.Signal(s.queued)
		return conn.Read(b)
	}), bufferBytes)
	entries := entryReader{from: in}
	var envelope [envelopeBytes]byte
	knownPartitions, hear := 0, s.witness.listen(nodeIDOf(conn))
	for index := uint64(0); ; index++ {
		if _, err := io.ReadFull(in, envelope[:]); err != nil {
			return err
		}
		hear(decodeStamp(envelope[12:]))
		e, err := entries.next()
		if err != nil {
			return err
		}
		m := message{entry: e, version: byteOrder.Uint64(envelope[:]), partitions: int(byteOrder.Uint32(envelope[8:]))}
		if e.Partition >= m.partitions {
			return errMalformed
		}
		if m.partitions > knownPartitions {
			wakeup.Signal(s.queued)
			if err := s.awaitPartitions(ctx, m.partitions); err != nil {
				return err
			}
			knownPartitions = m.partitions
		}
		s.accept(&m, receipt{replies: replies, index: index})
	}
}

// awaitPartitions waits until the node has split its data as far as a primary has. It also waits until this process has
// registered. Its topology is then at least as new as its data, so it recognizes the changes of a former primary.
func (s *Store) awaitPartitions(ctx context.Context, count int) error {
	ctx, cancel := context.WithTimeout(ctx, stuckTimeout)
	defer cancel()
	return s.ownership.WaitUntil(ctx, func() (bool, error) {
		t := s.ownership.Topology()
		self := t.Node(s.host.ID())
		return self != nil && self.Incarnation == s.host.Incarnation() && len(t.Partitions) >= count, nil
	})
}

// verdict is what a follower does with a message.
type verdict uint8

const (
	verdictAccept verdict = iota // apply the change, now or after the copy
	verdictIgnore                // the replica's copy had the change
	verdictRefuse                // applying it could undo a later change, or leave data behind
)

// judge decides about a message. known is the partition in the node's topology.
func (p *partition) judge(m *message, known *topology.Partition) verdict {
	switch {
	case m.to.Epoch < max(p.epoch, known.Epoch):
		return verdictRefuse
	case m.partitions < p.minPartitions || m.version <= p.droppedAt:
		return verdictRefuse
	case !m.to.isAfter(p.copied):
		return verdictIgnore
	case !m.to.isAfter(p.accepted): // It comes from a connection that the primary has already replaced.
		return verdictRefuse
	}
	return verdictAccept
}

// accept queues, holds or refuses a change of another node. The receipt gets the outcome.
func (s *Store) accept(m *message, r receipt) {
	known := s.ownership.Topology().Partitions[m.Partition]
	s.mu.Lock()
	p := s.partitionLocked(m.Partition)
	switch verdict := p.judge(m, known); {
	case s.lifetime.Err() != nil:
		r.confirm(replyStopping)
	case verdict == verdictRefuse:
		r.confirm(replyStale)
	case verdict == verdictIgnore:
		r.confirm(replyStored)
	case p.backlog != nil:
		p.epoch, p.accepted = m.to.Epoch, m.to
		p.backlog.add(&m.entry, r)
	case p.isStuck():
		r.confirm(replyStuck)
	default:
		p.epoch, p.accepted = m.to.Epoch, m.to
		p.queued++
		s.queue = append(s.queue, queuedChange{entry: m.entry, partition: p, receipt: r})
		if !p.hasRole {
			p.strayVersion = m.version
			wakeup.Signal(s.strayed)
		}
	}
	held := p.backlog
	s.mu.Unlock()
	if held != nil {
		held.changes.spill()
	}
}

// receipt is the right to reply to one message.
type receipt struct {
	replies *replyWriter
	index   uint64
}

// confirm sends the reply. It does not block.
func (r receipt) confirm(outcome reply) {
	w := r.replies
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unsent = append(w.unsent, unsentReply{r.index, outcome}); len(w.unsent) == 1 {
		wakeup.Signal(w.ready)
	}
}

// replyWriter sends the replies of one link.
type replyWriter struct {
	ready  chan struct{}
	mu     sync.Mutex
	unsent []unsentReply
}

type unsentReply struct {
	index   uint64
	outcome reply
}

// run writes replies until that fails or ctx is done.
func (w *replyWriter) run(ctx context.Context, conn net.Conn, ownStamp func() stamp) {
	var replies []unsentReply
	var encoded []byte
	for wakeup.Wait(ctx, w.ready) {
		w.mu.Lock()
		replies, w.unsent = w.unsent, replies[:0]
		w.mu.Unlock()
		own := ownStamp()
		encoded = encoded[:0]
		for _, r := range replies {
			encoded = appendStamp(append(byteOrder.AppendUint64(encoded, r.index), byte(r.outcome)), own)
		}
		if _, err := conn.Write(encoded); err != nil {
			return
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }
