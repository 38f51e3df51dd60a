package streams

import (
	"bytes"
	"io"
	"net"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// recordingConn records what it reads and writes.
type recordingConn struct {
	net.Conn
	received, sent bytes.Buffer
}

func (c *recordingConn) Read(b []byte) (int, error)  { return io.TeeReader(c.Conn, &c.received).Read(b) }
func (c *recordingConn) Write(b []byte) (int, error) { return io.MultiWriter(c.Conn, &c.sent).Write(b) }

func TestTunnelHandshake_MatchesTheGoldenFiles(t *testing.T) {
	golden.Constants(t, "testdata/v1-tunnel-constants.golden", "tunnel.go",
		"tunnelStatus", "TunnelPath", "TunnelUpgrade", "IdentityPath", "TunnelSupportHeader")
	bubble.Test(t, func(t *testing.T) {
		want := TunnelHeader{Target: "node-2", Client: "10.0.2.1:4000", Entry: "10.0.0.1:8080"}
		near, far := net.Pipe()
		opened := make(chan error, 1)
		go func() { opened <- OpenTunnel(t.Context(), near, want) }()
		target := &recordingConn{Conn: far}
		if got, err := ReadTunnelHeader(t.Context(), target, "node-2"); got != want || err != nil {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		if err := <-opened; err != nil {
			t.Error(err)
		}
		golden.Binary(t, "testdata/v1-tunnel-handshake.golden", target.received.Bytes(), target.sent.Bytes())
	})
}
