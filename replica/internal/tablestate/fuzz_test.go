package tablestate

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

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
		n.tickFor(2*time.Second, func() { n.must(n.settle()) })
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
