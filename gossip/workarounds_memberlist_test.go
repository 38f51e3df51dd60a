package gossip

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/iotest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A node reads no padded message, even from a peer with the right key. memberlist pads in protocol version 1. A peer
// with version 2 is the control.
func TestGossip_RefusesPaddedMessages(t *testing.T) {
	for name, exchange := range map[string]func(node, peer *memberlist.Memberlist) error{
		"a packet": func(node, peer *memberlist.Memberlist) error {
			self := node.LocalNode()
			_, err := peer.Ping(self.Name, &net.UDPAddr{IP: self.Addr, Port: int(self.Port)})
			return err
		},
		"an inbound stream": func(node, peer *memberlist.Memberlist) error {
			_, err := peer.Join([]string{node.LocalNode().Address()})
			return err
		},
		"the response in an outbound stream": func(node, peer *memberlist.Memberlist) error {
			_, err := node.Join([]string{peer.LocalNode().Address()})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			for protocol, isPadded := range map[uint8]bool{1: true, 2: false} {
				bubble.Test(t, func(t *testing.T) {
					t.Cleanup(func() { time.Sleep(time.Minute) }) // let memberlist's last probes finish
					network := simnet.New(1)
					node := startWithProtocol(t, network, "10.0.0.1", 2)
					peer := startWithProtocol(t, network, "10.0.0.2", protocol)
					if err := exchange(node, peer); (err != nil) != isPadded {
						t.Errorf("protocol version %d: got the error %v, want an error: %t", protocol, err, isPadded)
					}
				})
			}
		})
	}
}

func TestLimitedConn_FindsTheVersionInAnyRead(t *testing.T) {
	t.Parallel()
	const label, typeAndLength = "\xf4\x02c1", "\x0a\x00\x00\x00\x02"
	for message, wantErr := range map[string]error{"\x00\x01": errStreamRefused, "\x01\x00": nil} {
		sender, receiver := net.Pipe()
		go func() {
			_, _ = io.WriteString(sender, label+typeAndLength+message) // It fails if the receiver refuses the rest.
			_ = sender.Close()
		}()
		_, err := io.ReadAll(iotest.OneByteReader(&limitedConn{Conn: receiver, labelBytes: len(label)}))
		if !errors.Is(err, wantErr) {
			t.Errorf("the message %q: got the error %v, want %v", message, err, wantErr)
		}
		_ = receiver.Close()
	}
}

// startWithProtocol starts a memberlist with a node's transport and configuration, but the given protocol version.
func startWithProtocol(t *testing.T, network *simnet.Network, ip string, protocol uint8) *memberlist.Memberlist {
	t.Helper()
	g, err := New(Config{
		ClusterID: "c1", Network: network.Host(ip), Logger: slog.New(slog.DiscardHandler),
		Self: topology.Member{
			NodeID: ip, UUID: ip, Incarnation: 1,
			RaftAddr: ip + ":9001", HTTPAddr: ip + ":8080", GossipAddr: ip + ":7946",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	g.Close()
	if g.transport, err = newTransport(g.config.Network, ip+":7946", g.config.ClusterID, g.config.Logger); err != nil {
		t.Fatal(err)
	}
	config, err := g.memberlistConfig()
	if err != nil {
		t.Fatal(err)
	}
	config.ProtocolVersion = protocol
	config.Delegate, config.Events, config.Alive = nil, nil, nil
	list, err := memberlist.Create(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = list.Shutdown() })
	return list
}
