package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/transport/pool"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/tasks"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// invalidateTimeout covers a failover that includes an election.
	invalidateTimeout = 10 * time.Second
	minRetryDelay     = 2 * time.Millisecond
	maxRetryDelay     = 100 * time.Millisecond
	// releaseInterval is how often a node frees the entries of the partitions that it has lost.
	releaseInterval = time.Second
	// dialWait is how old a dial may be for a request to wait for it, so that an unreachable owner delays few calls.
	dialWait = time.Second
)

var (
	errNoOwner      = errors.New("the key has no owner with a lease")
	errNotConnected = errors.New("there is no connection to the owner")
)

// service is a cache of encoded values on one node. It routes requests to their owners, and serves those of other
// nodes. It starts and stops with the node.
type service struct {
	node     *clusterkit.ClusterKit
	host     tablehost.Node
	name     string
	protocol string
	options  Options
	typeHash uint64
	counters counters
	tasks    *tasks.Group
	loader   *loader

	// open sets these fields before the node can own a key.
	listener net.Listener
	shard    *shard
}

func newService(node *clusterkit.ClusterKit, name string, options Options, typeHash uint64, load loadFunc) *service {
	s := &service{
		node: node, host: tablehost.Of(node), name: name, options: options, typeHash: typeHash,
		protocol: protocolPrefix + name, tasks: tasks.NewGroup(clusterkit.ErrStopped),
	}
	s.loader = &loader{
		load: load, options: options, counters: &s.counters,
		logger: s.host.Logger().With("cache", name), workers: newWorkers(),
	}
	return s
}

// open prepares the cache before the node joins its cluster.
func (s *service) open() error {
	listener, err := s.host.ListenStream(s.protocol)
	if err != nil {
		return err
	}
	s.listener = listener
	s.shard = newShard(s.options, &s.counters, func(key string, done func(response)) {
		s.loader.start(s.tasks.Context(), key, done)
	})
	s.host.AddMetrics(s.collect)
	return nil
}

// run serves the cache until the node stops.
func (s *service) run(ctx context.Context) error {
	s.tasks.Go(s.accept)
	for wakeup.Sleep(ctx, releaseInterval) {
		s.shard.release(s.hasEnded)
	}
	err := s.listener.Close()
	s.tasks.Close()
	s.shard.close()
	s.loader.wait()
	return err
}

func (s *service) hasEnded(t term) bool {
	p := s.host.Topology().Partitions[t.partition]
	return p.Epoch != t.epoch || p.Primary != s.host.ID()
}

// A route says where the requests for a key go.
type route struct {
	term term
	// owner is the ID of a node. It is empty if the key has no owner, or if this node has no lease.
	owner string
}

// locate returns the route of a key. If it names this node, no later term had begun when locate was called.
//
// It checks the lease itself, because with clusterkit.Serve a node stays the primary without one. That check comes
// first: a lease for the current registration proves that later lookups include every failover of this node.
func (s *service) locate(key string) route {
	if !s.host.HasCurrentLease() || s.tasks.Err() != nil {
		return route{}
	}
	p, err := s.node.GetPartition(key)
	if err != nil {
		return route{}
	}
	owner := p.Serving()
	if owner == s.host.ID() && !s.host.IsPrimary(p) {
		return route{}
	}
	return route{term: term{partition: p.Index, epoch: p.Epoch}, owner: owner}
}

// get returns the encoded value of a key. The caller must not modify it.
func (s *service) get(ctx context.Context, key string) ([]byte, error) {
	to := s.locate(key)
	r := s.getFromOwner(ctx, key, to)
	if !r.hasResult() && ctx.Err() == nil {
		// All waiters of a load fail together when its owner stops. A new owner can merge them again.
		if next := s.locate(key); next.owner != "" && next != to {
			r = s.getFromOwner(ctx, key, next)
		}
	}
	if !r.hasResult() && ctx.Err() == nil {
		s.counters.directLoads[r.status()].Add(1)
		r = s.loadDirectly(ctx, key)
	}
	if !r.hasResult() {
		return nil, ctx.Err()
	}
	return r.result(s.options.Errors)
}

// loadDirectly runs the loader for one caller. Callers must not share this load, because Invalidate cannot reach it.
func (s *service) loadDirectly(ctx context.Context, key string) response {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan response, 1)
	s.loader.start(ctx, key, func(r response) { done <- r })
	return <-done
}

func (s *service) getFromOwner(ctx context.Context, key string, to route) response {
	switch to.owner {
	case "":
		return newResponse(statusNoOwner, nil)
	case s.host.ID():
		return s.getLocal(ctx, key, to.term)
	}
	r, err := s.call(ctx, to, request{operation: opGet, typeHash: s.typeHash, key: key})
	switch {
	case errors.Is(err, streams.ErrNoListener):
		return newResponse(statusIncompatible, nil)
	case err != nil:
		return newResponse(statusUnreachable, nil)
	}
	return r
}

// call sends a request to the owner of a key. It fails when that node is gone.
func (s *service) call(ctx context.Context, to route, req request) (response, error) {
	shared, err := s.host.Peers().Share(to.owner, pool.Key{Protocol: s.protocol})
	if err != nil {
		return nil, err
	}
	client, err := shared.Client()
	if client == nil && err == nil {
		dialCtx, cancel := context.WithDeadline(ctx, shared.Started.Add(dialWait))
		defer cancel()
		wakeup.Wait(dialCtx, shared.Dialed())
		client, err = shared.Client()
	}
	if client == nil {
		return nil, cmp.Or(err, errNotConnected)
	}
	return client.Call(ctx, to.term.partition, req.encode())
}

func (s *service) getLocal(ctx context.Context, key string, t term) response {
	if r, found := s.shard.lookup(key, t); found {
		return r
	}
	done := make(chan response, 1)
	s.shard.load(key, t, func(r response) { done <- r })
	select {
	case r := <-done:
		return r
	case <-ctx.Done():
		return newResponse(statusUnreachable, nil)
	}
}

func (s *service) invalidate(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, invalidateTimeout)
	defer cancel()
	for failures := 1; s.tasks.Err() == nil; failures++ {
		err := s.tryInvalidate(ctx, key)
		if err == nil {
			return nil
		}
		if errors.Is(err, streams.ErrNoListener) {
			// That node has no entries, but it cannot confirm that it is still the owner.
			return fmt.Errorf("%w: %w: declare the cache on every node", clusterkit.ErrUnavailable, err)
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minRetryDelay, maxRetryDelay)) {
			return fmt.Errorf("%w: %v (%w): repeat the call", clusterkit.ErrUnavailable, err, ctx.Err())
		}
	}
	return s.tasks.Err()
}

func (s *service) tryInvalidate(ctx context.Context, key string) error {
	to := s.locate(key)
	switch to.owner {
	case "":
		return errNoOwner
	case s.host.ID():
		s.shard.invalidate(key)
		return nil
	}
	r, err := s.call(ctx, to, request{operation: opInvalidate, key: key})
	if err == nil && r.status() != statusOK {
		return errNoOwner
	}
	return err
}

func (s *service) accept() {
	for {
		conn, err := s.listener.Accept()
		if err != nil {
			return // The listener fails only when it is closed.
		}
		started := s.tasks.Go(func() {
			_ = rpc.Serve(s.tasks.Context(), conn, rpc.Handler{Handle: s.handle}) // The other node dials again.
		})
		if !started {
			_ = conn.Close()
		}
	}
}

// handle serves a request of another node. It neither blocks nor forwards the request.
func (s *service) handle(call *rpc.Request) {
	req := decodeRequest(call.Payload)
	to := s.locate(req.key)
	switch {
	case to.owner != s.host.ID():
		respond(call, newResponse(statusNoOwner, nil))
	case req.operation == opInvalidate:
		s.shard.invalidate(req.key)
		respond(call, newResponse(statusOK, nil))
	case req.operation == opGet && req.typeHash == s.typeHash:
		if r, found := s.shard.lookup(req.key, to.term); found {
			respond(call, r)
			return
		}
		s.shard.load(req.key, to.term, func(r response) { respond(call, r) })
	default:
		respond(call, newResponse(statusIncompatible, nil))
	}
}

func respond(call *rpc.Request, r response) {
	if len(r) > rpc.MaxPayload {
		r = newResponse(statusTooLarge, nil)
	}
	call.Respond(r)
}
