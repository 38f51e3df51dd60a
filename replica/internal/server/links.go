package server

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

const (
	minRedialDelay = 10 * time.Millisecond
	// maxRedialDelay is short, because writes wait for the link, and links exist only to nodes that are up.
	maxRedialDelay = 100 * time.Millisecond
)

// link is one direction of the replication traffic between this node and another one.
type link struct {
	close context.CancelFunc
	// wake and pacer are set only for an outgoing link.
	wake chan struct{}
	// pacer limits the snapshots and the entries for learners.
	pacer rpc.Pacer
}

// wakeLink makes the link to a node send the engine's messages. The caller holds the mutex.
func (s *Server) wakeLink(node string) {
	l := s.outgoing[node]
	if l != nil {
		wakeup.Signal(l.wake)
		return
	}
	if s.topology == nil || !s.topology.Active(node) {
		s.discardMessages(node)
		return
	}
	ctx, cancel := context.WithCancel(s.ctx)
	l = &link{close: cancel, wake: make(chan struct{}, 1)}
	s.outgoing[node] = l
	s.spawn(func() { s.runLink(ctx, node, l) })
}

// pacerFor returns the pacer of the link to a node, or a new one if there is no link.
func (s *Server) pacerFor(node string) *rpc.Pacer {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.outgoing[node]; l != nil {
		return &l.pacer
	}
	return new(rpc.Pacer)
}

// discardMessages drops the messages for a node that is down. The next connection calls PeerReset.
func (s *Server) discardMessages(node string) {
	packet := s.engine.Replication.AppendMessages(node, nil)
	for len(packet) > 0 {
		packet = s.engine.Replication.AppendMessages(node, packet[:0])
	}
}

// closeStaleLinks ends the links to the nodes that are down, so that they collect no messages. The node's pool closes
// a connection whose peer is gone, and runLink then reaches the next process. The caller holds the mutex.
func (s *Server) closeStaleLinks() {
	for node, l := range s.outgoing {
		if !s.topology.Active(node) {
			l.close()
			delete(s.outgoing, node)
			s.discardMessages(node)
		}
	}
}

// runLink sends packets to a node, and reconnects until ctx is done.
func (s *Server) runLink(ctx context.Context, node string, l *link) {
	nextPacket := func(buffer []byte) (packet []byte, bulk bool) {
		s.mu.Lock()
		if ctx.Err() == nil {
			s.engine.Replication.LimitCopyPackets(node, l.pacer.WindowBytes())
			buffer = s.engine.Replication.AppendMessages(node, buffer)
			bulk = s.engine.Replication.SentCopy(node)
		}
		if s.engine.Replication.HasCatchUpTasks() {
			s.unlock() // The disk reads the next piece while the link sends this one.
		} else {
			s.mu.Unlock()
		}
		if bulk {
			return compressPacket(buffer), true
		}
		return buffer, false
	}
	for failures := 1; ; failures++ {
		conn, err := s.config.Host.DialStream(ctx, node, replicationProtocol)
		if err == nil {
			connected := time.Now()
			s.Inspect(func(e *engine.Engine) { e.Replication.PeerReset(node) })
			wakeup.Signal(l.wake)
			err = rpc.Send(ctx, conn, &l.pacer, l.wake, nextPacket)
			if time.Since(connected) > maxRedialDelay {
				failures = 1
			}
		}
		s.logConnectionError("sending replication traffic failed", node, err)
		if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minRedialDelay, maxRedialDelay)) {
			return
		}
	}
}

// logConnectionError warns about errors that reconnecting does not fix. The control plane reports the others.
func (s *Server) logConnectionError(message, node string, err error) {
	for _, permanent := range []error{version.ErrIncompatible, rpc.ErrProtocol, wire.ErrMalformed} {
		if errors.Is(err, permanent) {
			s.logger.Warn(message, "node", node, "error", err)
			return
		}
	}
	s.logger.Debug(message, "node", node, "error", err)
}

// accept handles each stream of a listener on its own goroutine.
func (s *Server) accept(listener net.Listener, handle func(rpc.Stream)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return // Accept fails only after the listener or the node has stopped.
		}
		s.tasks.Go(func() { handle(conn.(rpc.Stream)) })
	}
}

// receivePackets passes a node's packets to the engine. The stream replaces an earlier one from that node.
func (s *Server) receivePackets(stream rpc.Stream) {
	node := stream.NodeID()
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	l := &link{close: cancel}
	s.lock()
	if previous := s.incoming[node]; previous != nil {
		previous.close()
	}
	s.incoming[node] = l
	s.engine.Replication.PeerReset(node)
	s.unlock()

	err := rpc.Receive(ctx, stream, func(packet []byte) error {
		packet, err := decompressPacket(packet)
		if err != nil {
			return err
		}
		s.lock()
		defer s.unlock()
		if s.incoming[node] != l || s.stopped {
			return net.ErrClosed
		}
		return s.engine.Replication.Receive(node, packet)
	})
	s.logConnectionError("receiving replication traffic failed", node, err)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.incoming[node] == l {
		delete(s.incoming, node)
	}
}
