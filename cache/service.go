package cache

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// invalidateTimeout covers a failover that includes an election.
	invalidateTimeout = 10 * time.Second
	minRetryDelay     = 2 * time.Millisecond
	maxRetryDelay     = 100 * time.Millisecond
	// releaseInterval is how often a node frees the entries of the partitions that it has lost.
	releaseInterval = time.Second
	// moveAttempts is how often a request is sent while its key changes owners. The pauses add up to about half a
	// second, and a move usually takes some milliseconds.
	moveAttempts = 12
	// copyLane keeps the copies of entries from delaying requests, whose lanes are their partitions.
	copyLane = -1
)

var errNoOwner = errors.New("the key has no owner with a lease")

// service is a cache of encoded values on one node. It routes requests to their owners, and serves those of other
// nodes. It starts and stops with the node.
type service struct {
	node     *clusterkit.ClusterKit
	host     attach.Node
	name     string
	protocol string
	options  Options
	typeHash uint64
	counters counters
	tasks    *wakeup.TaskGroup
	conns    *rpc.SharedConns
	loader   *loader
	inbox    *inbox
	outbox   *outbox

	// open sets these fields before the node can own a key.
	listener net.Listener
	shard    *shard
}

func newService(node *clusterkit.ClusterKit, name string, options Options, typeHash uint64, load loadFunc) *service {
	s := &service{
		node: node, host: attach.Of(node), name: name, options: options, typeHash: typeHash,
		protocol: protocolPrefix + name, tasks: wakeup.NewTaskGroup(clusterkit.ErrStopped),
	}
	s.conns = rpc.NewSharedConns(s.host.Peers(), s.protocol)
	s.loader = &loader{
		load: load, options: options, counters: &s.counters,
		logger: s.host.Logger().With("cache", name), workers: exchange.NewWorkers(),
		slots: slots{limit: options.MaxLoads},
	}
	s.inbox = &inbox{
		host: s.host, tasks: s.tasks, maxBytes: options.MaxBytes, fetch: s.fetch, copies: make(map[term]*incomingCopy),
	}
	s.outbox = newOutbox(s.host, options.MaxBytes)
	return s
}

// open prepares the cache before the node joins its cluster.
func (s *service) open() error {
	listener, err := s.host.ListenStream(s.protocol)
	if err != nil {
		return err
	}
	s.listener = listener
	s.shard = newShard(s.options, &s.counters)
	s.inbox.shard, s.outbox.shard = s.shard, s.shard
	s.host.AddMetrics(s.collect)
	return nil
}

// run serves the cache until the node stops.
func (s *service) run(ctx context.Context) error {
	s.tasks.Go(func() { exchange.Serve(s.listener, s.tasks, s.handle) })
	s.tasks.Go(s.followTopology)
	for wakeup.Sleep(ctx, releaseInterval) {
		s.outbox.collect()
	}
	err := s.listener.Close()
	s.tasks.Close()
	s.shard.close()
	s.loader.wait()
	return err
}

func (s *service) followTopology() {
	changed, unsubscribe := s.host.Subscribe()
	defer unsubscribe()
	for s.inbox.review(); wakeup.Wait(s.tasks.Context(), changed); {
		s.inbox.review()
	}
}

// A route says where the requests for a key go.
type route struct {
	term term
	// owner is the ID of a node. It is empty if the key has no owner, or if this node has no lease.
	owner string
	// resumesSoon means that the key has no owner only because it is changing owners, or because of a gap in a short
	// lease. Its callers wait then. If each ran the loader, every gap would send all of them to the database.
	resumesSoon bool
}

// refusal returns the response of a node that is not the owner.
func (r route) refusal() response {
	if r.resumesSoon || r.owner != "" {
		return newResponse(statusMoving, nil)
	}
	return newResponse(statusNoOwner, nil)
}

// locate returns the route of a key. If it names this node, no later term had begun when locate was called.
//
// It checks the lease first, because a lease for the current registration proves that later lookups include every
// failover of this node.
func (s *service) locate(key string) route {
	if s.tasks.Err() != nil {
		return route{}
	}
	if !s.host.HasCurrentLease() {
		return route{resumesSoon: s.host.HasQuorum()}
	}
	p, err := s.node.GetPartition(key)
	if err != nil {
		return route{}
	}
	owner := p.Serving()
	if owner == "" || owner == s.host.ID() && !s.node.IsPrimary(p) {
		return route{resumesSoon: p.Primary != ""}
	}
	return route{term: term{partition: p.Index, epoch: p.Epoch}, owner: owner}
}

// get returns the encoded value of a key. The caller must not modify it.
func (s *service) get(ctx context.Context, key string) ([]byte, error) {
	req := request{operation: opGet, typeHash: s.typeHash, key: key}
	if reclaim := yieldSlot(ctx); reclaim != nil {
		defer reclaim()
		req.operation = opGetNested
	}
	r := s.getFromOwners(ctx, req)
	if !r.hasResult() && ctx.Err() == nil {
		s.counters.directLoads[r.status()].Add(1)
		r = s.loadDirectly(ctx, req)
	}
	if !r.hasResult() {
		return nil, ctx.Err()
	}
	return r.result(s.options.Errors)
}

// getFromOwners follows a key through changes of its owner. All waiters of a load fail together when its owner
// stops, and the next owner can merge them again.
func (s *service) getFromOwners(ctx context.Context, req request) response {
	to := s.locate(req.key)
	for attempt := 1; ; attempt++ {
		r := s.getFromOwner(ctx, req, to)
		if r.hasResult() || ctx.Err() != nil || attempt == moveAttempts {
			return r
		}
		if r.status() == statusMoving {
			wakeup.Sleep(ctx, wakeup.Backoff(attempt, minRetryDelay, maxRetryDelay))
		}
		next := s.locate(req.key)
		if r.status() != statusMoving && next == to {
			return r
		}
		to = next
	}
}

// loadDirectly runs the loader for one caller. Callers must not share this load, because Invalidate cannot reach it.
func (s *service) loadDirectly(ctx context.Context, req request) response {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan response, 1)
	s.loader.start(ctx, job{key: req.key, isNested: req.operation == opGetNested}, func(r response) { done <- r })
	return <-done
}

func (s *service) getFromOwner(ctx context.Context, req request, to route) response {
	switch to.owner {
	case "":
		return to.refusal()
	case s.host.ID():
		return s.getLocal(ctx, req, to.term)
	}
	return s.ask(ctx, to.owner, to.term.partition, req)
}

// ask is like call, but turns an error into a status.
func (s *service) ask(ctx context.Context, nodeID string, lane int, req request) response {
	r, err := s.call(ctx, nodeID, lane, req)
	switch {
	case errors.Is(err, streams.ErrNoListener):
		return newResponse(statusIncompatible, nil)
	case err != nil:
		return newResponse(statusUnreachable, nil)
	}
	return r
}

// call sends a request to another node. It fails when that node is gone.
func (s *service) call(ctx context.Context, nodeID string, lane int, req request) (response, error) {
	return exchange.Call(ctx, s.conns, nodeID, lane, req.encode())
}

// fetch returns the next entries of a term that has ended on another node. It waits until ctx is done if that node
// has not seen the end yet, or is still copying the term itself.
func (s *service) fetch(ctx context.Context, from route) []item {
	for attempt := 1; ctx.Err() == nil; attempt++ {
		requested := time.Now()
		r := s.ask(ctx, from.owner, copyLane, fetchRequest(from.term))
		if r.status() == statusOK {
			return decodeItems(r[1:], requested)
		}
		if r.status() != statusMoving || !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minRetryDelay, maxRetryDelay)) {
			break
		}
	}
	return nil
}

func (s *service) getLocal(ctx context.Context, req request, t term) response {
	s.host.Meter().Count(t.partition, req.key)
	if r, found := s.shard.lookup(req.entryID(), t); found {
		return r
	}
	if copied := s.inbox.pending(t); copied != nil && !wakeup.Wait(ctx, copied) {
		return newResponse(statusUnreachable, nil)
	}
	done := make(chan response, 1)
	leave := s.load(req, t, s.host.ID(), func(r response) { done <- r })
	select {
	case r := <-done:
		return r
	case <-ctx.Done():
		leave()
		return newResponse(statusUnreachable, nil)
	}
}

func (s *service) invalidate(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, invalidateTimeout)
	defer cancel()
	for failures := 1; s.tasks.Err() == nil; failures++ {
		if err := s.host.StrandedErr(); err != nil {
			return err
		}
		err := s.tryInvalidate(ctx, key)
		if err == nil {
			return nil
		}
		if p, lookupErr := s.node.GetPartition(key); lookupErr == nil {
			if err := revocation.Refusal(ctx, s.host.Topology().ClusterID, p.Index); err != nil {
				return err
			}
		}
		if errors.Is(err, streams.ErrNoListener) {
			// That node has no entries, but it cannot confirm that it is still the owner.
			return outcome.Wrap(clusterkit.ErrUnavailable, fmt.Errorf("%w: declare the cache on every node", err))
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minRetryDelay, maxRetryDelay)) {
			return outcome.Wrap(clusterkit.ErrUnavailable, fmt.Errorf("%v (%w): repeat the call", err, ctx.Err()))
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
		return s.invalidateLocal(key, to)
	}
	r, err := s.call(ctx, to.owner, to.term.partition, request{operation: opInvalidate, key: key})
	if err == nil && r.status() != statusOK {
		return errNoOwner
	}
	return err
}
