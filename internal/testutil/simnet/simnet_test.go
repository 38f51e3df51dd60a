package simnet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	hostA, hostB = "10.0.0.1", "10.0.0.2"
	// maxLatency is longer than the one-way delay of a healthy network.
	maxLatency = time.Millisecond
)

// withNetwork runs f on a new network in virtual time, as a parallel test.
func withNetwork(t *testing.T, f func(t *testing.T, n *Network)) {
	t.Helper()
	t.Parallel()
	bubble.Test(t, func(t *testing.T) { f(t, New(1)) })
}

// connectHosts opens a stream from hostA to hostB. Both ends are closed when the test finishes.
func connectHosts(t *testing.T, n *Network) (client, server net.Conn) {
	t.Helper()
	l, err := n.Host(hostB).Listen(hostB + ":9")
	if err != nil {
		t.Fatal(err)
	}
	client, err = n.Host(hostA).DialContext(t.Context(), hostB+":9")
	if err != nil {
		t.Fatal(err)
	}
	server, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close(); _ = server.Close(); _ = l.Close() })
	return client, server
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if n, err := c.Write([]byte(text)); err != nil || n != len(text) {
		t.Fatalf("wrote %d of %q: %v", n, text, err)
	}
}

// receive reads len(text) bytes before the timeout, and returns an error unless they equal text.
func receive(c net.Conn, text string, timeout time.Duration) error {
	_ = c.SetReadDeadline(time.Now().Add(timeout))
	defer func() { _ = c.SetReadDeadline(time.Time{}) }()
	b := make([]byte, len(text))
	if n, err := io.ReadFull(c, b); err != nil {
		return fmt.Errorf("read %q, then failed: %w", b[:n], err)
	}
	if string(b) != text {
		return fmt.Errorf("read %q, want %q", b, text)
	}
	return nil
}

func TestStream_IsBidirectional(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		if client.RemoteAddr().String() != hostB+":9" || server.RemoteAddr().String() != client.LocalAddr().String() {
			t.Errorf("addresses do not match: client %v to %v, server %v to %v",
				client.LocalAddr(), client.RemoteAddr(), server.LocalAddr(), server.RemoteAddr())
		}
		send(t, client, "there")
		send(t, server, "back")
		if err := errors.Join(receive(server, "there", maxLatency), receive(client, "back", maxLatency)); err != nil {
			t.Error(err)
		}
	})
}

func TestSetDelay_BoundsLatency(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		n.SetDelay(50*time.Millisecond, 10*time.Millisecond)
		start := time.Now()
		client, server := connectHosts(t, n)
		if d := time.Since(start); d < 100*time.Millisecond || d > 120*time.Millisecond {
			t.Errorf("a dial took %v, want a round trip of 100 to 120 ms", d)
		}
		for range 100 {
			start = time.Now()
			send(t, client, "x")
			if err := receive(server, "x", time.Second); err != nil {
				t.Fatal(err)
			}
			if d := time.Since(start); d < 50*time.Millisecond || d > 60*time.Millisecond {
				t.Fatalf("a byte took %v, want 50 to 60 ms", d)
			}
		}
		n.Heal()
		start = time.Now()
		send(t, client, "x")
		if err := receive(server, "x", maxLatency); err != nil || time.Since(start) > maxLatency {
			t.Errorf("after Heal, a byte took %v (error %v), want at most 1ms", time.Since(start), err)
		}
	})
}

// The test uses heavy jitter and random write sizes, and sends more data than the window holds.
func TestStream_PreservesOrder(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		n.SetDelay(0, 100*time.Millisecond)
		client, server := connectHosts(t, n)
		rng := rand.New(rand.NewPCG(1, 2))
		want := make([]byte, 4*windowSize)
		for i := range want {
			want[i] = byte(rng.Uint32())
		}
		var writer sync.WaitGroup
		writer.Go(func() {
			for rest := want; len(rest) > 0; {
				k := min(len(rest), 1+rng.IntN(windowSize/3))
				if _, err := client.Write(rest[:k]); err != nil {
					t.Error(err)
				}
				rest = rest[k:]
			}
			_ = client.Close()
		})
		got, err := io.ReadAll(server)
		writer.Wait()
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("received %d bytes (error %v), want the %d bytes that were sent", len(got), len(want), err)
		}
	})
}

// A writer blocks when the window is full, and continues when the peer reads.
func TestStream_AppliesBackpressure(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		_ = client.SetWriteDeadline(time.Now().Add(time.Minute))
		sent, err := client.Write(make([]byte, 2*windowSize))
		if sent != windowSize || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Write = %d, %v; want %d and a timeout", sent, err, windowSize)
		}
		_ = client.SetWriteDeadline(time.Time{})
		if _, err := io.ReadFull(server, make([]byte, 1000)); err != nil {
			t.Fatal(err)
		}
		_ = client.SetWriteDeadline(time.Now().Add(time.Minute))
		if sent, err := client.Write(make([]byte, 1001)); sent != 1000 || err == nil {
			t.Errorf("Write = %d, %v; want 1000 and a timeout", sent, err)
		}
	})
}

// Cut blocks one direction only. The blocked data is retransmitted and arrives after Heal.
func TestCut_BlocksOneDirection(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		n.Cut(hostA, hostB)
		send(t, client, "blocked")
		send(t, server, "free")
		if err := receive(client, "free", maxLatency); err != nil {
			t.Errorf("read in the open direction: %v", err)
		}
		if err := receive(server, "blocked", time.Hour); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read in the blocked direction: got %v, want a timeout", err)
		}
		for _, direction := range [][2]string{{hostA, hostB}, {hostB, hostA}} { // a dial needs both directions
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			var timeout net.Error
			if _, err := n.Host(direction[0]).DialContext(ctx, direction[1]+":9"); !errors.As(err, &timeout) ||
				!timeout.Timeout() {
				t.Errorf("a dial from %s: %v, want a timeout", direction[0], err)
			}
			cancel()
		}
		n.Heal()
		if err := receive(server, "blocked", blockedRetryInterval+maxLatency); err != nil {
			t.Errorf("read after Heal: %v", err)
		}
	})
}

func TestIsolate_PartitionsOnlyOneHost(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		ips := []string{hostA, hostB, "10.0.0.3"}
		for _, ip := range ips {
			l, err := n.Host(ip).Listen(ip + ":9")
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = l.Close() }()
		}
		n.Isolate(hostA)
		for _, from := range ips {
			for _, to := range ips {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				c, err := n.Host(from).DialContext(ctx, to+":9")
				if err == nil {
					_ = c.Close()
				}
				wantErr := from != to && (from == hostA || to == hostA)
				if wantErr != (err != nil) {
					t.Errorf("dial from %s to %s: got %v, want error: %v", from, to, err, wantErr)
				}
				cancel()
			}
		}
	})
}

// The dial fails after dialTimeout even though its context has no deadline.
func TestDial_TimesOutAcrossPartition(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		n.Host(hostB)
		n.Cut(hostB, hostA)
		start := time.Now()
		_, err := n.Host(hostA).DialContext(t.Context(), hostB+":9")
		if err == nil || time.Since(start) != dialTimeout {
			t.Errorf("dial returned %v after %v, want an error after %v", err, time.Since(start), dialTimeout)
		}
	})
}

func TestHost_ListenAndDialErrors(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		h := n.Host(hostA)
		l, err := h.Listen(hostA + ":9")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := h.Listen(hostA + ":9"); !errors.Is(err, netutil.ErrAddrInUse) {
			t.Errorf("second Listen: got %v, want EADDRINUSE", err)
		}
		for _, addr := range []string{hostA + ":10", "10.9.9.9:9"} {
			if _, err := h.DialContext(t.Context(), addr); !errors.Is(err, netutil.ErrRefused) {
				t.Errorf("%s: %v, want refused", addr, err)
			}
		}
		for _, addr := range []string{"", "h", "h:x", "1:2:3"} {
			if _, err := h.Listen(addr); err == nil {
				t.Errorf("Listen(%q) succeeded, want an error", addr)
			}
			if _, err := h.DialContext(t.Context(), addr); err == nil {
				t.Errorf("DialContext(%q) succeeded, want an error", addr)
			}
		}
		_ = l.Close()
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept after Close: got %v, want ErrClosed", err)
		}
		if l, err = h.Listen(hostA + ":9"); err != nil { // the port is free again
			t.Fatal(err)
		}
		_ = l.Close()
		free, err := h.Listen(hostA + ":0")
		if err != nil || free.Addr().(*net.TCPAddr).Port == 0 {
			t.Errorf("Listen on port 0 = %v, %v; want an ephemeral port", free, err)
		}
		_ = free.Close()
	})
}

// After Close, local calls fail with ErrClosed. The peer reads the remaining data and then EOF, and
// its writes fail with EPIPE.
func TestClose_BehavesLikeTCP(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		send(t, client, "final data")
		_ = client.Close()
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Read after Close: got %v, want ErrClosed", err)
		}
		if _, err := client.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Write after Close: got %v, want ErrClosed", err)
		}
		if err := receive(server, "final data", maxLatency); err != nil {
			t.Error(err)
		}
		if _, err := server.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("Read after the final data: got %v, want EOF", err)
		}
		if _, err := server.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
			t.Errorf("Write to a closed peer: got %v, want a broken pipe", err)
		}
		if err := client.Close(); err != nil {
			t.Errorf("a second Close: %v", err)
		}
	})
}

func TestClose_WakesBlockedReaders(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		var readers sync.WaitGroup
		for c, want := range map[net.Conn]error{client: net.ErrClosed, server: io.EOF} {
			readers.Go(func() {
				if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		}
		synctest.Wait()
		_ = client.Close()
		readers.Wait()
	})
}

// A crash closes the host's streams and listeners. The host can then listen on the same port again.
func TestCrash_ClosesStreamsAndListeners(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		send(t, server, "sent")
		n.Host(hostB).Crash()
		if err := receive(client, "sent", maxLatency); err != nil {
			t.Errorf("reading the data in flight: %v", err)
		}
		if _, err := client.Read(make([]byte, 10)); err != io.EOF {
			t.Errorf("Read after the crash: got %v, want EOF", err)
		}
		if _, err := n.Host(hostA).DialContext(t.Context(), hostB+":9"); !errors.Is(err, netutil.ErrRefused) {
			t.Errorf("dial to the crashed host: got %v, want ECONNREFUSED", err)
		}
		l, err := n.Host(hostB).Listen(hostB + ":9")
		if err != nil {
			t.Fatalf("Listen after the crash: %v", err)
		}
		_ = l.Close()
	})
}

// The reset also discards the data that the surviving peer has not read.
func TestCrash_ResetsStreamWithUnreadData(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		send(t, server, "unread")
		send(t, client, "unread")
		time.Sleep(maxLatency)
		n.Host(hostB).Crash()
		time.Sleep(maxLatency)
		if k, err := client.Read(make([]byte, 10)); k != 0 || !errors.Is(err, netutil.ErrReset) {
			t.Errorf("read %d bytes, %v, want a reset", k, err)
		}
	})
}

func TestSetLinger_ZeroResetsOnClose(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		if err := server.(interface{ SetLinger(int) error }).SetLinger(0); err != nil {
			t.Fatal(err)
		}
		_ = server.Close()
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, netutil.ErrReset) {
			t.Errorf("Read: got %v, want a reset", err)
		}
	})
}

func TestCrash_IsInvisibleUntilPartitionHeals(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, _ := connectHosts(t, n)
		n.Cut(hostB, hostA)
		n.Host(hostB).Crash()
		_ = client.SetReadDeadline(time.Now().Add(time.Hour))
		if _, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Read during the network partition: got %v, want a timeout", err)
		}
		n.Heal()
		_ = client.SetReadDeadline(time.Now().Add(blockedRetryInterval + maxLatency))
		if _, err := client.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("Read after Heal: got %v, want EOF", err)
		}
	})
}

func TestStream_HonorsDeadlines(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		start := time.Now()
		_ = client.SetDeadline(start.Add(time.Minute))
		_, err := client.Read(make([]byte, 1))
		var timeout net.Error
		if !errors.Is(err, os.ErrDeadlineExceeded) || !errors.As(err, &timeout) || !timeout.Timeout() ||
			time.Since(start) != time.Minute {
			t.Errorf("Read returned %v after %v, want a timeout after 1m", err, time.Since(start))
		}
		if _, err := client.Write([]byte("x")); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Write after the deadline: got %v, want a timeout", err)
		}
		// A new deadline applies to a Read that is already blocked.
		_ = client.SetDeadline(time.Time{})
		var reader sync.WaitGroup
		reader.Go(func() {
			if _, err := client.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("blocked Read: got %v, want a timeout", err)
			}
		})
		synctest.Wait()
		_ = client.SetReadDeadline(time.Now())
		reader.Wait()
		_ = client.SetReadDeadline(time.Time{})
		send(t, server, "x")
		if err := receive(client, "x", maxLatency); err != nil {
			t.Errorf("Read after clearing the deadline: %v", err)
		}
	})
}

// openPacketConns opens a packet socket on each host, and returns the address of the one on hostB.
func openPacketConns(t *testing.T, n *Network) (client, server net.PacketConn, to net.Addr) {
	t.Helper()
	client, err1 := n.Host(hostA).ListenPacket(hostA + ":7")
	server, err2 := n.Host(hostB).ListenPacket(hostB + ":7")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close(); _ = server.Close() })
	return client, server, server.LocalAddr()
}

// drainPackets reads packets for one second and returns their number.
func drainPackets(p net.PacketConn) (count int) {
	_ = p.SetReadDeadline(time.Now().Add(time.Second))
	for b := make([]byte, 16); ; count++ {
		if _, _, err := p.ReadFrom(b); err != nil {
			return count
		}
	}
}

func TestPacketConn_BehavesLikeUDP(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server, to := openPacketConns(t, n)
		if _, err := client.WriteTo([]byte("hello"), to); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 16)
		k, from, err := server.ReadFrom(b)
		if err != nil || string(b[:k]) != "hello" || from.String() != hostA+":7" {
			t.Errorf("ReadFrom = %q, %v, %v; want hello from port 7 of the sender", b[:k], from, err)
		}
		if _, err := client.WriteTo([]byte("x"), &net.UDPAddr{IP: net.ParseIP(hostB), Port: 99}); err != nil {
			t.Errorf("WriteTo a closed port: got %v, want nil", err)
		}
		if _, err := client.WriteTo([]byte("x"), &net.TCPAddr{}); err == nil {
			t.Error("WriteTo a TCP address succeeded, want an error")
		}
		n.Cut(hostA, hostB)
		for range 10 {
			_, _ = client.WriteTo([]byte("x"), to)
			_, _ = server.WriteTo([]byte("x"), client.LocalAddr())
		}
		if a, b := drainPackets(server), drainPackets(client); a != 0 || b != 10 {
			t.Errorf("got %d packets in the blocked direction and %d in the open one, want 0 and 10", a, b)
		}
		n.Heal()
		if late := drainPackets(server); late != 0 {
			t.Errorf("got %d packets after Heal, want 0", late)
		}
		for range 2 * packetQueueSize {
			_, _ = client.WriteTo([]byte("x"), to)
		}
		time.Sleep(maxLatency)
		if got := drainPackets(server); got != packetQueueSize {
			t.Errorf("got %d queued packets, want %d", got, packetQueueSize)
		}
		_ = server.Close()
		if _, _, err := server.ReadFrom(b); !errors.Is(err, net.ErrClosed) {
			t.Errorf("ReadFrom after Close: got %v, want ErrClosed", err)
		}
		if _, err := server.WriteTo(b, client.LocalAddr()); !errors.Is(err, net.ErrClosed) {
			t.Errorf("WriteTo after Close: got %v, want ErrClosed", err)
		}
	})
}

// The network drops about the configured fraction of packets, and the same number for the same seed.
// Streams lose no data, but are delayed by retransmissions.
func TestSetLoss_DropsPacketsAndDelaysStreams(t *testing.T) {
	withNetwork(t, func(t *testing.T, _ *Network) {
		var received [2]int
		for k := range received {
			n := New(7)
			client, server, to := openPacketConns(t, n)
			n.SetLoss(0.25)
			for range 1000 {
				_, _ = client.WriteTo([]byte("x"), to)
			}
			received[k] = drainPackets(server)
			if received[k] < 700 || received[k] > 800 {
				t.Errorf("received %d of 1000 packets, want about 750", received[k])
			}
			a, b := connectHosts(t, n)
			slow := 0
			for range 1000 {
				start := time.Now()
				send(t, a, "whole")
				if err := receive(b, "whole", time.Minute); err != nil {
					t.Fatalf("a stream under loss: %v", err)
				}
				if took := time.Since(start); took >= initialRTO {
					slow++
				} else if took > maxLatency {
					t.Errorf("a write without retransmission took %v, want at most %v", took, maxLatency)
				}
			}
			if slow < 200 || slow > 300 {
				t.Errorf("%d of 1000 writes were retransmitted, want about 250", slow)
			}
		}
		if received[0] != received[1] {
			t.Errorf("two runs with one seed dropped %d and %d packets, want equal counts",
				1000-received[0], 1000-received[1])
		}
	})
}

// Retransmissions are bounded, so even total packet loss delays stream data only for some hours.
func TestSetLoss_TotalLossDelayIsBounded(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		n.SetLoss(1)
		start := time.Now()
		send(t, client, "late")
		if err := receive(server, "late", 24*time.Hour); err != nil {
			t.Errorf("read failed after %v: %v", time.Since(start), err)
		}
	})
}
