package tablestate

import (
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
)

func TestClients_LeaveRoomInTheWriteQueue(t *testing.T) {
	n := newSampleNode(t)
	tag := protocol.Key{Name: "{a}"}
	n.submit(priorityRequest(1, locks.KeyTimeout, "*"))
	for id, step := range []struct{ forClient, queued bool }{
		{true, true}, {true, true}, {true, true}, {true, false}, {false, true}, {false, false},
	} {
		sent := putRequest(id, n.config.QueueBytes/5)
		sent.Write.Scope = tag
		sent.ForClient = step.forClient
		var received protocol.Request
		n.must(received.Decode(sent.AppendTo(nil)))
		op := n.submit(received)
		if queued := n.completions[op] == 0; queued != step.queued {
			t.Errorf("write %d has the response %+v, want queued: %t", id, op.Response, step.queued)
		}
	}
}

func TestClients_GetALimitedNumberOfChangesAtATime(t *testing.T) {
	n := newSampleNode(t)
	const changes = 256
	const fitting = maxClientChanges / changes
	poll := protocol.Request{
		Op: protocol.OpChanges, PartitionCount: 1, Range: protocol.Range{Table: "t"},
		After: n.partitions[0].Applied().Position,
	}
	var watches []*Operation
	for i := range fitting + 2 {
		poll.ForClient = i <= fitting
		watches = append(watches, n.submit(poll))
	}
	mutations := make([]protocol.Mutation, changes)
	for i := range mutations {
		mutations[i].Key = protocol.Key{Table: "t", Name: fmt.Sprint(i)}
	}
	n.submit(writeRequest(protocol.Call{ID: protocol.CallID{9, 9}}, mutations...))

	refused := watches[fitting]
	if refused.Response.Status != protocol.StatusOverloaded {
		t.Errorf("the first watch beyond the limit has status %d", refused.Response.Status)
	}
	watches[fitting] = n.submit(refused.Request)
	for i, watch := range watches {
		if got := len(watch.Response.Records); got != changes {
			t.Fatalf("watch %d has %d changes, want %d", i, got, changes)
		}
	}
}
