package server

import (
	"errors"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
)

// ackChunk acknowledges one segment. The sender cuts a snapshot stream into segments, whose size and timing an rpc.Flow
// chooses, and frames each as a chunk. Each segment and each acknowledgement restarts snapshotTimeout, so a large
// value can cross a slow link.
const ackChunk = "\x00"

// pacedConn is the sender's end of a snapshot stream.
type pacedConn struct {
	net.Conn
	flow *rpc.Flow
}

// Write implements io.Writer.
func (c pacedConn) Write(b []byte) (int, error) {
	written := 0
	for written < len(b) {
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
	// unread is the rest of segment.
	segment, unread []byte
}

// Read implements io.Reader.
func (c *ackingConn) Read(b []byte) (n int, err error) {
	if len(c.unread) == 0 {
		if c.segment, err = readChunk(c.Conn, c.segment); err != nil {
			return 0, err
		}
		if err := writeChunk(c.Conn, []byte(ackChunk)); err != nil {
			return 0, err
		}
		c.unread = c.segment
	}
	n = copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// exchangeSnapshot calls write while it waits for the receiver's response. It closes conn.
func exchangeSnapshot(conn net.Conn, pacer *rpc.Pacer, write func(paced net.Conn) error) error {
	flow := pacer.NewFlow()
	var reader sync.WaitGroup
	var responseErr error
	reader.Go(func() {
		defer flow.Close()
		responseErr = readSnapshotResponse(conn, flow)
		_ = conn.Close() // An early response ends write.
	})
	err := write(pacedConn{Conn: conn, flow: flow})
	if err != nil {
		_ = conn.Close()
	}
	reader.Wait()
	return errors.Join(responseErr, err)
}

// readSnapshotResponse returns nil if the receiver has installed the snapshot or no longer needs it.
func readSnapshotResponse(conn net.Conn, flow *rpc.Flow) error {
	for {
		chunk, err := readChunk(conn, nil)
		if err != nil {
			return err
		}
		switch reason := string(chunk); reason {
		case "", errSnapshotRefused.Error():
			return nil
		case ackChunk:
			if err := flow.Acknowledge(); err != nil {
				return err
			}
		default:
			return errors.New(reason)
		}
	}
}
