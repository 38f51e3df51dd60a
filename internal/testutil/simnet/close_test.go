package simnet

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// wantEnded checks that Write fails, and that Read returns readErr without waiting.
func wantEnded(t *testing.T, c net.Conn, readErr error) {
	t.Helper()
	if _, err := c.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("Write: got %v, want a broken pipe", err)
	}
	if err := receive(c, "x", time.Nanosecond); !errors.Is(err, readErr) {
		t.Errorf("Read: got %v, want %v", err, readErr)
	}
}

func TestStream_EndReachesWriteAndReadTogether(t *testing.T) {
	for name, end := range map[string]func(*Network, net.Conn){
		"close": func(_ *Network, server net.Conn) { _ = server.Close() },
		"crash": func(n *Network, _ net.Conn) { n.Host(hostB).Crash() },
	} {
		t.Run(name, func(t *testing.T) {
			withNetwork(t, func(t *testing.T, n *Network) {
				client, server := connectHosts(t, n)
				n.SetDelay(10*time.Millisecond, 0)
				end(n, server)
				time.Sleep(9 * time.Millisecond)
				send(t, client, "the end is still in flight")
				time.Sleep(2 * time.Millisecond)
				wantEnded(t, client, io.EOF)
			})
		})
	}
}

func TestCrash_BlocksWriterUntilPartitionHeals(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, _ := connectHosts(t, n)
		n.Cut(hostA, hostB)
		n.Cut(hostB, hostA)
		n.Host(hostB).Crash()
		_ = client.SetWriteDeadline(time.Now().Add(time.Second))
		sent, err := client.Write(make([]byte, 2*windowSize))
		if sent != windowSize || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("wrote %d bytes with %v, want one window and a timeout", sent, err)
		}

		n.Heal()
		n.Cut(hostA, hostB) // Only the arrival of the end can now wake the writer.
		started := time.Now()
		_ = client.SetWriteDeadline(started.Add(time.Second))
		wantEnded(t, client, io.EOF)
		if took := time.Since(started); took > blockedRetryInterval {
			t.Errorf("Write failed after %v, want at most %v", took, blockedRetryInterval)
		}
	})
}

func TestReject_HidesCloseUntilListenerWritesAgain(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		n.Reject(hostB)
		send(t, client, "x")
		time.Sleep(maxLatency)
		wantEnded(t, client, netutil.ErrReset)
		_ = client.Close()
		for range 3 {
			send(t, server, "the firewall drops the close and each reset")
			time.Sleep(2 * maxLatency)
		}

		n.Reject()
		send(t, server, "this causes a reset that arrives")
		time.Sleep(2 * maxLatency)
		wantEnded(t, server, netutil.ErrReset)
	})
}
