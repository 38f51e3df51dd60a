package peer

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/version"
)

// protocolVersion is the version in the preamble of the streams that this node dials. It covers what the streams of
// all kinds carry, except for the protocols inside an App stream.
const protocolVersion = 18

// protocolName names the protocol in errors.
const protocolName = "the cluster protocol"

// supportedVersions contains the versions that the port accepts in a preamble.
var supportedVersions = version.Only(protocolVersion)

const (
	// refusalByte starts the port's response to an unsupported version, and supportedVersions follows it.
	// The first byte that a consumer writes to an accepted stream must have another value.
	refusalByte = 0xff
	// maxDiscardedBytes limits how much the port reads from a stream that it has refused.
	maxDiscardedBytes = 1 << 20
)

// refuseVersion tells the dialer which versions the port supports. It then waits until the dialer has closed the
// stream, because closing a socket with unread data resets the connection, and a reset can discard the refusal.
func (p *Port) refuseVersion(s *stream) {
	_ = s.SetDeadline(time.Now().Add(p.config.Limits.HandshakeTimeout))
	defer context.AfterFunc(p.ctx, func() { _ = s.SetDeadline(expiredDeadline) })()
	if _, err := s.Write(supportedVersions.Append([]byte{refusalByte})); err == nil {
		_, _ = io.CopyN(io.Discard, s, maxDiscardedBytes)
	}
}

// dialedStream is the dialer's end of a stream. It turns the port's refusal into the error of Read. The port sends
// nothing if it accepts the version, so the check needs no round trip.
type dialedStream struct {
	net.Conn
	// Only Read uses these fields, and a stream has one reader at a time.
	accepted bool
	refusal  error
}

// Read implements io.Reader.
func (s *dialedStream) Read(b []byte) (int, error) {
	if s.accepted {
		return s.Conn.Read(b)
	}
	if s.refusal != nil {
		return 0, s.refusal
	}
	n, err := s.Conn.Read(b)
	if n == 0 || b[0] != refusalByte {
		s.accepted = n > 0
		return n, err
	}
	var remote [version.EncodedBytes]byte
	received := copy(remote[:], b[1:n])
	if _, s.refusal = io.ReadFull(s.Conn, remote[received:]); s.refusal == nil {
		s.refusal = supportedVersions.Mismatch(protocolName, version.DecodeRange(remote))
	}
	return 0, s.refusal
}

// NetConn returns the underlying connection.
func (s *dialedStream) NetConn() net.Conn { return s.Conn }
