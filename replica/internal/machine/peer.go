package machine

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
)

// Protocol names the streams between the machines of two nodes. The dialing node sends a peerRequest. Each message is
// JSON after its length in four big-endian bytes, so that a snapshot can follow it on the same stream.
//
// No read has a deadline, because a snapshot takes as long as the application needs; but see applier.awaitOffer. The
// stream fails when its peer is gone.
const Protocol = "replica/machines/1"

// maxMessageBytes has room for the reports of all replicas that two nodes can share.
const maxMessageBytes = 64 << 20

// requestKind says what follows a peerRequest.
type requestKind string

const (
	// requestReports is followed by any number of lists of replicaReport, in the same direction.
	requestReports requestKind = "reports"
	// requestSnapshot gets a peerResponse and an archive. Index is a command that the snapshot must have.
	requestSnapshot requestKind = "snapshot"
	// requestChecksum gets a Checksum. Index is the element of the log that has asked for it.
	requestChecksum requestKind = "checksum"
)

type peerRequest struct {
	Kind requestKind
	// Storage and Created identify the machine.
	Storage   string `json:",omitempty"`
	Created   uint64 `json:",omitempty"`
	Partition int    `json:",omitempty"`
	Index     uint64 `json:",omitempty"`
}

type peerResponse struct {
	Error string `json:",omitempty"`
}

// request opens a stream to a node, and sends a request. The stream closes when ctx is done, or with closeConn.
func (m *Manager) request(ctx context.Context, node string, r peerRequest) (_ net.Conn, closeConn func(), _ error) {
	conn, err := m.host.DialStream(ctx, node, Protocol)
	if err != nil {
		return nil, nil, err
	}
	closeConn = closeWith(ctx, conn)
	if err := writeMessage(conn, r); err != nil {
		closeConn()
		return nil, nil, err
	}
	return conn, closeConn, nil
}

// closeWith closes conn when ctx is done, or when the caller calls the result.
func closeWith(ctx context.Context, conn net.Conn) func() {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close() // Every message has its own check.
	}
}

func writeMessage(w io.Writer, message any) error {
	encoded, err := json.Marshal(message)
	if err != nil {
		return err
	}
	length := uint32(len(encoded)) //#nosec G115 -- the receiver refuses a wrong length
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, length), encoded...))
	return err
}

func readMessage(r io.Reader, message any) error {
	var header [4]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return err
	}
	length := binary.BigEndian.Uint32(header[:])
	if length > maxMessageBytes {
		return fmt.Errorf("the peer has sent a message of %d bytes, and the limit is %d", length, maxMessageBytes)
	}
	var encoded bytes.Buffer
	if _, err := io.CopyN(&encoded, r, int64(length)); err != nil {
		return err
	}
	return json.Unmarshal(encoded.Bytes(), message)
}
