package tablestate

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

const busyValueBytes = 13_000

// writeRound changes the key "a" 30 times in one entry, and returns the position before it. The values are random, but
// resemble each other.
func (n *singleNode) writeRound(id byte) (replog.Position, []protocol.Mutation) {
	common := make([]byte, busyValueBytes)
	_, _ = rand.NewChaCha8([32]byte{id}).Read(common) // It never fails.
	request := writeRequest(protocol.Call{})
	w := &request.Write
	w.Calls = nil
	for i := range byte(30) {
		m := protocol.Mutation{Key: w.Scope, Value: fmt.Appendf(nil, "%d%s%d", i, common, i), TTL: time.Hour}
		if i == 7 {
			m = protocol.Mutation{Key: w.Scope, Delete: true}
		}
		w.Mutations = append(w.Mutations, m)
		w.Calls = append(w.Calls, protocol.Call{ID: protocol.CallID{9, id, i}, Epoch: 1})
	}
	before := n.partitions[0].Applied().Position
	if response := n.submit(request).Response; response.Status != protocol.StatusOK {
		n.t.Fatalf("the write has the response %+v", response)
	}
	return before, w.Mutations
}

func changesAfter(position replog.Position) protocol.Request {
	return protocol.Request{
		Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"}, After: position, NoWait: true,
	}
}

func TestPackedChanges_TakeLittleRoomAndReachWatches(t *testing.T) {
	n := newSampleNode(t)
	get := protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{{Table: "t", Name: "a"}}}
	n.submit(get) // The row cache must follow the entry too.
	before, mutations := n.writeRound(0)
	entry := n.partitions[0].Log().Entries(before.Index, before.Index+1, math.MaxInt)[0]
	if len(entry.Data) > 5*busyValueBytes {
		t.Errorf("the entry has %d bytes", len(entry.Data))
	}
	stored := n.submit(get).Response.Records[0]
	if !bytes.Equal(stored.Value, mutations[len(mutations)-1].Value) {
		t.Errorf("the key has the value %.10q, want the last one", stored.Value)
	}
	for _, source := range []string{"log", "history"} {
		revision := stored.Revision - uint64(len(mutations))
		isNext := func(r protocol.Record, m protocol.Mutation) bool {
			revision++
			return r.Revision == revision && r.Exists != m.Delete && r.TTL == m.TTL && bytes.Equal(r.Value, m.Value)
		}
		if got := n.submit(changesAfter(before)).Response; !slices.EqualFunc(got.Records, mutations, isNext) {
			t.Errorf("the %d changes in the %s differ at revision %d", len(got.Records), source, revision)
		}
		n.trimLog()
	}
}

func TestPackedChanges_AreUnpackedOnceAndWithinALimit(t *testing.T) {
	n := newSampleNode(t)
	poll := func(position replog.Position) protocol.Response {
		op := &Operation{Request: changesAfter(position), Timeout: time.Second}
		op.Request.ForClient = true
		n.Submit(op)
		return op.Response
	}
	before, _ := n.writeRound(0)
	if first, second := poll(before), poll(before); &first.Records[0].Value[0] != &second.Records[0].Value[0] {
		t.Error("each watch has its own copy of a value")
	}
	n.TakeEffects()

	n.effects.unpackedBytes = maxUnpackedBytes - 1
	first, second := poll(before), poll(before)
	if first.Status != protocol.StatusOK || second.Status != protocol.StatusOverloaded {
		t.Errorf("the polls below and above the limit have the statuses %v and %v", first.Status, second.Status)
	}
}
