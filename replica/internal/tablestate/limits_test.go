package tablestate

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// putRequest returns a write of a value with the given size.
func putRequest(id, size int) protocol.Request {
	key := protocol.Key{Table: "t", Name: fmt.Sprint("{a}", id)}
	call := protocol.Call{ID: protocol.CallID{byte(id), 1}}
	return writeRequest(call, protocol.Mutation{Key: key, Value: make([]byte, size)})
}

func TestWritesBehindAKeyLock_CountAgainstTheQueue(t *testing.T) {
	n := newSampleNode(t)
	tag := protocol.Key{Name: "{a}"}
	n.submit(priorityRequest(1, locks.KeyTimeout, "*"))
	var waiting []*Operation
	for id := range 20 {
		request := putRequest(id, n.Evaluator.config.QueueBytes/5)
		request.Write.Scope = tag
		op := n.submit(request)
		if n.completions[op] == 0 {
			waiting = append(waiting, op)
		} else if op.Response.Status != protocol.StatusOverloaded {
			t.Fatalf("write %d has the response %+v", id, op.Response)
		}
	}
	if len(waiting) != 4 {
		t.Fatalf("%d writes wait, want 4", len(waiting))
	}

	n.Cancel(waiting[0])
	if queued, want := n.Evaluator.Status().QueuedBytes, 3*waiting[1].Request.Write.Size(); queued != want {
		t.Errorf("%d bytes wait for the lock after a cancellation, want the %d of three writes", queued, want)
	}
	for range locks.KeyTimeout / uptime.TickInterval {
		n.Advance(n.now() + uptime.TickInterval)
		n.Tick()
	}
	n.must(n.settle())
	for _, op := range waiting[1:] {
		if n.completions[op] != 1 || op.Response.Status != protocol.StatusOK {
			t.Errorf("a write has the response %+v after the lock has expired", op.Response)
		}
	}
	if queued := n.Evaluator.Status().QueuedBytes; queued != 0 {
		t.Errorf("%d bytes remain queued", queued)
	}
}

// The only partition has all of RetainBytes as its share, and the only table has all of HistoryBytes.
func TestPrefixWatch_MayLagByTheLogAndTheHistory(t *testing.T) {
	n := newSampleNode(t)
	const entryOverhead = 256 // an upper bound
	valueBytes := n.Config().RetainBytes/100 - entryOverhead
	var positions []replog.Position
	for id := range 200 {
		request := putRequest(id, valueBytes)
		request.Write.Calls[0].Since = n.partitions[0].Applied().Position
		positions = append(positions, n.partitions[0].Applied().Position)
		n.submit(request)

		for lag, want := range map[int]protocol.Status{100: protocol.StatusOK, 128: protocol.StatusCompacted} {
			if lag > len(positions) {
				continue
			}
			poll := n.submit(protocol.Request{
				Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"},
				After: positions[len(positions)-lag], NoWait: true,
			})
			if got := poll.Response.Status; got != want {
				t.Fatalf("after write %d, a lag of %d%% has status %d, want %d", id, lag, got, want)
			}
		}
	}
}

// failingStore fails every scan.
type failingStore struct{ enginetest.Store }

func (failingStore) NewIterator(kv.Span) (kv.Iterator, error) {
	return nil, errors.New("the lookup has read storage")
}

func TestCanceledScan_DoesNotReadStorage(t *testing.T) {
	n := newSampleNode(t)
	request := protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: protocol.Range{Table: "t"}}
	op := &Operation{Request: request}
	n.Submit(op)
	lookup := n.TakeEffects().Lookups[0]
	n.Cancel(op)
	lookup.SkipIfAbandoned()
	n.must(lookup.Run(failingStore{}))
	n.LookupDone(lookup)
}

func TestFullDisk_RemembersOnlyCallsThatDeleteAKey(t *testing.T) {
	n := newSampleNode(t)
	n.Lag().Disk().SetFull(true)
	remove := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "a"}, Delete: true}
	for i, step := range []struct {
		idempotencyKey string
		want           protocol.Status
	}{
		{"first", protocol.StatusOK},
		{"first", protocol.StatusDuplicate},
		{"second", protocol.StatusFull},
		{"", protocol.StatusOK},
	} {
		call := protocol.Call{ID: protocol.CallID{byte(i), 2}, IdempotencyKey: step.idempotencyKey}
		if got := n.submit(writeRequest(call, remove)).Response.Status; got != step.want {
			t.Errorf("delete %d has status %d, want %d", i, got, step.want)
		}
	}
}
