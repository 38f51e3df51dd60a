package tablestate

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func TestRetry_IsRecognizedAfterLargeEntriesAreTrimmed(t *testing.T) {
	n := newSingleNode(t, "a", enginetest.Topology("a"))
	since := n.Node.Status().Partitions[0].Applied
	write := func(id byte, attempt int, result string) protocol.Response {
		call := protocol.Call{ID: protocol.CallID{id}, Attempt: attempt, Result: []byte(result)}
		request := writeRequest(call, protocol.Mutation{Key: protocol.Key{Table: "t"}, Value: make([]byte, 256<<10)})
		request.Write.Calls[0].Since = since
		return n.submit(request).Response
	}
	first := write(1, 0, "")
	write(2, 0, "result")
	for id := range byte(20) {
		write(10+id, 0, "")
	}
	if base := n.partitions[0].Log().Base().Index; base < since.Index+2 {
		t.Fatalf("the log starts after entry %d, so the first writes were not trimmed", base)
	}

	if got := write(1, 1, ""); got.Status != protocol.StatusDuplicate || got.Revision != first.Revision {
		t.Errorf("retry of a trimmed write: %+v, want StatusDuplicate with revision %d", got, first.Revision)
	}
	if got := write(2, 1, "result"); got.Status != protocol.StatusForgotten {
		t.Errorf("retry of a trimmed write with a result: %+v, want StatusForgotten", got)
	}
	if got := write(3, 1, ""); got.Status != protocol.StatusOK {
		t.Errorf("retry of a write that never arrived: %+v, want StatusOK", got)
	}
}

func TestRetries_WorkAgainAfterTooManyHadNoEffect(t *testing.T) {
	n := newSingleNode(t, "a", enginetest.Topology("a"))
	applied := func() replog.Position { return n.Node.Status().Partitions[0].Applied }
	callID := func(i int) protocol.CallID { return protocol.CallID{byte(i), byte(i >> 8), byte(i >> 16)} }
	put := func(id, attempt int, since replog.Position) protocol.Status {
		call := protocol.Call{ID: callID(id), Attempt: attempt, Since: since}
		return n.submit(writeRequest(call, protocol.Mutation{Key: protocol.Key{Table: "t"}})).Response.Status
	}
	start := applied()
	const limit = 16_384 // the value of maxRetries
	for id := range limit {
		op := n.submit(writeRequest(protocol.Call{ID: callID(id), Attempt: 2, Since: start}))
		if op.Response.Status != protocol.StatusOK {
			t.Fatalf("retry %d has the response %+v, want StatusOK", id, op.Response)
		}
	}
	if got := put(limit, 2, start); got != protocol.StatusForgotten {
		t.Errorf("the first retry beyond the limit has status %d, want StatusForgotten", got)
	}

	if got := put(limit+1, 1, applied()); got != protocol.StatusOK {
		t.Errorf("the retry of a new call has status %d, want StatusOK", got)
	}
	for attempt := range 2 {
		if put(0, attempt, start) == protocol.StatusOK {
			t.Errorf("the delayed attempt %d has taken effect after attempt 2", attempt)
		}
	}
}

// The repetition may use only PrimaryOnly tables, although the first call has written an ordinary one.
func TestRepeatedTransaction_WaitsForTheCommit(t *testing.T) {
	primary := newCutOffPrimary(t)
	since := primary.Node.Status().Partitions[0].Applied
	transaction := func(id byte, mutations ...protocol.Mutation) protocol.Request {
		request := writeRequest(protocol.Call{ID: protocol.CallID{id}, Since: since, IdempotencyKey: "k"}, mutations...)
		request.Write.Scope = protocol.Key{Name: "{tag}"}
		return request
	}
	primary.submit(transaction(7, protocol.Mutation{Key: protocol.Key{Table: "t", Name: "{tag}a"}}))
	repetition := &Operation{Request: transaction(8), PrimaryOnly: true}
	primary.Submit(repetition)
	primary.must(primary.settle())
	if primary.completions[repetition] != 0 {
		t.Errorf("the repetition got %+v before the first call was committed", repetition.Response)
	}
}

func TestMixedTransaction_IsNotVisibleBeforeItIsApplied(t *testing.T) {
	primary := newCutOffPrimary(t)
	key := protocol.Key{Table: "fast", Name: "{tag}a"}
	call := protocol.Call{ID: protocol.CallID{7}, Since: primary.Node.Status().Partitions[0].Applied}
	other := protocol.Key{Table: "t", Name: "{tag}b"}
	write := writeRequest(call, protocol.Mutation{Key: key}, protocol.Mutation{Key: other})
	primary.Submit(&Operation{Request: write, Mixed: true})
	read := &Operation{
		Request: protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{key}}, PrimaryOnly: true,
	}
	primary.Submit(read)
	primary.must(primary.settle())
	if primary.completions[read] != 0 {
		t.Errorf("a read got %+v before the transaction was committed", read.Response.Records)
	}
}
