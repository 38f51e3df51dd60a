package locks

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

const ms = time.Millisecond

// primary plays the owner of a Table. A caller has a name, and the ID of its lock is that of its first letter.
type primary struct {
	*Table
	t      rapid.TB
	clock  uptime.Clock
	log    replog.Log
	lastID uint64
	// continued has the names of the reads that have started and the writes that have got an entry, in order.
	continued []string
	// While isCongested is true, the writes that Env.Write has resumed wait in queue for their evaluation.
	isCongested bool
	queue       []*Caller
}

// operation is the Context of a Caller.
type operation struct {
	name      string
	startedAt uptime.Time
	// expiresAt is the deadline of the keys of a write, or 0.
	expiresAt uptime.Time
	// isWaiting is true while the table owes the caller a call of Env.Read or Env.Write.
	isWaiting bool
}

func operationOf(c *Caller) *operation { return c.Context.(*operation) }

func newPrimary(t rapid.TB) *primary {
	p := &primary{t: t}
	resume := func(c *Caller) {
		if !operationOf(c).isWaiting {
			t.Fatalf("the table continues %s, which does not wait", operationOf(c).name)
		}
		operationOf(c).isWaiting = false
	}
	p.Table = NewTable(&Env{
		Clock: &p.clock,
		NewID: func() uint64 { p.lastID++; return 1000 + p.lastID },
		Read: func(c *Caller) {
			resume(c)
			p.continued = append(p.continued, operationOf(c).name)
			p.finish(c, protocol.StatusOK)
		},
		Write: func(c *Caller) {
			resume(c)
			if p.isCongested {
				p.queue = append(p.queue, c)
				return
			}
			p.evaluate(c)
		},
	}, &p.log)
	return p
}

// claim returns a key with the tag "a". A name that ends with "*" is a prefix.
func claim(name string) protocol.Read {
	name, isRange := strings.CutSuffix(name, "*")
	return protocol.Read{Key: protocol.Key{Table: "t", Name: "{a}" + name}, IsRange: isRange}
}

// transaction is the scope of a transaction on the keys of claim.
var transaction = protocol.Key{Name: "{a}"}

// lockRequest returns an OpGetForUpdate. Without a duration, it asks for no priority.
func lockRequest(scope protocol.Key, id uint64, duration time.Duration, claims ...string) *protocol.Request {
	request := &protocol.Request{Op: protocol.OpGetForUpdate, Keys: []protocol.Key{scope}, LockID: id}
	request.Priority.Duration = duration
	for _, name := range claims {
		request.Priority.Claims = append(request.Priority.Claims, claim(name))
	}
	return request
}

func writeRequest(scope protocol.Key, id uint64, keys ...string) *protocol.Request {
	request := &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{Scope: scope, LockID: id}}
	for _, name := range keys {
		request.Write.Mutations = append(request.Write.Mutations, protocol.Mutation{Key: claim(name).Key})
	}
	return request
}

// submit starts an operation. The keys of a write have the given TTL, or none if it is 0.
func (p *primary) submit(name string, request *protocol.Request, ttl time.Duration) *Caller {
	op := &operation{name: name, startedAt: p.clock.Now()}
	if ttl > 0 {
		op.expiresAt = p.clock.Now() + ttl
	}
	c := &Caller{Request: request, Context: op}
	if request.Op == protocol.OpWrite {
		p.evaluate(c)
	} else {
		op.isWaiting = true
		p.Acquire(c)
	}
	return c
}

// lockKey starts an update of the key "x" without priority.
func (p *primary) lockKey(name string) *Caller {
	return p.submit(name, lockRequest(claim("x").Key, 0, 0), 0)
}

// update sends the write of a caller of lockKey.
func (p *primary) update(holder *Caller) {
	p.submit(operationOf(holder).name+" writes", writeRequest(claim("x").Key, holder.LockID(), "x"), 0)
}

// begin starts a transaction with priority for one second.
func (p *primary) begin(name string, claims ...string) *Caller {
	return p.submit(name, lockRequest(transaction, uint64(name[0]), time.Second, claims...), 0)
}

// commit sends the write of a caller of begin.
func (p *primary) commit(name string, keys ...string) *Caller {
	return p.submit(name+" writes", writeRequest(transaction, uint64(name[0]), keys...), 0)
}

// write sends a plain write.
func (p *primary) write(name string, keys ...string) *Caller {
	return p.submit(name, writeRequest(transaction, 0, keys...), 0)
}

// evaluate delays a write or gives it an entry, as package tablestate does.
func (p *primary) evaluate(c *Caller) {
	op := operationOf(c)
	var ttl time.Duration
	if op.expiresAt != 0 {
		ttl = max(op.expiresAt-p.clock.Now(), 1)
	}
	if p.IsClaimed(c) && p.MustWait(c, ttl) {
		op.isWaiting = true
		p.Delay(c)
		return
	}
	p.continued = append(p.continued, op.name)
	last := p.log.Last()
	p.log.Replace(last, []replog.Entry{{Position: replog.Position{Index: last.Index + 1}}})
	for _, m := range c.Request.Write.Mutations {
		p.ObserveChange(format.DataKey(0, m.Key.Table, m.Key.Name), last.Index+1)
	}
	p.Release(c, protocol.StatusOK)
	p.finish(c, protocol.StatusOK)
}

func (p *primary) finish(c *Caller, status protocol.Status) {
	operationOf(c).isWaiting = false
	p.Finish(c, status)
}

// drain evaluates the writes in the queue.
func (p *primary) drain() {
	for len(p.queue) > 0 {
		c := p.queue[0]
		p.queue = p.queue[1:]
		p.evaluate(c)
	}
}

func (p *primary) pass(d time.Duration) {
	for range d / uptime.TickInterval {
		p.clock.Advance(p.clock.Now() + uptime.TickInterval)
		p.Tick()
	}
}

// want checks which callers have continued since its last call.
func (p *primary) want(names ...string) {
	p.t.Helper()
	if !slices.Equal(p.continued, names) {
		p.t.Fatalf("at %v, %q have continued, want %q", p.clock.Now(), p.continued, names)
	}
	p.continued = nil
}

// wantAfter checks that no caller continues for some time, and then the named callers do.
func (p *primary) wantAfter(d time.Duration, names ...string) {
	p.t.Helper()
	p.pass(d - uptime.TickInterval)
	p.want()
	p.pass(uptime.TickInterval)
	p.want(names...)
}

func (p *primary) wantEmpty() {
	p.t.Helper()
	if !p.IsEmpty() {
		p.t.Fatalf("the table still has %+v", *p.Table)
	}
}

// This is the first case in the package comment.
func TestKeyLock_RunsCyclesInTheOrderOfArrival(t *testing.T) {
	p := newPrimary(t)
	b, a, c := p.lockKey("B"), p.lockKey("A"), p.lockKey("C")
	p.want("B")
	p.write("plain", "x")
	p.want("plain")
	p.update(b)
	p.want("B writes", "A")
	p.update(a)
	p.update(c)
	p.want("A writes", "C", "C writes")
	p.wantEmpty()
}

func TestKeyLock_ExpiresAndIgnoresALateRelease(t *testing.T) {
	p := newPrimary(t)
	a := p.lockKey("A")
	p.lockKey("B")
	p.lockKey("C")
	p.want("A")
	p.wantAfter(KeyTimeout, "B")
	p.update(a)
	p.want("A writes")
	p.wantAfter(KeyTimeout, "C")
}

func TestKeyLock_SkipsCallersThatHaveFailed(t *testing.T) {
	p := newPrimary(t)
	a, b := p.lockKey("A"), p.lockKey("B")
	p.lockKey("C")
	p.finish(b, protocol.StatusOverloaded)
	p.want("A")
	p.finish(a, protocol.StatusOverloaded)
	p.want("C")
}

func TestClear_ContinuesNoCaller(t *testing.T) {
	p := newPrimary(t)
	p.lockKey("A")
	p.begin("B", "y")
	p.begin("C", "z")
	waiting := []*Caller{p.lockKey("D"), p.begin("E", "y"), p.write("delayed", "y"), p.write("resumed", "z")}
	p.isCongested = true
	p.commit("C")
	p.want("A", "B", "C", "C writes")

	p.Clear()
	for _, c := range waiting {
		p.finish(c, protocol.StatusRedirect)
	}
	p.wantEmpty()
	p.wantAfter(2 * time.Second)
}
