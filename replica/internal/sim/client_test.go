package sim

import (
	"encoding/binary"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// exchange is one request and its response, as the node sees them.
type exchange struct {
	tablestate.Operation
	id      uint64
	attempt *attempt
	// misrouted means that the client has deliberately chosen the wrong partition.
	misrouted bool
	reply     func(protocol.Response)
	// view is the node's topology when the request was submitted.
	view *topology.Topology
	// history is a copy of the partition's history when the request was submitted.
	history
	submitted, completed, canceled bool
	// lateTicks counts the node's ticks after the deadline.
	deadline  time.Duration
	lateTicks int
	// idleTicks counts the consecutive ticks at which the request had nothing to wait for.
	idleTicks int
	// minWallTime is the lowest time of the node's wall clock since the request was submitted.
	minWallTime time.Duration
}

func (x *exchange) String() string {
	text := fmt.Sprintf("request %d (op %d, p%d, %v, status %d)",
		x.id, x.Request.Op, x.Request.Partition, x.Request.Keys, x.Response.Status)
	if x.attempt != nil {
		text += " with " + x.attempt.String()
	}
	return text
}

// observation is the revision of a key that a write's function has seen.
type observation struct {
	key      int
	revision uint64
}

// attempt is one transmission of a write.
type attempt struct {
	protocol.Write
	id       int
	previous *attempt
	observed []observation
	// token is the Revision of the OpGetForUpdate.
	token uint64

	// view and service are the node's topology and the partition's service time at Submit.
	view    *topology.Topology
	service time.Duration
	// wallTime is the true wall time at which the attempt was submitted.
	wallTime time.Duration
	// entry is set once the attempt is committed. disks has a bit for each machine that has logged it.
	entry *entry
	disks uint
	// refused means that its response rules out an effect. superseded means that a later attempt does.
	refused, superseded bool
	// acknowledgedEarly means that the primary has acknowledged it alone, with earlyRevision.
	acknowledgedEarly bool
	earlyRevision     uint64
}

func (a *attempt) String() string { return fmt.Sprintf("attempt %d on %v", a.id, a.Scope) }

func (p *process) submit(x *exchange) {
	s := p.sim
	if x.canceled {
		return
	}
	if p.view == nil || p.view.Version < x.Request.TopologyVersion {
		p.waiting = append(p.waiting, x)
		return
	}
	x.view = p.view
	x.history = *s.histories[x.Request.Partition]
	if a := x.attempt; a != nil {
		a.view, a.service = p.view, x.service
		a.wallTime = s.trueWallTime()
	}
	x.minWallTime = p.wallTime()
	if s.trace != nil {
		s.logf("%s starts %v: %+v", p.id, x, x.Request)
	}
	x.submitted = true
	x.Context = x
	x.deadline = s.now + x.Timeout
	p.inFlight = append(p.inFlight, x)
	s.checkCachedRead(p, x)
	reads := p.engine.Tables.CompletedReads()
	p.engine.Tables.Submit(&x.Operation)
	if p.engine.Tables.CompletedReads() > reads && x.Remote && len(x.Response.Records) > 1 {
		s.manyKeyHits++
	}
}

func (p *process) respond(x *exchange) {
	s := p.sim
	if x.completed {
		s.failf("%s completes %v twice", p.id, x)
	}
	x.completed = true
	p.inFlight = slices.DeleteFunc(p.inFlight, func(other *exchange) bool { return other == x })
	encoded := x.Response.AppendTo(nil)
	s.mix(encoded)
	p.must(x.Response.Decode(encoded))
	if s.trace != nil {
		s.logf("%s completes %v: %+v", p.id, x, x.Response)
	}
	s.checkResponse(p, x)
	if !s.chance(s.jitter / 2) {
		s.after(s.delay(s.latency, 300*ms), func() { x.reply(x.Response) })
	}
}

// client runs a workload as a coroutine. It runs only while the simulation waits for it.
type client struct {
	*simulation
	resume func() (struct{}, bool)
	stop   func()
	yield  func(struct{}) bool
	done   bool

	view    *topology.Topology
	timeout time.Duration
	// tries is how many requests the client sends for one call.
	tries int
	// distance is added to the latency of each request.
	distance time.Duration
	// positions has the last Response.Position of each partition.
	positions map[int]replog.Position
	// onResponse, unless it is nil, sees the outcome of each attempt of read and write.
	onResponse func(*protocol.Request, protocol.Response)
}

// errStopped is the panic value that unwinds a client when the history ends.
var errStopped = new(int)

func (s *simulation) spawn(workload func(*client)) *client {
	c := &client{
		simulation: s, view: s.topology, timeout: time.Second, tries: 8, positions: make(map[int]replog.Position),
	}
	c.resume, c.stop = iter.Pull(func(yield func(struct{}) bool) {
		defer func() {
			c.done = true
			cause := recover()
			if _, isViolation := cause.(violation); isViolation {
				panic(cause)
			}
			if cause != nil && cause != errStopped {
				s.failf("a client panics: %v\n%s", cause, debug.Stack())
			}
		}()
		c.yield = yield
		workload(c)
	})
	s.clients = append(s.clients, c)
	s.after(0, c.wake)
	return c
}

// run waits for a workload on a new client.
func (s *simulation) run(workload func(*client)) {
	c := s.spawn(workload)
	s.await("a client", time.Minute, func() bool { return c.done })
}

func (c *client) wake() { c.resume() }

func (c *client) block() {
	if !c.yield(struct{}{}) {
		panic(errStopped)
	}
}

func (c *client) sleep(d time.Duration) {
	c.after(d, c.wake)
	c.block()
}

// route addresses a request to the partition of a key.
func (c *client) route(request *protocol.Request, key int) {
	c.routeTo(request, c.partitionOf(key, len(c.view.Partitions)))
}

func (c *client) routeTo(request *protocol.Request, partition int) {
	request.Partition = partition
	request.PartitionCount = len(c.view.Partitions)
	request.TopologyVersion = c.view.Version
}

// send returns the response to a routed request. It is StatusUnknown after a timeout.
func (c *client) send(request *protocol.Request, x *exchange) protocol.Response {
	assignment := c.view.Partitions[request.Partition]
	node := assignment.Primary
	if len(assignment.Replicas) > 0 && (request.Op == protocol.OpGetStale || c.chance(c.jitter/2)) {
		node = pick(c.simulation, assignment.Replicas...).Node
	}
	if node == "" || c.machine(node).process == nil {
		return protocol.Response{Status: protocol.StatusRedirect}
	}
	p := c.machine(node).process
	p.must(x.Request.Decode(request.AppendTo(nil)))
	for i := range x.Request.Write.Mutations {
		x.Request.Write.Mutations[i].WallClock = request.Write.Mutations[i].WallClock // as package service does
	}
	if err := x.Request.Validate(); err != nil {
		p.must(err)
	}
	x.id = c.scheduled
	x.Remote = x.id%2 == 0
	x.Timeout = c.timeout
	var response *protocol.Response
	x.reply = func(r protocol.Response) {
		if response == nil {
			response = &r
			c.wake()
		}
	}
	submit := func() { p.submit(x) }
	held := c.hold(p, submit)
	if !held && !c.chance(c.jitter/4) {
		p.after(c.distance+c.delay(c.latency, 2*time.Second), submit)
	}
	limit := c.timeout
	if c.chance(2*c.jitter) || (held && c.chance(0.8)) {
		limit = c.between(0, 2*ms) // The connection breaks.
	}
	c.after(limit, func() {
		if response == nil && c.chance(0.5) {
			p.after(c.latency, func() { p.cancel(x) })
		}
		x.reply(protocol.Response{Status: protocol.StatusUnknown})
	})
	c.block()
	if position := c.positions[request.Partition]; response.Position.Compare(position) > 0 {
		c.positions[request.Partition] = response.Position
	}
	return *response
}

func (c *client) sendAttempt(request *protocol.Request, x *exchange) protocol.Response {
	response := c.send(request, x)
	if c.onResponse != nil {
		c.onResponse(request, response)
	}
	return response
}

func (p *process) cancel(x *exchange) {
	x.canceled = true
	if x.submitted {
		p.engine.Tables.Cancel(&x.Operation)
	}
}

// steadyBackoff is the time between two attempts of a call in a steady simulation.
const steadyBackoff = 20 * ms

// backOff reports whether a status calls for a retry. If so, it waits and usually refreshes the routing.
func (c *client) backOff(status protocol.Status) bool {
	switch status {
	case protocol.StatusUnknown, protocol.StatusRedirect, protocol.StatusNoLease, protocol.StatusOverloaded,
		protocol.StatusTooFewReplicas:
		if c.steady {
			c.sleep(steadyBackoff)
		} else {
			c.sleep(c.between(0, 40*ms) >> c.random.IntN(8))
		}
		if !c.chance(4 * c.jitter) {
			c.view = c.topology
		}
		return true
	}
	return false
}

// read sends a request to the partition of a key, with retries.
func (c *client) read(key int, request protocol.Request) (response protocol.Response) {
	for range c.tries {
		c.route(&request, key)
		x := &exchange{}
		x.PrimaryOnly = c.keys[key].Table == primaryOnlyTable &&
			!slices.ContainsFunc(request.Keys, func(k protocol.Key) bool { return k.Table != primaryOnlyTable })
		response = c.sendAttempt(&request, x)
		if !c.backOff(response.Status) {
			break
		}
	}
	return response
}

// call is the state that all attempts of a write share.
type call struct {
	scope int
	calls []protocol.Call
	// resultBytes is the padding of each result.
	resultBytes int
	epoch       uint64
	since       replog.Position
	unknown     int
	last        *attempt
}

func (c *client) newCall(scope, count int) *call {
	w := &call{scope: scope, calls: make([]protocol.Call, count)}
	for i := range w.calls {
		binary.LittleEndian.PutUint64(w.calls[i].ID[8:], c.random.Uint64())
	}
	return w
}

// write sends attempts like the given one until the outcome is known or the client gives up.
func (c *client) write(w *call, template attempt) (response protocol.Response) {
	for range c.tries {
		request := protocol.Request{Op: protocol.OpWrite}
		c.route(&request, w.scope)
		if w.unknown == 0 {
			w.since = c.positions[request.Partition]
		}
		w.epoch = max(w.epoch, w.since.Epoch, c.view.Partitions[request.Partition].Epoch)

		a := new(attempt)
		*a = template
		a.id, a.previous, a.Scope, a.Calls = len(c.attempts), w.last, c.keys[w.scope], slices.Clone(w.calls)
		for i := range a.Calls {
			call := &a.Calls[i]
			call.Attempt, call.Epoch, call.Since = w.unknown, w.epoch, w.since
			call.Result = append(wire.AppendInt(nil, a.id), make([]byte, i+w.resultBytes)...)
		}
		c.attempts = append(c.attempts, a)
		w.last = a
		request.Write = a.Write
		if a.Size() > c.segmentBytes/5 {
			return protocol.Response{Status: protocol.StatusTooLarge}
		}
		x := &exchange{attempt: a}
		x.PrimaryOnly = a.isPrimaryOnly()
		response = c.sendAttempt(&request, x)
		if response.Status == protocol.StatusUnknown {
			w.unknown++
		}
		if response.Status == protocol.StatusStaleCall {
			w.epoch = max(w.epoch, response.Epoch)
			c.view = c.topology
		} else if !c.backOff(response.Status) {
			break
		}
	}
	return response
}

func (a *attempt) isPrimaryOnly() bool {
	return len(a.Reads)+len(a.Mutations) > 0 &&
		!slices.ContainsFunc(a.Reads, func(r protocol.Read) bool { return r.Key.Table != primaryOnlyTable }) &&
		!slices.ContainsFunc(a.Mutations, func(m protocol.Mutation) bool { return m.Key.Table != primaryOnlyTable })
}

// mutate applies one mutation.
func (c *client) mutate(m protocol.Mutation) protocol.Response {
	return c.write(c.newCall(c.keyIndexes[m.Key], 1), attempt{Write: protocol.Write{Mutations: []protocol.Mutation{m}}})
}

func (c *client) set(key int, ttl time.Duration) protocol.Response {
	return c.mutate(protocol.Mutation{Key: c.keys[key], Value: []byte("value"), TTL: ttl})
}

func (c *client) get(key int) protocol.Response {
	return c.read(key, protocol.Request{Op: protocol.OpGet, Keys: c.keys[key : key+1]})
}
