package server

import (
	"errors"
	"net"
	"sync"
	"time"
)

// On a slow link, one chunk may take longer than snapshotTimeout, and the buffers of the network may hold minutes of
// data. Only the receiver can tell that from a broken link. It therefore sends progressChunk once per
// progressReportInterval while bytes arrive, and both sides then extend their deadlines.
const (
	progressChunk          = "\x00"
	progressReportInterval = time.Second
)

// progressConn is the receiver's end of a snapshot stream.
type progressConn struct {
	net.Conn
	reportedAt time.Time
}

func newProgressConn(conn net.Conn) *progressConn {
	return &progressConn{Conn: conn, reportedAt: time.Now()}
}

// Read implements io.Reader.
func (c *progressConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil || time.Since(c.reportedAt) < progressReportInterval {
		return n, err
	}
	c.reportedAt = time.Now()
	if err := c.SetReadDeadline(c.reportedAt.Add(snapshotTimeout)); err != nil {
		return n, err
	}
	return n, writeChunk(c.Conn, []byte(progressChunk))
}

// exchangeSnapshot calls write while it waits for the receiver's response. It closes conn.
func exchangeSnapshot(conn net.Conn, write func() error) error {
	var reader sync.WaitGroup
	var responseErr error
	reader.Go(func() {
		responseErr = readSnapshotResponse(conn)
		_ = conn.Close() // An early response ends write.
	})
	err := write()
	if err != nil {
		_ = conn.Close()
	}
	reader.Wait()
	return errors.Join(responseErr, err)
}

// readSnapshotResponse returns nil if the receiver has installed the snapshot or no longer needs it.
func readSnapshotResponse(conn net.Conn) error {
	for {
		chunk, err := readChunk(conn, nil)
		if err != nil {
			return err
		}
		switch reason := string(chunk); reason {
		case "", errSnapshotRefused.Error():
			return nil
		case progressChunk:
			_ = conn.SetWriteDeadline(time.Now().Add(snapshotTimeout)) // The next read reports a closed stream.
		default:
			return errors.New(reason)
		}
	}
}
