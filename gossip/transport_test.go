package gossip

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A node ignores an unencrypted ping, with or without configured keys. An unencrypted memberlist is the
// control, and shows that the ping is valid.
func TestGossip_IgnoresUnencryptedPing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// The cluster's label, and a compound message with one ping. A bare ping would look like a padded message.
		ping := []byte("\xf4\x02c1" + "\x07\x01\x00\x12" + "\x00\x82\xa5SeqNo\x07\xa4Node\xa3a.1")
		nodeWithKeys := func(keys ...[]byte) func(*simnet.Host) (io.Closer, error) {
			return func(host *simnet.Host) (io.Closer, error) {
				g, err := New(Config{
					ClusterID: "c1", Network: host, Keys: keys, Logger: slog.New(slog.DiscardHandler),
					Self: topology.Member{
						NodeID: "node-a", UUID: "a", Incarnation: 1,
						RaftAddr: "10.0.0.1:9001", HTTPAddr: "10.0.0.1:8080", GossipAddr: "10.0.0.1:7946",
					},
				})
				return closer(func() error { g.Close(); return nil }), err
			}
		}
		for name, tc := range map[string]struct {
			start        func(*simnet.Host) (io.Closer, error)
			wantResponse bool
		}{
			"unencrypted memberlist": {startUnencrypted, true},
			"node with default key":  {nodeWithKeys(), false},
			"node with its own key":  {nodeWithKeys(key(1)), false},
		} {
			network := simnet.New(1)
			server, err := tc.start(network.Host("10.0.0.1"))
			if err != nil {
				t.Fatal(err)
			}
			socket, err := network.Host("10.0.0.9").ListenPacket("10.0.0.9:7946")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := socket.WriteTo(ping, &net.UDPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7946}); err != nil {
				t.Fatal(err)
			}
			_ = socket.SetReadDeadline(time.Now().Add(time.Minute))
			_, _, err = socket.ReadFrom(make([]byte, maxPacket))
			if responded := err == nil; responded != tc.wantResponse {
				t.Errorf("%s: responded = %v (%v), want %v", name, responded, err, tc.wantResponse)
			}
			_ = socket.Close()
			_ = server.Close()
			time.Sleep(time.Minute) // let memberlist's last probes finish
		}
	})
}

// closer adapts a function to io.Closer.
type closer func() error

func (c closer) Close() error { return c() }

// startUnencrypted starts a memberlist without encryption.
func startUnencrypted(host *simnet.Host) (io.Closer, error) {
	t, err := newTransport(host, "10.0.0.1:7946", "c1", slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	mc := memberlist.DefaultLANConfig()
	mc.Name, mc.Label, mc.Transport, mc.Logger = "a.1", "c1", t, debugLogger(slog.New(slog.DiscardHandler))
	mc.BindAddr, mc.AdvertiseAddr = "10.0.0.1", "10.0.0.1"
	list, err := memberlist.Create(mc)
	if err != nil {
		return nil, err
	}
	return closer(list.Shutdown), nil
}

func TestTransport_LimitsPacketSizeAndQueue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		tr, err := newTransport(network.Host("10.0.0.1"), "10.0.0.1:7946", "c1", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tr.Shutdown() }()
		sender, err := network.Host("10.0.0.9").ListenPacket("10.0.0.9:7946")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = sender.Close() }()
		for _, step := range []struct{ packets, size, wantQueued int }{
			{1, maxPacket + 1, 0}, {1, maxPacket, 1}, {packetQueueLen, 1, packetQueueLen},
		} {
			for range step.packets {
				if _, err := sender.WriteTo(filler(step.size), tr.packetConn.LocalAddr()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if got := len(tr.PacketCh()); got != step.wantQueued {
				t.Errorf("after %+v: %d packets are queued", step, got)
			}
		}
	})
}

// Reading an inbound stream fails once it exceeds maxStreamBytes.
func TestTransport_LimitsStreamSize(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := simnet.New(1)
		// The test reads from the transport in place of memberlist.
		tr, err := newTransport(network.Host("10.0.0.1"), "10.0.0.1:7946", "c1", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		c, err := network.Host("10.0.0.9").DialContext(t.Context(), tr.addr())
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			_, _ = c.Write(filler(maxStreamBytes + 1))
			_ = c.Close()
		}()
		s := <-tr.StreamCh()
		if n, err := io.Copy(io.Discard, s); err == nil || n == 0 || n > maxStreamBytes {
			t.Errorf("read %d bytes with error %v, want an error within the limit", n, err)
		}
		_ = s.Close()
		_ = tr.Shutdown()
		time.Sleep(time.Minute)
	})
}
