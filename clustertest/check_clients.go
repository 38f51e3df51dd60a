package clustertest

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// callTimeout is the deadline of a call. One that takes hangTimeout longer has ignored its context.
	callTimeout = 5 * time.Second
	hangTimeout = time.Minute
	// refusalTimeout is how long a healthy cluster may refuse a request.
	refusalTimeout = 30 * time.Second

	// Stores lose data in the moments around a change, and requests in between only cost time. So a client starts
	// every minPause after a change, and later pauses are a slowdown-th of the time since the change.
	minPause = 2 * time.Millisecond
	slowdown = 6
	// maxClients limits the clients that run at the same time.
	maxClients = 48
	// The pauses grow by minPause after each clientsPerPause clients of an event, which limits a long event's cost.
	clientsPerPause = 50
	// racingWrites is the number of concurrent writes of one key.
	racingWrites = 3
	// maxRedirects lets a request reach a primary whose role moves in the meantime.
	maxRedirects = 2
)

var errNodeStopped = errors.New("the node has stopped")

// withClients runs clients during a call of f, and waits for them.
func (c *checker[A]) withClients(f func()) {
	ctx, stop := context.WithCancel(c.ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	clients.Go(func() {
		slots := make(chan struct{}, maxClients)
		var version uint64
		var changed, lastStart time.Duration
		for started := 0; wakeup.Sleep(ctx, minPause); {
			if latest := c.latest().Version; latest != version {
				version, changed = latest, c.now()
			}
			quiet := c.now() - max(changed, c.lastStep())
			pause := max(quiet/slowdown, time.Duration(started/clientsPerPause)*minPause)
			if c.now()-lastStart < pause || len(slots) == maxClients {
				continue
			}
			started, lastStart = started+1, c.now()
			slots <- struct{}{}
			clients.Go(func() {
				defer func() { <-slots }()
				c.runClient(c.choosePartition())
			})
		}
	})
	f()
}

func (c *checker[A]) lastStep() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.steps) == 0 {
		return 0
	}
	return c.steps[len(c.steps)-1].at
}

// choosePartition prefers the partitions that are moving or being copied.
func (c *checker[A]) choosePartition() int {
	var changing []int
	for _, p := range c.usedPartitions() {
		if p.Move != nil || hasLearner(p) {
			changing = append(changing, p.Index)
		}
	}
	if len(changing) == 0 || random(4) == 0 {
		return pick(c.used)
	}
	return pick(changing)
}

// runClient creates, overwrites or deletes one key, and may then read it through another node.
func (c *checker[A]) runClient(partition int) {
	key, isOld := c.chooseKey(partition)
	node := pick(c.nodes())
	switch choice := random(6); {
	case choice == 0:
		c.race(node, key)
	case choice <= 2 && isOld:
		c.write(node, key, absent)
	default:
		c.write(node, key, c.newValue())
	}
	if random(3) == 0 {
		c.do(operation{key: key, isRead: true, node: pick(c.nodes())})
	}
	c.finishKey(partition, key, !isOld || random(2) == 0)
}

// race makes concurrent writes of one key.
func (c *checker[A]) race(node int, key string) {
	var writes sync.WaitGroup
	for range racingWrites {
		writes.Go(func() { c.write(node, key, c.newValue()) })
	}
	writes.Wait()
}

// finishKey passes a key that a client has changed to the next audit.
func (c *checker[A]) finishKey(partition int, key string, isReusable bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keys := &c.keys[partition]
	keys.changed = append(keys.changed, key)
	if isReusable {
		keys.reusable = append(keys.reusable, key)
	}
}

func (c *checker[A]) chooseKey(partition int) (key string, isOld bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keys := &c.keys[partition]
	if len(keys.reusable) == 0 || random(5) < 2 {
		return c.newKey(partition), false
	}
	key, keys.reusable = keys.reusable[0], keys.reusable[1:]
	return key, true
}

func (c *checker[A]) newKey(partition int) string {
	for {
		if key := fmt.Sprint("key-", c.names.Add(1)); c.locator.Locate(key) == partition {
			return key
		}
	}
}

func (c *checker[A]) newValue() string { return fmt.Sprint("value-", c.names.Add(1)) }

// write tries a node, and after an error the primary, because the error may not name it.
func (c *checker[A]) write(node int, key, value string) {
	if c.do(operation{key: key, value: value, node: node}).err == nil {
		return
	}
	if value != absent {
		value = c.newValue() // The failed write would excuse its value forever.
	}
	c.do(operation{key: key, value: value, node: c.primaryOf(key)})
}

// insist repeats a request to a healthy cluster until it succeeds, and otherwise fails the check. It returns the
// successful attempt, or nil if the check has failed.
func (c *checker[A]) insist(request operation) *operation {
	return c.insistAt(pick(c.nodes()), request)
}

// insistAt is like insist, and tries the given node first.
func (c *checker[A]) insistAt(node int, request operation) *operation {
	request.node = node
	deadline := c.now() + refusalTimeout
	for failures := 1; c.ctx.Err() == nil; failures++ {
		o := c.do(request)
		if o.err == nil {
			return o
		}
		if c.now() > deadline {
			c.fail(fmt.Sprintf("the cluster is healthy, but each %s of %q has failed for %v: %v",
				o.verb(), o.key, refusalTimeout, o.err), o, c.adviseOnRefusal(o))
		}
		c.sleep(wakeup.Backoff(failures, time.Millisecond, time.Second))
		request.node = c.primaryOf(request.key)
	}
	return nil
}

func (c *checker[A]) adviseOnRefusal(o *operation) string {
	switch {
	case o.isRead || o.event.tests != ruleRepeat:
		return "The store must serve requests again after an event. For a missing key, Read must return no error."
	case c.hasBackend:
		return advise(backendRepeat)
	default:
		return advise(ruleRepeat)
	}
}

// primaryOf returns the primary of a key, or any node if there is none.
func (c *checker[A]) primaryOf(key string) int {
	return c.nodeOrAny(c.latest().Partitions[c.locator.Locate(key)].Primary)
}

func (c *checker[A]) nodeOrAny(id string) int {
	nodes := c.nodes()
	if n := slices.IndexFunc(nodes, func(i int) bool { return nodeID(i) == id }); n >= 0 {
		return nodes[n]
	}
	return pick(nodes)
}

// do makes a request, and fails the check if it is a read that returns a wrong value.
func (c *checker[A]) do(request operation) *operation {
	o := c.record(request)
	c.mu.Lock()
	h := c.histories[o.key]
	isWrong := o.isRead && o.err == nil && !h.allows(o) && (!c.mayLoseData || len(h.sources(o)) == 0)
	c.mu.Unlock()
	if isWrong && c.hasWrongRead.CompareAndSwap(false, true) {
		c.explain(o)
	}
	return o
}

// explain asks every node for the key of a wrong read, and then fails the check.
func (c *checker[A]) explain(read *operation) {
	nodes := c.nodes()
	a := anomaly{read: read, rereads: make([]*operation, len(nodes))}
	c.mu.Lock()
	a.history = c.histories[read.key]
	c.mu.Unlock()
	var reads sync.WaitGroup
	for n, node := range nodes {
		reads.Go(func() { a.rereads[n] = c.record(operation{key: read.key, isRead: true, node: node}) })
	}
	reads.Wait()
	c.mu.Lock()
	summary, rules := a.summary(), a.probableRules()
	if c.hasBackend {
		rules = a.forBackend(rules)
	}
	c.mu.Unlock()
	c.fail(summary, read, advise(rules...))
}

// record makes a request, and adds it to the history of its key.
func (c *checker[A]) record(request operation) *operation {
	o, partition := &request, c.locator.Locate(request.key)
	o.before = c.latest().Partitions[partition]
	c.mu.Lock()
	c.clock++
	o.began, o.at, o.event = c.clock, c.now(), c.event
	c.histories[o.key] = append(c.histories[o.key], o)
	c.mu.Unlock()

	result := c.callAndFollow(o)

	after := c.latest().Partitions[partition]
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	o.ended, o.took, o.after, o.err = c.clock, c.now()-o.at, after, result.err
	if o.isRead {
		o.value = result.value
	}
	return o
}

// response is the result of one call of the store.
type response struct {
	value string
	err   error
}

// callAndFollow calls the store, and follows a NotPrimaryError to the node that it names. The refused call has had no
// effect, so it stays out of the history, where a failed delete would excuse the loss of its key forever.
func (c *checker[A]) callAndFollow(o *operation) response {
	result := c.call(o, 0)
	for range maxRedirects {
		refusal, ok := errors.AsType[*clusterkit.NotPrimaryError](result.err)
		if !ok || refusal.Primary == nil || errors.Is(result.err, clusterkit.ErrUnknown) {
			break
		}
		primary := c.nodeOrAny(refusal.Primary.ID)
		c.mu.Lock()
		o.node = primary
		c.mu.Unlock()
		result = c.call(o, refusal.Version)
	}
	return result
}

// call calls the store of a node once that has a topology version, and guards against a hang or a panic.
func (c *checker[A]) call(o *operation, version uint64) response {
	c.mu.Lock()
	p := c.serving[o.node]
	c.mu.Unlock()
	if p == nil {
		return response{err: errNodeStopped}
	}
	ctx, cancel := context.WithTimeout(c.ctx, callTimeout)
	defer cancel()
	if p.node.Snapshot().Version < version {
		if err := p.node.WaitVersion(ctx, version); err != nil {
			return response{err: err}
		}
	}
	done := make(chan response, 1)
	request := *o
	var running sync.WaitGroup // A call that does not return in time is abandoned.
	running.Go(func() {
		defer func() {
			if r := recover(); r != nil && !p.network.hasCrashed() {
				c.fail(fmt.Sprintf("a %s of %q has panicked: %v", request.verb(), o.key, r), o, string(debug.Stack()))
			}
		}()
		done <- c.store.execute(ctx, p.app, request)
	})
	select {
	case result := <-done:
		running.Wait()
		if !p.network.hasCrashed() { // The goroutines of a killed node continue here, but no client would hear them.
			return result
		}
	case <-time.After(callTimeout + hangTimeout):
		c.fail(fmt.Sprintf("a %s of %q has not returned %v after its deadline", o.verb(), o.key, hangTimeout), o,
			"Return when the context is done, and give each call to another node a timeout.")
	case <-p.network.crashed:
	case <-c.ctx.Done():
	}
	return response{err: errNodeStopped}
}

func (s Store[A]) execute(ctx context.Context, app A, request operation) response {
	switch {
	case request.isRead:
		value, found, err := s.Read(app, ctx, request.key)
		if !found {
			value = absent
		} else if value == absent {
			value = "(an empty value)" // A tombstone must not look like a key that exists.
		}
		return response{value, err}
	case request.value == absent:
		return response{err: s.Delete(app, ctx, request.key)}
	default:
		return response{err: s.Write(app, ctx, request.key, request.value)}
	}
}
