package rawconn

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// connPair returns both sides of a loopback connection, each wrapped by this package.
func connPair(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = WrapListener(l)
	defer func() { _ = l.Close() }()
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = dialed.Close()
		_ = server.Close()
	})
	return Wrap(dialed), server
}

func TestConn_DeliversLargeWriteThenEOF(t *testing.T) {
	t.Parallel()
	client, server := connPair(t)
	const size = 16 << 20 // larger than the socket buffers
	sent := make(chan error, 1)
	go func() {
		n, err := client.Write(make([]byte, size))
		if n != size {
			err = errors.Join(err, io.ErrShortWrite)
		}
		sent <- errors.Join(err, client.Close())
	}()
	// The struct hides WriteTo, so that io.Copy calls Read.
	if n, err := io.Copy(io.Discard, struct{ io.Reader }{server}); n != size || err != nil {
		t.Errorf("read %d bytes, %v; want %d", n, err, size)
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
}

func TestConn_ReturnsSameErrorsAsPackageNet(t *testing.T) {
	t.Parallel()
	client, server := connPair(t)
	b := make([]byte, 1)
	_ = client.SetReadDeadline(time.Now().Add(-time.Second))
	if _, err := client.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read after the deadline: got %v, want os.ErrDeadlineExceeded", err)
	}
	_ = client.SetReadDeadline(time.Time{})
	netutil.Reset(server)
	if _, err := client.Read(b); !errors.Is(err, netutil.ErrReset) {
		t.Errorf("Read after a reset: got %v, want ECONNRESET", err)
	}
	_ = client.Close()
	if _, err := client.Read(b); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Read after Close: got %v, want net.ErrClosed", err)
	}
	if _, err := client.Write(b); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Write after Close: got %v, want net.ErrClosed", err)
	}
}
