package dial

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// attemptDelay is how long a dial may run before the next address of the same host is dialed
// concurrently. It is the Connection Attempt Delay of Happy Eyeballs (RFC 8305).
const attemptDelay = 300 * time.Millisecond

// Func opens a connection, like net.Dialer.DialContext.
type Func func(ctx context.Context, network, addr string) (net.Conn, error)

// Dial connects to addr, a host:port, and returns the first connection that succeeds. It resolves the
// host and calls dialIP for its IP addresses. If the lookup fails or is slow, it dials the cached
// addresses. An error names the host and wraps the errors of all attempts.
func (r *Resolver) Dial(ctx context.Context, dialIP Func, network, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	_, parseErr := netip.ParseAddr(host)
	isIP := parseErr == nil
	if err != nil || isIP || host == "" {
		return dialIP(ctx, network, addr)
	}
	lookup, cached := r.startLookup(host)
	race := &dialRace{dialIP: dialIP, network: network, port: port, results: make(chan dialResult)}
	ctx, cancel := context.WithCancel(ctx)
	conn, err := race.run(ctx, lookup, cached)
	cancel()
	race.dials.Wait()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", host, err)
	}
	return conn, nil
}

// dialRace dials the addresses of one host concurrently, with staggered starts.
type dialRace struct {
	dialIP        Func
	network, port string

	waiting []netip.Addr // addresses not yet dialed
	dialed  []netip.Addr
	running int // the number of attempts in flight
	dials   sync.WaitGroup
	results chan dialResult
}

// dialResult is the outcome of one attempt.
type dialResult struct {
	conn net.Conn
	err  error
}

// run returns the first connection that succeeds, or an error once all addresses have failed.
func (r *dialRace) run(ctx context.Context, lookup *pendingLookup, cached []netip.Addr) (net.Conn, error) {
	lookupDone := lookup.done
	nextAttempt := time.NewTimer(time.Until(lookup.fallbackTime(ctx)))
	defer nextAttempt.Stop()
	var errs error
	for {
		select {
		case <-lookupDone:
			lookupDone = nil // marks the lookup as finished, and disables this case
			if lookup.err != nil {
				errs = appendError(errs, lookup.err)
				r.enqueue(cached)
			} else {
				r.waiting = nil // fresh addresses replace the cached ones
				r.enqueue(lookup.addrs)
			}
		case <-nextAttempt.C:
			if lookupDone != nil { // the lookup is slow, so fall back to the cache
				r.enqueue(cached)
			}
		case result := <-r.results:
			r.running--
			if result.err == nil {
				return result.conn, nil
			}
			errs = appendError(errs, result.err)
		case <-ctx.Done():
			if r.running == 0 {
				return nil, appendError(errs, fmt.Errorf("no response from DNS: %w", ctx.Err()))
			}
			return nil, appendError(errs, fmt.Errorf("no response from %v, port %s: %w", r.dialed, r.port, ctx.Err()))
		}
		started := r.dialNext(ctx)
		if started {
			nextAttempt.Reset(attemptDelay)
		}
		if r.running == 0 && lookupDone == nil {
			return nil, errs
		}
	}
}

// enqueue queues the addresses that are not yet queued or dialed.
func (r *dialRace) enqueue(addrs []netip.Addr) {
	for _, a := range addrs {
		if !slices.Contains(r.dialed, a) && !slices.Contains(r.waiting, a) {
			r.waiting = append(r.waiting, a)
		}
	}
}

// dialNext starts an attempt for the next queued address. It returns false if the queue is empty.
func (r *dialRace) dialNext(ctx context.Context) bool {
	if len(r.waiting) == 0 {
		return false
	}
	ip := r.waiting[0]
	r.waiting = r.waiting[1:]
	r.dialed = append(r.dialed, ip)
	r.running++
	r.dials.Go(func() {
		conn, err := r.dialIP(ctx, r.network, net.JoinHostPort(ip.String(), r.port))
		select {
		case r.results <- dialResult{conn, err}:
		case <-ctx.Done(): // another attempt won, or the caller canceled
			if err == nil {
				_ = conn.Close()
			}
		}
	})
	return true
}

// appendError is like errors.Join, but keeps the message on one line.
func appendError(previous, err error) error {
	if previous == nil {
		return err
	}
	return fmt.Errorf("%w; %w", previous, err)
}
