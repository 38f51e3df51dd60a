package tablestate

import (
	"errors"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv/kvtest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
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

// runFor lets time pass. It returns the first error of storage.
func (n *singleNode) runFor(d time.Duration) error {
	for range d / uptime.MaxStep {
		n.Advance(n.now() + uptime.MaxStep)
		n.Tick()
		if err := n.settle(); err != nil {
			return err
		}
	}
	return nil
}

func FuzzReceive(f *testing.F) {
	_, _, packets := newSamplePair(f)
	for _, packet := range packets {
		f.Add(packet, packets[0])
	}
	rejection := replog.Ack{Epoch: 1, Session: 1, Rejection: &replog.Rejection{Round: 1, PrevIndex: 2}}
	f.Add(rejection.AppendTo([]byte{format.Version, 0, 2}), packets[1])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		primary, follower, _ := newSamplePair(t)
		receive := func(n *singleNode, from string) error {
			for _, packet := range [][]byte{first, second} {
				requireFormatError(t, n.Receive(from, packet))
				if err := n.runFor(uptime.MaxStep); err != nil {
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
	for i := 1; i < len(sample.batches); i++ {
		f.Add(sample.batches[i-1], sample.batches[i])
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var recovery replication.Recovery
		if err := errors.Join(recovery.Replay(first), recovery.Replay(second)); err != nil {
			requireFormatError(t, err)
			return
		}
		n, err := recoverNode(t, "b", &recovery, kvtest.Store{string(format.LayoutKey): sample.Layout().Encode()})
		n.must(err)
		n.must(n.SetTopology(singleTopology("a", "b")))
		requireFormatError(t, n.settle())
	})
}

// FuzzSubmit checks that valid requests complete exactly once and release all that they hold.
func FuzzSubmit(f *testing.F) {
	write := sampleWrites()[0]
	write.Write.Calls[0] = protocol.Call{Epoch: 1, Attempt: 1, Fence: protocol.Fence{Epoch: 1}}
	write.Write.Reads = []protocol.Read{{Key: protocol.Key{Table: "t"}, IsRange: true, Index: 3}}
	write.Write.ReadEpoch = 1
	for op := protocol.OpGet; op <= protocol.OpDescribe; op++ {
		request := write
		request.Op = op
		request.Keys = []protocol.Key{{Table: "t", Name: "a"}}
		request.Range.Table = "t"
		f.Add(request.AppendTo(nil), write.AppendTo(nil), uint8(op))
	}
	f.Fuzz(func(t *testing.T, first, second []byte, options uint8) {
		primaryOnly, overdue, concurrent := options&1 != 0, options&2 != 0, options&4 != 0
		n := newSampleNode(t)
		if overdue {
			n.AdvanceClocks(2 * time.Second)
		}
		var operations []*Operation
		for _, encoded := range [][]byte{first, second, first} {
			op := &Operation{Timeout: time.Second, PrimaryOnly: primaryOnly}
			if op.Request.Decode(encoded) != nil || op.Request.Validate() != nil {
				continue
			}
			operations = append(operations, op)
			n.Submit(op)
			if !concurrent {
				n.must(n.settle())
			}
		}
		n.must(n.runFor(2 * time.Second))
		for _, op := range operations {
			if n.completions[op] != 1 {
				t.Fatalf("%+v completed %d times", op.Request, n.completions[op])
			}
			n.must(new(protocol.Response).Decode(op.Response.AppendTo(nil)))
		}
		status := n.Evaluator.Status()
		if n.Node.Status().UnappliedBytes+status.QueuedBytes+status.Operations+status.OverlayKeys != 0 {
			t.Fatalf("the idle engine holds resources: %+v", status)
		}
	})
}
