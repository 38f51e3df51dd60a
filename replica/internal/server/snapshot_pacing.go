package server

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
)

// The sender cuts a snapshot stream into segments, and frames each as a chunk. An rpc.Flow chooses their size and
// timing, so that they do not fill the queues of the network. The receiver acknowledges each segment with a chunk of
// one byte, which is its lag.Rest. The sender rests as much as either node asks for. A receiver that paused by itself
// would look like a congested link.
//
// Each segment and each acknowledgement restarts snapshotTimeout, so a large value can cross a slow link.

// pacedConn is the sender's end of a snapshot stream.
type pacedConn struct {
	net.Conn
	flow *rpc.Flow
	rest func() lag.Rest
	// receiverRest is the lag.Rest in the last acknowledgement.
	receiverRest atomic.Uint32
}

// restOfNewCopy returns a function that tells how much this node wants a copy to rest that starts now.
func (s *Server) restOfNewCopy() func() lag.Rest {
	started := time.Now()
	return func() lag.Rest {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.engine.Replication.Lag().Rest(time.Since(started))
	}
}

// Write implements io.Writer.
func (c *pacedConn) Write(b []byte) (int, error) {
	written := 0
	for written < len(b) {
		rest := max(c.rest(), lag.Rest(c.receiverRest.Load())) //#nosec G115 -- one byte
		time.Sleep(rest.Pause(time.Since(time.Unix(0, 0))))
		size, err := c.flow.Reserve(len(b) - written)
		if err != nil {
			return written, err
		}
		if err := writeChunk(c.Conn, b[written:written+size]); err != nil {
			return written, err
		}
		written += size
	}
	return written, nil
}

// ackingConn is the receiver's end of a snapshot stream.
type ackingConn struct {
	net.Conn
	rest func() lag.Rest
	// unread is the rest of segment.
	segment, unread []byte
}

// Read implements io.Reader.
func (c *ackingConn) Read(b []byte) (n int, err error) {
	if len(c.unread) == 0 {
		if c.segment, err = readChunk(c.Conn, c.segment); err != nil {
			return 0, err
		}
		if err := writeChunk(c.Conn, []byte{byte(c.rest())}); err != nil {
			return 0, err
		}
		c.unread = c.segment
	}
	n = copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// exchangeSnapshot calls write while it waits for the receiver's response. It closes conn.
func exchangeSnapshot(conn net.Conn, pacer *rpc.Pacer, rest func() lag.Rest, write func(paced net.Conn) error) error {
	paced := &pacedConn{Conn: conn, flow: pacer.NewFlow(), rest: rest}
	var reader sync.WaitGroup
	var responseErr error
	reader.Go(func() {
		defer paced.flow.Close()
		responseErr = paced.readResponse()
		_ = conn.Close() // An early response ends write.
	})
	err := write(paced)
	if err != nil {
		_ = conn.Close()
	}
	reader.Wait()
	return errors.Join(responseErr, err)
}

// readResponse returns nil if the receiver has installed the snapshot or no longer needs it.
func (c *pacedConn) readResponse() error {
	for {
		chunk, err := readChunk(c.Conn, nil)
		if err != nil {
			return err
		}
		switch reason := string(chunk); {
		case reason == "" || reason == errSnapshotRefused.Error():
			return nil
		case len(chunk) == 1:
			c.receiverRest.Store(uint32(chunk[0]))
			if err := c.flow.Acknowledge(); err != nil {
				return err
			}
		default:
			return errors.New(reason)
		}
	}
}
