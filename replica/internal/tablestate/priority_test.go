package tablestate

import (
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// taggedRead returns a key with the tag "a". A name that ends with "*" is a prefix.
func taggedRead(name string) protocol.Read {
	name, isRange := strings.CutSuffix(name, "*")
	return protocol.Read{Key: protocol.Key{Table: "t", Name: "{a}" + name}, IsRange: isRange}
}

func priorityRequest(id uint64, duration time.Duration, name string) protocol.Request {
	return protocol.Request{
		Op: protocol.OpGetForUpdate, PartitionCount: 1, Keys: []protocol.Key{{Name: "{a}"}}, LockID: id,
		Priority: protocol.Priority{Duration: duration, Claims: []protocol.Read{taggedRead(name)}},
	}
}

type priorityNode struct{ *singleNode }

// runPriorityTest runs a test, and checks that its locks leave nothing behind.
func runPriorityTest(t *testing.T, test func(priorityNode)) {
	n := priorityNode{newSampleNode(t)}
	test(n)
	n.pass(protocol.MaxPriorityDuration)
	primary := n.partitions[0].primary
	if !primary.locks.IsEmpty() || primary.operations.Len() > 0 || n.queuedBytes != 0 {
		t.Errorf("%d queued bytes and the locks %+v remain", n.queuedBytes, primary.locks)
	}
}

func (n priorityNode) pass(d time.Duration) {
	for range d / uptime.TickInterval {
		n.Advance(n.now() + uptime.TickInterval)
		n.Tick()
		n.must(n.settle())
	}
}

func (n priorityNode) lock(id uint64, name string) *Operation {
	return n.submit(priorityRequest(id, 800*time.Millisecond, name))
}

// commitRequest returns a write that needs a lookup. id is its lock, or 0.
func (n priorityNode) commitRequest(id uint64, names ...string) protocol.Request {
	request := writeRequest(protocol.Call{Since: n.partitions[0].Applied().Position})
	w := &request.Write
	w.Scope, w.LockID, w.ReadEpoch = protocol.Key{Name: "{a}"}, id, 1
	for _, name := range names {
		w.Mutations = append(w.Mutations, protocol.Mutation{Key: taggedRead(name).Key, TTL: time.Hour})
	}
	return request
}

func (n priorityNode) commit(id uint64, names ...string) *Operation {
	return n.submit(n.commitRequest(id, names...))
}

func (n priorityNode) validate(id uint64, name string, index uint64) *Operation {
	request := n.commitRequest(id)
	request.Write.Reads = []protocol.Read{taggedRead(name)}
	request.Write.Reads[0].Index = index
	return n.submit(request)
}

func (n priorityNode) want(status protocol.Status, ops ...*Operation) {
	n.t.Helper()
	for i, op := range ops {
		if op.state != operationDone || op.Response.Status != status {
			n.t.Fatalf("operation %d has state %d and the response %+v, want status %d",
				i, op.state, op.Response, status)
		}
	}
}

func (n priorityNode) wantWaiting(op *Operation) *Operation {
	n.t.Helper()
	if op.state == operationDone {
		n.t.Fatalf("the operation does not wait, and has the response %+v", op.Response)
	}
	return op
}

func TestPriority_DelaysOnlyClaimedKeysForItsDuration(t *testing.T) {
	runPriorityTest(t, func(n priorityNode) {
		inLookup := &Operation{Request: n.commitRequest(0, "x1")}
		n.Submit(inLookup)
		n.lock(1, "x*")
		get := protocol.Request{Op: protocol.OpGet, PartitionCount: 1, Keys: []protocol.Key{taggedRead("x1").Key}}
		n.want(protocol.StatusOK, n.submit(get), n.commit(0, "y"), n.lock(2, "y"), n.commit(2, "y"))
		n.pass(750 * time.Millisecond)
		n.lock(1, "y") // A further request does not prolong the lock.
		claimedLater := n.wantWaiting(n.commit(0, "y"))
		n.wantWaiting(inLookup)
		n.pass(uptime.TickInterval)
		n.want(protocol.StatusOK, inLookup, claimedLater)
	})
}

func TestPriority_DelayedWritesPrecedeTheNextHolder(t *testing.T) {
	runPriorityTest(t, func(n priorityNode) {
		n.lock(1, "x")
		canceled := n.wantWaiting(n.lock(2, "x"))
		next := n.lock(3, "x*")
		n.Cancel(canceled)
		write := n.wantWaiting(n.commit(0, "x", "y"))
		n.lock(4, "y")
		n.wantWaiting(next)
		n.want(protocol.StatusOK, n.commit(1, "x"), write, next)
		n.want(protocol.StatusOK, n.validate(3, "x*", next.Response.ReadIndex))
	})
}

func TestPriority_HoldersDoNotDeadlock(t *testing.T) {
	for _, order := range [][2]uint64{{1, 2}, {2, 1}} {
		runPriorityTest(t, func(n priorityNode) {
			n.lock(1, "x")
			n.lock(2, "y")
			first := n.wantWaiting(n.commit(order[0], "x", "y"))
			n.want(protocol.StatusOK, n.commit(order[1], "x", "y"), first)
		})
	}
}

func TestPriority_YieldsBeforeARenewedKeyExpires(t *testing.T) {
	for _, ttl := range []time.Duration{time.Hour, protocol.NoTTL} {
		runPriorityTest(t, func(n priorityNode) {
			put := func(ttl time.Duration) *Operation {
				request := n.commitRequest(0, "x")
				request.Write.Mutations[0].TTL = ttl
				return n.submit(request)
			}
			put(400 * time.Millisecond)
			holder := n.lock(1, "x")
			renewal := n.wantWaiting(put(ttl))
			request := priorityRequest(2, time.Second, "x")
			request.Priority.MaxWait = 200 * time.Millisecond
			next := n.wantWaiting(n.submit(request))
			n.pass(200 * time.Millisecond)
			n.want(protocol.StatusOK, renewal, next)
			n.want(protocol.StatusConflict, n.validate(1, "x", holder.Response.ReadIndex))
		})
	}
}

func TestPriority_ValidatesClaimedReadsWithoutTheLog(t *testing.T) {
	runPriorityTest(t, func(n priorityNode) {
		index := n.lock(1, "x*").Response.ReadIndex
		n.lock(2, "y")
		n.commit(0, "z")
		n.submit(priorityRequest(2, 0, "z"))
		n.trimLog()
		stale := n.commitRequest(1)
		stale.Write.Calls[0].Epoch = 0
		n.want(protocol.StatusStaleCall, n.submit(stale))
		n.want(protocol.StatusOK, n.validate(1, "x*", index))
		n.want(protocol.StatusConflict, n.validate(1, "x*", index), n.validate(2, "z", index))
	})
}

func TestPriority_ClientsLeaveRoomForNodes(t *testing.T) {
	runPriorityTest(t, func(n priorityNode) {
		request := priorityRequest(1, time.Second, "x*")
		request.Priority.Claims[0].End = "~" + strings.Repeat("x", locks.MaxClaimBytes/2)
		request.ForClient = true
		n.want(protocol.StatusOK, n.submit(request), n.commit(0, "x"))
		request.ForClient = false
		n.submit(request)
		n.wantWaiting(n.commit(0, "x"))
	})
}

func TestPriority_EndsWithThePrimaryRole(t *testing.T) {
	n := priorityNode{newSampleNode(t)}
	n.lock(1, "x")
	waiting := []*Operation{n.lock(2, "x"), n.commit(0, "x")}
	n.Stop()
	n.want(protocol.StatusRedirect, waiting...)
}
