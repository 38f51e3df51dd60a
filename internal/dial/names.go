// Package dial opens streams to members by name, and keeps DNS out of what a
// cluster needs to live: an address that a name once had is dialled when the
// name cannot be looked up now, or not fast.
package dial

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// patience is how long a look-up may hold up a dial to a name that had an
	// address before. Of a dial with little time it is a quarter at most.
	patience = 25 * time.Millisecond
	// lookUpWithin bounds a look-up. It outlives the dial that began it, so that
	// slow answers are learned as well.
	lookUpWithin = 10 * time.Second
	// maxNames bounds what is remembered; beyond, any one is forgotten.
	maxNames = 4096
)

// Lookup returns the addresses of a name, those to be tried first first.
type Lookup func(ctx context.Context, host string) ([]netip.Addr, error)

// Machine looks names up as the machine does.
func Machine(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Names remembers the addresses of names. New makes one, Close ends it. Its
// methods may be called concurrently.
type Names struct {
	lookUp Lookup
	ctx    context.Context // ends with Close
	cancel context.CancelFunc

	mu     sync.Mutex
	last   map[string][]netip.Addr // what the last good look-up said
	asked  map[string]*question
	asking sync.WaitGroup
}

// question is a look-up under way, which all who need the name wait for.
type question struct {
	began time.Time
	done  chan struct{} // closed after addrs and err are set
	addrs []netip.Addr
	err   error
}

// New returns an empty memory over a way to look names up.
func New(lookUp Lookup) *Names {
	n := &Names{lookUp: lookUp, last: make(map[string][]netip.Addr), asked: make(map[string]*question)}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n
}

// Close ends all look-ups, and returns when none is left. Whatever needs one
// fails from then on.
func (n *Names) Close() {
	n.mu.Lock()
	n.cancel() // under the lock, so that no look-up begins after it
	n.mu.Unlock()
	n.asking.Wait()
}

// Resolve returns the addresses of a host, which may be an address itself. When
// the look-up fails, or takes longer than patience, they are those of the last
// good one, if there was any, and fresh is false. The error is that of the
// look-up, or of ctx.
func (n *Names) Resolve(ctx context.Context, host string) (addrs []netip.Addr, fresh bool, err error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, true, nil
	}
	q, known := n.ask(host)
	var late <-chan time.Time
	if len(known) > 0 {
		t := time.NewTimer(time.Until(q.patienceEnds(ctx)))
		defer t.Stop()
		late = t.C
	}
	select {
	case <-q.done:
		if q.err == nil {
			return q.addrs, true, nil
		}
		err = q.err
	case <-late:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if len(known) > 0 {
		return known, false, nil
	}
	return nil, false, err
}

// Learn looks a host up unless its addresses are known, so that they are when
// DNS is gone. It does not wait.
func (n *Names) Learn(host string) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return
	}
	n.mu.Lock()
	_, known := n.last[host]
	n.mu.Unlock()
	if !known {
		n.ask(host)
	}
}

// ask begins a look-up, or joins the one under way, and returns it with what
// the last good one said.
func (n *Names) ask(host string) (*question, []netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	known := n.last[host]
	if q := n.asked[host]; q != nil {
		return q, known
	}
	q := &question{began: time.Now(), done: make(chan struct{})}
	if n.ctx.Err() != nil {
		q.err = net.ErrClosed
		close(q.done)
		return q, known
	}
	n.asked[host] = q
	n.asking.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, lookUpWithin)
		defer cancel()
		addrs, err := n.lookUp(ctx, host)
		if err == nil && len(addrs) == 0 {
			err = &net.DNSError{Err: "no address", Name: host, IsNotFound: true}
		}
		n.answer(host, q, addrs, err)
	})
	return q, known
}

// answer ends a look-up.
func (n *Names) answer(host string, q *question, addrs []netip.Addr, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.asked, host)
	if err == nil {
		for _, a := range addrs {
			q.addrs = append(q.addrs, a.Unmap())
		}
		if _, known := n.last[host]; !known && len(n.last) >= maxNames {
			for other := range n.last {
				delete(n.last, other)
				break
			}
		}
		n.last[host] = q.addrs
	}
	q.err = err
	close(q.done)
}

// patienceEnds is when a dial goes on by the addresses that are known.
func (q *question) patienceEnds(ctx context.Context) time.Time {
	wait := patience
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/4)
	}
	return q.began.Add(wait)
}
