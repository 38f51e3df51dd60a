package simnet

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

func TestLink_DelaysOneDirectionBySize(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		client, server := connectHosts(t, n)
		n.SetLink(hostA, hostB, Link{Delay: 10 * time.Millisecond, PerKiB: 20 * time.Millisecond})
		text := strings.Repeat("x", 2048)
		started := time.Now()
		send(t, client, text)
		send(t, server, text)
		err := errors.Join(receive(client, text, maxLatency), receive(server, text, time.Second))
		if took := time.Since(started).Truncate(maxLatency); err != nil || took != 50*time.Millisecond {
			t.Errorf("got %v after %v, want nil after 50ms", err, took)
		}
	})
}

func TestLink_RejectsOneDialerUntilHeal(t *testing.T) {
	withNetwork(t, func(t *testing.T, n *Network) {
		connectHosts(t, n)
		wantDial := func(from string, want error) {
			t.Helper()
			if _, err := n.Host(from).DialContext(t.Context(), hostB+":9"); !errors.Is(err, want) {
				t.Errorf("a dial from %s: got %v, want %v", from, err, want)
			}
		}
		n.SetLink(hostA, hostB, Link{Rejects: true})
		wantDial(hostA, netutil.ErrRefused)
		wantDial("10.0.0.3", nil)
		n.Heal()
		wantDial(hostA, nil)
		if forth, back := n.Streams(hostA, hostB), n.Streams(hostB, hostA); forth != 2 || back != 0 {
			t.Errorf("got %d and %d streams, want 2 and 0", forth, back)
		}
	})
}
