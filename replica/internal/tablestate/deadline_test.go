package tablestate

import (
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const (
	year = 365 * 24 * time.Hour
	// loginTime is the wall time at which newTokenNode writes its token.
	loginTime = 56 * year
)

var (
	tokenKey = protocol.Key{Table: "t", Name: "token"}
	putToken = protocol.Mutation{Key: tokenKey, TTL: time.Hour, WallClock: true}
)

// newTokenNode returns a primary without followers that has applied putToken.
func newTokenNode(t *testing.T) *singleNode {
	n := newSingleNode(t, "a", enginetest.Topology("a"))
	n.SetWallTime(loginTime)
	n.submit(writeRequest(protocol.Call{}, putToken))
	return n
}

func readToken(op protocol.Op) protocol.Request {
	return protocol.Request{Op: op, PartitionCount: 1, Keys: []protocol.Key{tokenKey}}
}

// sweepAt sets the wall clock, runs the sweeps that are due, and checks the total number of expirations.
func (n *singleNode) sweepAt(wallTime time.Duration, want int64) {
	n.t.Helper()
	n.SetWallTime(wallTime)
	n.tickFor(uptime.TickInterval, func() { n.must(n.settle()) })
	if got := n.Evaluator.Status().Expirations["t"]; got != want {
		n.t.Fatalf("%d keys have expired at %v after the login, want %d", got, wallTime-loginTime, want)
	}
}

func TestDeadline_IsStoredWithItsClock(t *testing.T) {
	longest := protocol.Mutation{TTL: protocol.MaxTTL, WallClock: true}
	for name, test := range map[string]struct {
		wallTime time.Duration
		put      protocol.Mutation
		want     format.Deadline
	}{
		"no TTL":          {year, protocol.Mutation{TTL: protocol.NoTTL, WallClock: true}, 0},
		"partition clock": {year, protocol.Mutation{TTL: 5}, format.PartitionClock.At(time.Second + 5)},
		"wall clock":      {year, putToken, format.WallClock.At(year + time.Hour)},
		"remaining time": {
			year, protocol.Mutation{TTL: 5, Remaining: 2, WallClock: true}, format.WallClock.At(year + 2),
		},
		"restored": {year, protocol.Mutation{TTL: 5, Remaining: 2, Deadline: 7}, format.WallClock.At(7)},
		"latest restored": {
			year, protocol.Mutation{TTL: 5, Deadline: math.MaxInt64}, format.WallClock.At(format.MaxWallTime),
		},
		"before 1970": {-year, putToken, format.WallClock.At(time.Hour)},
		"longest TTL": {loginTime, longest, format.WallClock.At(156 * year)},
		"overflow":    {250 * year, longest, format.WallClock.At(format.MaxWallTime)},
		"after 2262":  {math.MaxInt64, longest, format.WallClock.At(format.MaxWallTime)},
	} {
		var e Evaluator
		e.SetWallTime(test.wallTime)
		written := format.Record{Revision: 1, Deadline: e.clocks(time.Second).DeadlineOf(&test.put)}
		got, err := format.DecodeRecord(written.AppendHeader(nil))
		if err != nil || got.Deadline != test.want {
			t.Errorf("%s: got %x, %v; want %x", name, got.Deadline, err, test.want)
		}
		if remaining := got.Export(format.Clocks{}).Remaining; remaining > protocol.MaxTTL {
			t.Errorf("%s: %v remain after the clock was set back, which no restore accepts", name, remaining)
		}
	}
}

func TestWallDeadline_NoOperationUsesAnExpiredKey(t *testing.T) {
	faults := map[protocol.Status]func(*singleNode){
		protocol.StatusOK:         func(*singleNode) {},
		protocol.StatusOverloaded: func(n *singleNode) { n.fillLog() },
		protocol.StatusTooFewReplicas: func(n *singleNode) {
			n.Topology().Settings.MinInSyncReplicas = 2
			n.Topology().Config.ReplicationFactor = 2
		},
	}
	renewal := putToken
	renewal.Condition = protocol.IfRevision
	renewal.Revision = newTokenNode(t).submit(readToken(protocol.OpGet)).Response.Records[0].Revision
	watch := readToken(protocol.OpWatchKey)
	watch.NoWait = true
	scan := protocol.Request{Op: protocol.OpScan, PartitionCount: 1, Range: protocol.Range{Table: "t"}}

	for name, template := range map[string]Operation{
		"get":              {Request: readToken(protocol.OpGet)},
		"primary-only get": {Request: readToken(protocol.OpGet), PrimaryOnly: true},
		"get for update":   {Request: readToken(protocol.OpGetForUpdate)},
		"stale get":        {Request: readToken(protocol.OpGetStale)},
		"watch":            {Request: watch},
		"scan":             {Request: scan},
		"renewal":          {Request: writeRequest(protocol.Call{}, renewal)},
	} {
		for want, inject := range faults {
			op := template
			if op.Request.Op == protocol.OpGetStale {
				want = protocol.StatusRedirect
			} else if op.Request.Op == protocol.OpWrite && want == protocol.StatusOK {
				want = protocol.StatusConditionFailed
			}
			n := newTokenNode(t)
			n.SetWallTime(loginTime + time.Hour)
			n.Submit(&op)
			inject(n)
			n.must(n.settle())
			exists := len(op.Response.Records) > 0 && op.Response.Records[0].Exists
			if n.completions[&op] != 1 || op.Response.Status != want || exists {
				t.Errorf("%s: got %+v, want status %d and no key", name, op.Response, want)
			}
		}
	}
}

func TestWallDeadline_ClocksAreIndependent(t *testing.T) {
	n := newTokenNode(t)
	lock := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "{token}lock"}, TTL: time.Minute}
	n.submit(writeRequest(protocol.Call{}, lock))
	n.AdvanceClocks(100 * year)
	n.sweepAt(loginTime+time.Hour-1, 1)
	got := n.submit(readToken(protocol.OpGet)).Response.Records[0]
	if got.Remaining != 1 || got.Deadline != int64(loginTime+time.Hour) {
		t.Errorf("got %+v just before the deadline", got)
	}

	n.submit(writeRequest(protocol.Call{}, lock))
	n.sweepAt(loginTime+time.Hour, 2)
	n.sweepAt(math.MaxInt64, 2)
}

func TestWallDeadline_SweepFollowsACorrectedClock(t *testing.T) {
	n := newTokenNode(t)
	n.sweepAt(loginTime+year, 1)
	n.SetWallTime(loginTime - year)
	if n.submit(readToken(protocol.OpGet)).Response.Records[0].Exists {
		t.Error("the expired key has returned")
	}
	n.submit(writeRequest(protocol.Call{}, putToken))
	n.sweepAt(loginTime-year+time.Minute, 1)
	n.sweepAt(loginTime, 2)
}

func TestWallDeadline_ClockIsSetBackDuringLookups(t *testing.T) {
	n := newTokenNode(t)
	n.SetWallTime(loginTime + year)
	read := &Operation{Request: readToken(protocol.OpGet)}
	n.Submit(read)
	n.Tick()
	n.sweepAt(loginTime, 0)
	if len(read.Response.Records) != 1 || !read.Response.Records[0].Exists {
		t.Errorf("got %+v, want the key", read.Response)
	}
	n.sweepAt(loginTime+time.Hour, 1)
}

func TestWallDeadline_PassesOnAFullDisk(t *testing.T) {
	n := newTokenNode(t)
	lock := protocol.Mutation{Key: protocol.Key{Table: "t", Name: "lock"}, TTL: time.Minute}
	n.submit(writeRequest(protocol.Call{}, lock))
	n.Lag().Disk().SetFull(true)
	for _, renewal := range []protocol.Mutation{putToken, lock} {
		n.submit(writeRequest(protocol.Call{}, renewal))
		if paused := n.partitions[0].primary.pause != nil; paused == renewal.WallClock {
			t.Errorf("the refused renewal of %v has paused the clock: %t", renewal.Key, paused)
		}
	}
	n.sweepAt(loginTime+time.Hour, 1)
}

func TestWallDeadline_IdlePartitionLogsNothing(t *testing.T) {
	n := newTokenNode(t)
	n.tickFor(100*time.Millisecond, func() { n.must(n.settle()) }) // It stores the last commit index.
	before := len(n.disk.Log)
	n.tickFor(2*time.Minute, func() { n.must(n.settle()) })
	if written := len(n.disk.Log) - before; written > 0 {
		t.Errorf("the partition has written %d log batches", written)
	}
}
