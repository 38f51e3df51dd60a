// Package dial connects to cluster members by host name without depending on DNS being available.
//
// Suppose that the DNS server runs on the host that has just failed. The new leader must reach kv-2 now, and cannot
// wait seconds for a lookup to time out. The package caches the last addresses of each host, and uses them when a
// lookup fails or takes more than 25 ms. The lookup continues, and updates the cache if it succeeds.
package dial

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// staleFallbackDelay is how long a caller waits for a lookup before it uses the cached addresses.
	staleFallbackDelay = 25 * time.Millisecond
	// lookupTimeout limits a lookup. A lookup outlives the dial that started it, so that a slow
	// response still updates the cache.
	lookupTimeout = 10 * time.Second
	// maxCachedHosts limits the size of the cache. A full cache evicts an arbitrary entry.
	maxCachedHosts = 4096
)

// UnresolvedAdvice is the fix for a node's name that does not resolve. By default, Kubernetes publishes the name of a
// pod only while that pod is ready. But no node becomes ready until the others can reach it.
const UnresolvedAdvice = "check the name and DNS; in Kubernetes, the headless Service needs " +
	"publishNotReadyAddresses: true"

// Lookup returns the addresses of a host in order of preference.
type Lookup func(ctx context.Context, host string) ([]netip.Addr, error)

// SystemLookup is the Lookup that uses the system's resolver.
func SystemLookup(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// Resolver resolves and dials host names, and caches their addresses. The owner must call Close.
// It is safe for concurrent use.
type Resolver struct {
	lookup  Lookup
	lookups *wakeup.TaskGroup

	mu      sync.Mutex
	cache   map[string][]netip.Addr // the result of the last successful lookup, by host
	pending map[string]*pendingLookup
}

// pendingLookup is a lookup in flight. All callers that need the same host share it.
type pendingLookup struct {
	began time.Time
	done  chan struct{} // closed after addrs and err are set
	addrs []netip.Addr
	err   error
}

// NewResolver returns a resolver with an empty cache that resolves hosts with lookup.
func NewResolver(lookup Lookup) *Resolver {
	return &Resolver{
		lookup: lookup, lookups: wakeup.NewTaskGroup(net.ErrClosed),
		cache: make(map[string][]netip.Addr), pending: make(map[string]*pendingLookup),
	}
}

// Close cancels all lookups and waits for them. Later lookups fail with net.ErrClosed.
func (r *Resolver) Close() { r.lookups.Close() }

// Resolve returns the addresses of host, which may be an IP address. If the lookup fails or takes more
// than 25 ms, Resolve returns the cached addresses and fresh is false. Without cached addresses, it waits
// for the lookup and returns its error, or that of ctx. The caller must not modify addrs.
func (r *Resolver) Resolve(ctx context.Context, host string) (addrs []netip.Addr, fresh bool, err error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, true, nil
	}
	lookup, cached := r.startLookup(host)
	var fallback <-chan time.Time
	if len(cached) > 0 {
		t := time.NewTimer(time.Until(lookup.fallbackTime(ctx)))
		defer t.Stop()
		fallback = t.C
	}
	select {
	case <-lookup.done:
		if lookup.err == nil {
			return lookup.addrs, true, nil
		}
		err = lookup.err
	case <-fallback:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if len(cached) > 0 {
		return cached, false, nil
	}
	return nil, false, err
}

// Prefetch starts a background lookup of host unless it is cached, so that its addresses are
// available during a later DNS outage.
func (r *Resolver) Prefetch(host string) {
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return
	}
	r.mu.Lock()
	_, known := r.cache[host]
	r.mu.Unlock()
	if !known {
		r.startLookup(host)
	}
}

// startLookup starts a lookup of host or joins the one in flight. It also returns the cached addresses.
func (r *Resolver) startLookup(host string) (*pendingLookup, []netip.Addr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	cached := r.cache[host]
	if lookup := r.pending[host]; lookup != nil {
		return lookup, cached
	}
	lookup := &pendingLookup{began: time.Now(), done: make(chan struct{})}
	isStarted := r.lookups.Go(func() {
		ctx, cancel := context.WithTimeout(r.lookups.Context(), lookupTimeout)
		defer cancel()
		addrs, err := r.lookup(ctx, host)
		if err == nil && len(addrs) == 0 {
			err = &net.DNSError{Err: "no address", Name: host, IsNotFound: true}
		}
		r.finishLookup(host, lookup, addrs, err)
	})
	if !isStarted {
		lookup.err = r.lookups.Err()
		close(lookup.done)
		return lookup, cached
	}
	r.pending[host] = lookup
	return lookup, cached
}

// finishLookup caches a successful result and wakes the callers that wait for the lookup.
func (r *Resolver) finishLookup(host string, lookup *pendingLookup, addrs []netip.Addr, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, host)
	if err == nil {
		for _, a := range addrs {
			lookup.addrs = append(lookup.addrs, a.Unmap())
		}
		if _, known := r.cache[host]; !known && len(r.cache) >= maxCachedHosts {
			for other := range r.cache {
				delete(r.cache, other)
				break
			}
		}
		r.cache[host] = lookup.addrs
	}
	lookup.err = err
	close(lookup.done)
}

// fallbackTime returns when a caller stops waiting for the lookup and uses the cached addresses.
// The wait takes at most a quarter of the time that remains in ctx.
func (l *pendingLookup) fallbackTime(ctx context.Context) time.Time {
	wait := staleFallbackDelay
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	return l.began.Add(wait)
}

// DependsOnDNS reports whether the host in addr is a name whose address can change.
func DependsOnDNS(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	_, err := netip.ParseAddr(host)
	return err != nil && host != "" && host != "localhost"
}
