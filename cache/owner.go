package cache

import (
	"context"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
)

// This file has the owner's side of a service.

// handle serves a request of another node. It does not block.
func (s *service) handle(call *rpc.Request, caller string) {
	switch req := decodeRequest(call.Payload); req.operation {
	case opGet, opGetNested:
		s.handleGet(call, req, caller)
	case opInvalidate:
		result := statusOK
		if s.invalidateLocal(req.key, s.locate(req.key)) != nil {
			result = statusNoOwner
		}
		respond(call, newResponse(result, nil))
	case opLoad:
		s.handleLoad(call, req)
	case opFetch:
		s.tasks.Go(func() { respond(call, s.handleFetch(req)) })
	default:
		respond(call, newResponse(statusIncompatible, nil))
	}
}

func (s *service) handleGet(call *rpc.Request, req request, caller string) {
	to := s.locate(req.key)
	if to.owner != s.host.ID() {
		respond(call, to.refusal())
		return
	}
	s.host.Meter().Count(to.term.partition, req.key)
	if r, found := s.shard.lookup(req.entryID(), to.term); found {
		respond(call, r)
		return
	}
	load := func() { call.OnCancel(s.load(req, to.term, caller, func(r response) { respond(call, r) })) }
	if copied := s.inbox.pending(to.term); copied != nil {
		s.tasks.Go(func() {
			<-copied
			load()
		})
		return
	}
	load()
}

// load joins or starts the load of a key that this node owns in term t; see shard.load.
//
// Suppose that a canary has added a field to the value. The owner's loader would leave that field empty, so the owner
// asks the canary to run its own. It merges, caches and invalidates that load like any other.
func (s *service) load(req request, t term, caller string, respond func(response)) (leave func()) {
	j := job{key: req.key, isNested: req.operation == opGetNested}
	if req.typeHash != s.typeHash {
		j.delegate = func(ctx context.Context) response {
			defer yieldSlot(ctx)() // The other node's loader may need a key of this node.
			return s.ask(ctx, caller, t.partition, request{operation: opLoad, typeHash: req.typeHash, key: req.key})
		}
	}
	return s.shard.load(miss{
		id: req.entryID(), term: t, isNested: j.isNested, respond: respond,
		start: func(done func(response)) flight { return s.loader.start(s.tasks.Context(), j, done) },
	})
}

// handleLoad runs the loader for the owner of a key. Only the owner knows whether the load still has waiters.
func (s *service) handleLoad(call *rpc.Request, req request) {
	if req.typeHash != s.typeHash {
		respond(call, newResponse(statusIncompatible, nil))
		return
	}
	ctx, cancel := context.WithCancel(s.tasks.Context())
	call.OnCancel(cancel)
	s.loader.start(ctx, job{key: req.key, isNested: true}, func(r response) {
		respond(call, r)
		cancel()
	})
}

// handleFetch passes entries on to the next owner, once this node has all of them and will change none.
func (s *service) handleFetch(req request) response {
	t, ok := req.term()
	switch {
	case !ok:
		return newResponse(statusIncompatible, nil)
	case !t.hasEnded(s.host.Topology()) || s.inbox.pending(t) != nil:
		return newResponse(statusMoving, nil)
	}
	return s.outbox.take(t)
}

// invalidateLocal removes a key. It fails unless this node owns the key both in the given route and afterwards,
// because the next owner may have copied the entry in the meantime.
func (s *service) invalidateLocal(key string, to route) error {
	if to.owner != s.host.ID() {
		return errNoOwner
	}
	s.host.Meter().Count(to.term.partition, key)
	s.inbox.invalidate(key, to.term)
	s.shard.invalidate(key)
	if s.locate(key) != to {
		return errNoOwner
	}
	return nil
}

func respond(call *rpc.Request, r response) {
	if len(r) > rpc.MaxPayload {
		r = newResponse(statusTooLarge, nil)
	}
	call.Respond(r)
}
