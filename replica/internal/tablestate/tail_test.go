package tablestate

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// epochMark is the first entry of a singleNode.
var epochMark = replog.Position{Epoch: 1, Index: 1}

func logAfter(after replog.Position) protocol.Request {
	return protocol.Request{Op: protocol.OpReadLog, PartitionCount: 1, After: after}
}

// readLog submits an OpReadLog, which must complete, and finishes it as the driver does.
func (n *singleNode) readLog(request protocol.Request) (response protocol.Response, changes []LoggedChange) {
	n.t.Helper()
	op := n.submit(request)
	if n.completions[op] != 1 {
		n.t.Fatal("the read of the log waits")
	}
	if op.Tail != nil {
		op.Tail.Read(nil, TailPageBytes, &op.Response, func(c LoggedChange) { changes = append(changes, c) })
	}
	return op.Response, changes
}

func (n *singleNode) logEnd() replog.Position { return n.partitions[0].Applied().Position }

// writeLog changes the log of the machine "m", and returns the revision of the entry.
func (n *singleNode) writeLog(change protocol.LogChange) uint64 {
	n.t.Helper()
	request := writeRequest(protocol.Call{ID: protocol.CallID{7, byte(n.logEnd().Index)}, Since: n.logEnd()})
	request.Write.Scope.Table, request.Write.Log = "m", change
	op := n.submit(request)
	if op.Response.Status != protocol.StatusOK {
		n.t.Fatalf("the change of the log has the response %+v", op.Response)
	}
	return op.Response.Revision
}

func TestReadLog_ReportsOnlyRecordsAndCountsFromTheirEntries(t *testing.T) {
	n := newSampleNode(t)
	for n.now() < 2*time.Second { // The key with a TTL expires.
		n.Advance(n.now() + 10*time.Millisecond)
		n.Tick()
		n.must(n.settle())
	}
	response, changes := n.readLog(logAfter(epochMark))
	var got []string
	for _, c := range changes {
		got = append(got, fmt.Sprintf("%s/%s=%s exists:%t expired:%t %v",
			c.Table, c.Key, c.Record.Value, c.Record.Exists, c.Record.Expired, c.Record.Remaining))
	}
	want := []string{
		"t/a=one exists:true expired:false 1s", "t/b=two exists:true expired:false 0s",
		"t/b= exists:false expired:false 0s", "t/a= exists:false expired:true 0s",
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	if response.Position != n.logEnd() || response.More || response.Message != "" || response.Clock < changes[3].Clock {
		t.Errorf("got %+v, want the end of the log at %v", response, n.logEnd())
	}
	if a, b := changes[0], changes[1]; a.Index != b.Index || a.Record.Revision != b.Record.Revision {
		t.Errorf("one write has the changes %+v and %+v", a, b)
	}
	if again, changes := n.readLog(logAfter(response.Position)); again.Position != response.Position || changes != nil {
		t.Errorf("got %+v and %+v at the end of the log", again, changes)
	}
}

func TestReadLog_HasEachChangeOfCombinedCallsAndEndsAFullPage(t *testing.T) {
	n := newSampleNode(t)
	before, mutations := n.writeRound(0)
	revision := n.partitions[0].Applied().Revision - uint64(len(mutations))
	second, _ := n.writeRound(1)
	response, changes := n.readLog(logAfter(before))
	isNext := func(c LoggedChange, m protocol.Mutation) bool {
		revision++
		return c.Record.Revision == revision && c.Record.Exists != m.Delete && bytes.Equal(c.Record.Value, m.Value)
	}
	if !slices.EqualFunc(changes, mutations, isNext) {
		t.Errorf("the %d changes differ at revision %d", len(changes), revision)
	}
	// Both entries would fit into a page if they stayed packed.
	if response.Position != second || !response.More {
		t.Errorf("got %+v, want more after %v", response, second)
	}
}

func TestReadLog_OmitsTheKeysOfTheOtherChildOfASplit(t *testing.T) {
	n := newSampleNode(t)
	before := n.logEnd()
	var mutations []protocol.Mutation
	for i := range 40 {
		mutations = append(mutations, protocol.Mutation{Key: protocol.Key{Table: "t", Name: fmt.Sprint(i)}})
	}
	n.submit(writeRequest(protocol.Call{ID: protocol.CallID{3}}, mutations...))
	op := n.submit(logAfter(before))
	layout := n.Layout()
	layout.Partitions = 2
	op.Tail.span = layout.Span(1)
	count := 0
	op.Tail.Read(nil, TailPageBytes, &op.Response, func(c LoggedChange) {
		count++
		if partition, _ := layout.Locate(n.hash, string(c.Key)); partition != 1 {
			t.Errorf("key %q belongs to partition %d", c.Key, partition)
		}
	})
	if count == 0 {
		t.Error("the child has no change")
	}
}

func TestReadLog_ReportsCommandsUntilOneIsRemoved(t *testing.T) {
	for _, removal := range []protocol.LogChangeKind{protocol.LogSkip, protocol.LogRestart} {
		n := newSampleNode(t)
		start := n.logEnd()
		command := n.writeLog(protocol.LogChange{Kind: protocol.LogCommand, Data: []byte("pay"), Version: 1})
		n.writeLog(protocol.LogChange{Kind: protocol.LogResults, Data: []byte("hashes")})
		upgrade := n.writeLog(protocol.LogChange{Kind: protocol.LogUpgrade, Version: 2})
		n.writeLog(protocol.LogChange{Kind: protocol.LogTrim, Index: command})
		beforeRemoval := n.logEnd()
		n.writeLog(protocol.LogChange{Kind: removal, Index: upgrade})
		n.writeLog(protocol.LogChange{Kind: protocol.LogCommand})

		response, changes := n.readLog(logAfter(start))
		isCommand := func(c LoggedChange, index uint64, version int) bool {
			return c.IsCommand && string(c.Table) == "m" && c.Record.Revision == index && c.MachineVersion == version
		}
		if len(changes) != 2 || !isCommand(changes[0], command, 1) || !isCommand(changes[1], upgrade, 2) {
			t.Errorf("got %+v, want the command and the upgrade", changes)
		}
		if response.Position != beforeRemoval || !response.More || response.Message != "" {
			t.Errorf("got %+v, want more after %v", response, beforeRemoval)
		}
		response, changes = n.readLog(logAfter(beforeRemoval))
		isGap := response.Message == gapRemovedCommands && response.Position == n.logEnd()
		if !isGap || response.More || changes != nil {
			t.Errorf("got %+v and %+v, want a gap up to %v", response, changes, n.logEnd())
		}
	}
}

func TestReadLog_NamesEachGap(t *testing.T) {
	acceptLoss := func(n *singleNode) {
		next, p := *n.Topology(), *n.Topology().Partitions[0]
		next.Version++
		p.Epoch, p.DiscardEpoch = 2, 2
		next.Partitions = []*topology.Partition{&p}
		n.must(n.SetTopology(&next))
		n.must(n.settle())
	}
	for name, test := range map[string]struct {
		after   replog.Position
		prepare func(*singleNode)
		status  protocol.Status
		message string
	}{
		"no position":    {message: gapNoPosition},
		"another epoch":  {after: replog.Position{Epoch: 5, Index: 2}, message: gapLostEntries},
		"beyond the end": {after: replog.Position{Epoch: 1, Index: 99}, message: gapLostEntries},
		"discard":        {after: epochMark, prepare: acceptLoss, message: gapLostKeys},
		"trimmed": {
			after: epochMark, prepare: (*singleNode).trimLog,
			status: protocol.StatusCompacted, message: "the log on node a does not reach back that far",
		},
	} {
		n := newSampleNode(t)
		if test.prepare != nil {
			test.prepare(n)
		}
		got, changes := n.readLog(logAfter(test.after))
		if got.Status != test.status || got.Message != test.message || got.Position != n.logEnd() || changes != nil {
			t.Errorf("%s: got %+v and %+v, want %q up to %v", name, got, changes, test.message, n.logEnd())
		}
		if next, _ := n.readLog(logAfter(got.Position)); next.Message != "" {
			t.Errorf("%s: the gap continues with %+v", name, next)
		}
	}
}

// replicatedPair is a primary and its follower.
type replicatedPair struct{ primary, follower *singleNode }

func newReplicatedPair(t *testing.T) replicatedPair {
	cluster := enginetest.Topology("a", "b")
	pair := replicatedPair{primary: newSingleNode(t, "a", cluster), follower: newSingleNode(t, "b", cluster)}
	pair.exchange()
	return pair
}

// exchange delivers messages until the follower has applied the primary's log.
func (p replicatedPair) exchange() {
	send := func(from, to *singleNode) {
		from.Advance(from.now() + 10*time.Millisecond)
		from.Tick()
		from.must(from.settle())
		if packet := from.AppendMessages(to.nodeID, nil); len(packet) > 0 {
			to.must(to.Receive(from.nodeID, packet))
			to.must(to.settle())
		}
	}
	for range 1000 {
		send(p.primary, p.follower)
		send(p.follower, p.primary)
		if p.follower.logEnd().Index == p.primary.partitions[0].LastIndex() {
			return
		}
	}
	p.primary.t.Fatal("the follower does not catch up")
}

func TestReadLog_WaitsForAWriteThatOnlyThePrimaryHasAcknowledged(t *testing.T) {
	pair := newReplicatedPair(t)
	n := pair.primary
	write := &Operation{Request: sampleWrites()[0], PrimaryOnly: true}
	n.Submit(write)
	n.must(n.settle())
	read := n.submit(logAfter(epochMark))
	if n.completions[write] != 1 || n.completions[read] != 0 {
		t.Fatalf("got %+v for the write, and %+v for the read", write.Response, read.Response)
	}
	pair.exchange()
	if n.completions[read] != 1 || read.Tail == nil {
		t.Errorf("got %+v after the commit, want the write", read.Response)
	}
}

func TestReadLog_OfAFollowerStaysWithinThePrimarysLog(t *testing.T) {
	pair := newReplicatedPair(t)
	for _, request := range sampleWrites() {
		pair.primary.submit(request)
		pair.exchange()
	}
	at := func(epoch, index uint64) replog.Position { return replog.Position{Epoch: epoch, Index: index} }
	for name, test := range map[string]struct {
		after, through replog.Position
		status         protocol.Status
		end            replog.Position
		changes        int
	}{
		"all":                 {after: epochMark, through: at(1, 3), end: at(1, 3), changes: 3},
		"ahead of the sender": {after: epochMark, through: at(1, 2), end: at(1, 2), changes: 2},
		"a prefix":            {after: epochMark, through: at(1, 9), end: at(1, 3), changes: 3},
		"lost position":       {after: at(7, 2), through: at(1, 3), end: at(1, 3)},
		"no progress":         {after: at(1, 3), through: at(1, 9), status: protocol.StatusRedirect},
		"an earlier epoch":    {after: epochMark, through: at(2, 3), status: protocol.StatusRedirect},
		"not for a follower":  {after: epochMark, status: protocol.StatusRedirect},
	} {
		request := logAfter(test.after)
		request.Through = test.through
		got, changes := pair.follower.readLog(request)
		if got.Status != test.status || got.Position != test.end || len(changes) != test.changes {
			t.Errorf("%s: got %+v with %d changes, want %+v", name, got, len(changes), test)
		}
	}
}

func TestReplay_StaysWithinTheSizeOfItsWrite(t *testing.T) {
	n := newSampleNode(t)
	for _, stored := range [][]byte{nil, make([]byte, protocol.MaxValueBytes+protocol.MaxKeyBytes)} {
		change := protocol.LogChange{Kind: protocol.LogReplay}
		for index := uint64(1); len(change.Data) < 10_000; index++ {
			change.Data = wire.AppendBytes(wire.AppendUint(change.Data, index), stored)
		}
		write := protocol.Write{Scope: protocol.Key{Table: "m"}, Calls: make([]protocol.Call, 1), Log: change}
		entry := n.partitions[0].newEntry(write.Calls)
		n.partitions[0].commandLog("m").AddChange(entry, "", &change)
		if entry.Size() > write.Size() || entry.Size() < len(change.Data) {
			t.Errorf("the entry has %d bytes, and its write %d", entry.Size(), write.Size())
		}
		if !(&evaluation{write: &write}).addsData() {
			t.Error("a full disk accepts the commands")
		}
		n.writeLog(change)
	}
}
