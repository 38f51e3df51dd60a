package replication_test

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// requireFormatError fails the test unless err is nil or reports malformed input.
func requireFormatError(t *testing.T, err error) {
	t.Helper()
	if err != nil && !errors.Is(err, wire.ErrMalformed) && !errors.Is(err, version.ErrIncompatible) {
		t.Fatalf("got %v, want ErrMalformed or version.ErrIncompatible", err)
	}
}

func FuzzReceive(f *testing.F) {
	_, _, packets := newSamplePair(f)
	for _, packet := range packets {
		f.Add(packet, packets[0])
	}
	rejection := replog.Ack{Epoch: 1, Session: 1, Rejection: &replog.Rejection{Round: 1, PrevIndex: 2}}
	f.Add(rejection.AppendTo([]byte{format.Version, 0, replication.MessageAck}), packets[1])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		primary, follower, _ := newSamplePair(t)
		receive := func(n *node, from string) error {
			for _, packet := range [][]byte{first, second} {
				requireFormatError(t, n.Receive(from, packet))
				n.tick(uptime.MaxStep)
				if err := n.settle(); err != nil {
					return err
				}
				n.AppendMessages(from, nil)
			}
			return nil
		}
		requireFormatError(t, receive(primary, "b"))
		requireFormatError(t, receive(follower, "a"))
	})
}

func FuzzReplay(f *testing.F) {
	sample := newSampleNode(f)
	for i := 1; i < len(sample.Log); i++ {
		f.Add(sample.Log[i-1], sample.Log[i])
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var recovery replication.Recovery
		if err := errors.Join(recovery.Replay(first), recovery.Replay(second)); err != nil {
			requireFormatError(t, err)
			return
		}
		n, err := recoverNode(t, "b", &recovery, enginetest.Store{string(format.LayoutKey): sample.Layout().Encode()})
		n.must(err)
		n.must(n.SetTopology(enginetest.Topology("a", "b")))
		requireFormatError(t, n.settle())
	})
}
