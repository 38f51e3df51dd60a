package locks

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

// This is the second case in the package comment.
func TestPriority_LetsASlowCallerFinish(t *testing.T) {
	p := newPrimary(t)
	p.begin("B", "x")
	p.begin("C", "x")
	p.begin("D", "other")
	p.want("B", "D")

	delayed, unclaimed := p.write("delayed", "x"), p.write("unclaimed", "y")
	p.want("unclaimed")
	if !delayed.WasDelayed() || unclaimed.WasDelayed() {
		t.Error("WasDelayed does not tell the two writes apart")
	}

	// B needs more keys this time. It gets them immediately, although D has claimed one.
	p.submit("B claims", lockRequest(transaction, 'B', 0, "y*", "other"), 0)
	p.write("in the range", "y1")
	p.want("B claims")

	// The delayed writes precede the next grant, even if their evaluation takes time.
	p.isCongested = true
	p.commit("B", "x")
	p.begin("E", "y1")
	p.want("B writes")
	p.drain()
	p.want("delayed", "in the range", "C", "E")

	p.commit("C")
	p.commit("D")
	p.commit("E")
	p.wantEmpty()
}

func TestPriority_OfAnUpdateFollowsItsKeyLock(t *testing.T) {
	p := newPrimary(t)
	a := p.lockKey("A")
	b := p.submit("B", lockRequest(claim("x").Key, 'B', time.Second, "x"), 0)
	p.update(a)
	p.write("plain", "x")
	p.want("A", "A writes", "B")
	p.update(b)
	p.want("B writes", "plain")
	p.wantEmpty()
}

func TestPriority_SurvivesAStaleCall(t *testing.T) {
	p := newPrimary(t)
	p.begin("A", "x")
	p.write("plain", "x")
	p.Finish(&Caller{Request: writeRequest(transaction, 'A', "x")}, protocol.StatusStaleCall)
	p.want("A")
	p.wantAfter(time.Second, "plain")
}

func TestPriority_ARequestWaitsAtMostMaxWait(t *testing.T) {
	p := newPrimary(t)
	p.begin("A", "x")
	request := lockRequest(transaction, 'B', time.Second, "x", "y")
	request.Priority.MaxWait = 300 * ms
	p.submit("B", request, 0)
	p.write("before the grant", "y")
	p.want("A", "before the grant")
	p.wantAfter(250*ms, "B") // The next tick could be too late.
	p.commit("A")
	p.wantEmpty()
}

func TestDelay_IgnoresLaterGrants(t *testing.T) {
	p := newPrimary(t)
	p.begin("A", "x")
	p.write("plain", "x", "y")
	p.begin("B", "y")
	p.commit("A")
	p.want("A", "B", "A writes", "plain")
}

func TestDelay_TakesAtMostHalfOfTheTTL(t *testing.T) {
	p := newPrimary(t)
	p.begin("A", "x")
	p.submit("renewal", writeRequest(transaction, 0, "x"), 800*ms)
	p.want("A")
	p.wantAfter(350*ms, "renewal") // The next tick could be too late.
}

func TestDelay_HoldersFormNoCycle(t *testing.T) {
	p := newPrimary(t)
	p.begin("A", "x")
	p.begin("B", "y")
	p.commit("A", "y")
	p.write("plain", "x") // A keeps its lock, because it waits for a later grant.
	p.want("A", "B")
	p.commit("B", "x") // B loses its lock.
	p.want("A writes", "plain", "B writes")
	p.wantEmpty()
}

func TestClaims_AreLimited(t *testing.T) {
	for name, test := range map[string]struct {
		bytes               int
		forClient, isDenied bool
	}{
		"node":             {bytes: MaxClaimBytes / 2},
		"client":           {bytes: MaxClaimBytes / 2, forClient: true, isDenied: true},
		"beyond the limit": {bytes: MaxClaimBytes, isDenied: true},
	} {
		p := newPrimary(t)
		request := lockRequest(transaction, 'A', time.Second, "x", strings.Repeat("y", test.bytes))
		request.ForClient = test.forClient
		p.submit("A", request, 0)
		p.want("A")
		if p.IsEmpty() != test.isDenied {
			t.Errorf("%s: the request is denied priority: %t, want %t", name, p.IsEmpty(), test.isDenied)
		}
	}
}

func TestProvesUnchanged_NeedsEveryEntrySinceTheRead(t *testing.T) {
	p := newPrimary(t)
	check := func(holder uint64, name string, index uint64, want bool) {
		t.Helper()
		read := claim(name)
		read.Index = index
		if got := p.ProvesUnchanged(&writeRequest(transaction, holder).Write, &read); got != want {
			t.Errorf("%c has read %s at entry %d: got %t, want %t", holder, name, index, got, want)
		}
	}
	p.write("entry 1", "x")
	p.begin("A", "x")
	p.begin("B", "x")
	p.write("entry 2", "y")
	p.ObserveChange(format.ExpiryKey(format.DataKey(0, "t", "{a}x"), 1), 2)
	check('A', "x", 1, true)
	check('A', "x", 0, false) // before the grant
	check('A', "y", 2, false) // not claimed
	check('B', "x", 2, false) // not granted
	check('C', "x", 2, false) // no lock

	p.submit("A claims", lockRequest(transaction, 'A', 0, "y"), 0)
	check('A', "y", 1, false) // before the claim
	check('A', "y", 2, true)

	p.submit("entry 3, which cannot wait", writeRequest(transaction, 0, "x"), ms)
	check('A', "x", 2, false)
	check('A', "x", 3, true)

	p.commit("A")
	check('B', "x", 3, false) // after the claim, but before the grant
	check('B', "x", 4, true)
}

// scenario is a random sequence of operations. The primary checks that the table continues only callers that wait.
type scenario struct {
	*primary
	callers []*Caller
	// holders are the requests for locks whose writes are not sent yet.
	holders []*Caller
}

func drawKeys(t *rapid.T) []string {
	return rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"x", "y", "z"}), 1, 3, rapid.ID).Draw(t, "keys")
}

func (s *scenario) start(request *protocol.Request, ttl time.Duration) *Caller {
	c := s.submit(strconv.Itoa(len(s.callers)), request, ttl)
	s.callers = append(s.callers, c)
	return c
}

func (s *scenario) lock(t *rapid.T) {
	keys := drawKeys(t)
	id := s.env.NewID()
	duration := rapid.SampledFrom([]time.Duration{100 * ms, protocol.MaxPriorityDuration}).Draw(t, "duration")
	request := rapid.SampledFrom([]*protocol.Request{
		lockRequest(transaction, id, duration, keys...),
		lockRequest(claim(keys[0]).Key, id, duration, keys[0]),
		lockRequest(claim(keys[0]).Key, 0, 0),
	}).Draw(t, "request")
	request.Priority.MaxWait = rapid.SampledFrom([]time.Duration{0, 200 * ms}).Draw(t, "MaxWait")
	s.holders = append(s.holders, s.start(request, 0))
}

// commitOne sends the write of a holder that has read. It reports false if there is none.
func (s *scenario) commitOne(t *rapid.T) bool {
	ready := slices.DeleteFunc(slices.Clone(s.holders), isWaiting)
	if len(ready) == 0 {
		return false
	}
	holder := ready[rapid.IntRange(0, len(ready)-1).Draw(t, "holder")]
	s.holders = slices.DeleteFunc(s.holders, func(c *Caller) bool { return c == holder })
	s.start(writeRequest(holder.Request.Keys[0], holder.LockID(), drawKeys(t)...), 0)
	return true
}

func (s *scenario) plainWrite(t *rapid.T) {
	ttl := rapid.SampledFrom([]time.Duration{0, time.Second}).Draw(t, "TTL")
	s.start(writeRequest(transaction, 0, drawKeys(t)...), ttl)
}

func (s *scenario) cancel(t *rapid.T) {
	if i := rapid.IntRange(0, len(s.callers)).Draw(t, "caller"); i < len(s.callers) && isWaiting(s.callers[i]) {
		s.finish(s.callers[i], protocol.StatusOverloaded)
	}
}

// wait lets time pass, and checks the limits of the delays.
func (s *scenario) wait(t *rapid.T) {
	for range rapid.SampledFrom([]int{1, 6, 50}).Draw(t, "ticks") {
		s.pass(uptime.TickInterval)
		s.drain()
		for _, c := range s.callers {
			op, limit := operationOf(c), protocol.MaxPriorityDuration
			if op.expiresAt != 0 {
				limit = (op.expiresAt - op.startedAt) / 2
			}
			if op.isWaiting && c.Request.Op == protocol.OpWrite && s.clock.Since(op.startedAt) >= limit {
				t.Fatalf("write %s has waited for %v, and still does", op.name, limit)
			}
		}
	}
}

func isWaiting(c *Caller) bool { return operationOf(c).isWaiting }

func TestTable_HasNoDeadlockAndLeavesNothingBehind(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := &scenario{primary: newPrimary(t)}
		s.isCongested = rapid.Bool().Draw(t, "congested")
		t.Repeat(map[string]func(*rapid.T){
			"lock": s.lock, "write": s.plainWrite, "cancel": s.cancel, "wait": s.wait,
			"commit": func(t *rapid.T) { s.commitOne(t) },
			"drain":  func(*rapid.T) { s.drain() },
		})

		// The clock stands still from here on, so no timeout can hide a deadlock.
		s.drain()
		for s.commitOne(t) {
			s.drain()
		}
		if i := slices.IndexFunc(s.callers, isWaiting); i >= 0 {
			t.Fatalf("caller %d still waits after all holders have written", i)
		}
		s.wantEmpty()
		if once := slices.Compact(slices.Sorted(slices.Values(s.continued))); len(once) != len(s.continued) {
			t.Fatalf("a caller has continued twice: %v", s.continued)
		}
	})
}
