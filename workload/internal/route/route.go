package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/hooks/revocation"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
	"github.com/skshohagmiah/clusterkit/internal/transport/peek"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// retryInterval is the delay between attempts while the topology does not change.
const retryInterval = 100 * time.Millisecond

// The reasons why a request has no owner. Clients see them, so they name no node or address.
var (
	errBehind      = errors.New("this node has not learned the current topology")
	errNoLease     = errors.New("this node cannot reach a quorum")
	errNoPrimary   = errors.New("the partition of the key has no primary")
	errUndeclared  = errors.New("the program on the primary of the key does not declare this route")
	errUnreachable = errors.New("the primary of the key is unreachable")
	errStopping    = errors.New("this node is stopping")
)

// outcome is what a node has done with a request.
type outcome uint8

const (
	outcomeLocal outcome = iota
	outcomeForwarded
	outcomeInvalid
	outcomeUnavailable
	outcomeUnknown
	outcomeCount
)

var outcomeNames = [outcomeCount]string{"local", "forwarded", "invalid", "unavailable", "unknown"}

// Route is an http.Handler that runs another handler on the primary of each request's key.
type Route struct {
	router   *Router
	workload topology.Workload
	keyOf    func(*http.Request) string
	options  attach.Options
	handler  http.Handler
	counts   [outcomeCount]atomic.Uint64

	hiddenConnLogged sync.Once
}

// target says where a request must run.
type target struct {
	route string
	// key is the text whose hash selects the partition.
	key string
	// version is the oldest topology that may decide the next hop.
	version uint64
	// isReturnable is true if the node that forwards the request can take it back; see returnRequest.
	isReturnable bool
	// attemptID is the ID that the client has given this attempt, or "". See package keyed.
	attemptID string
	// id identifies one exchange between two nodes; see passStopOn. No client can choose it.
	id string
}

// Workload returns the kind and the name of the route.
func (rt *Route) Workload() topology.Workload { return rt.workload }

// Counts returns the number of requests that this node has handled, by outcome.
func (rt *Route) Counts() map[string]uint64 {
	counts := make(map[string]uint64, outcomeCount)
	for i, name := range outcomeNames {
		counts[name] = rt.counts[i].Load()
	}
	return counts
}

// ServeHTTP implements http.Handler on the entry node.
func (rt *Route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.MultipartForm != nil { // The owner fails too, so that a test with one node finds the mistake.
		rt.counts[outcomeInvalid].Add(1)
		const text = "middleware has consumed the multipart body: parse it inside the route"
		failure{http.StatusInternalServerError, text}.respond(w, r)
		return
	}
	r = keyed.HideAttempt(r)
	attemptID := claimAttempt(r)
	if rt.router.refusesClients.Load() {
		rt.counts[outcomeUnavailable].Add(1)
		writeUnavailable(w, r, attemptID, errStopping)
		return
	}
	key, r, err := peek.FindKey(normalize(r), rt.keyOf)
	if err != nil {
		rt.counts[outcomeInvalid].Add(1)
		failure{http.StatusRequestEntityTooLarge, err.Error()}.respond(w, r)
		return
	}
	if key == "" || len(key) > hold.MaxKeyBytes {
		rt.counts[outcomeInvalid].Add(1)
		failure{http.StatusBadRequest, fmt.Sprintf("the request has no valid key for %v: send a key of 1 to %d bytes",
			rt.workload, hold.MaxKeyBytes)}.respond(w, r)
		return
	}
	if timeout, ok := callTimeout(r.Header); ok {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		r = r.WithContext(ctx)
	}
	if rt.options.HashTags {
		key, _ = ring.HashTag(key)
	}
	rt.dispatch(w, r, target{route: rt.workload.Name, key: key, attemptID: attemptID})
}

// dispatch serves or forwards a request. While it can do neither, it waits until its timeout or the request ends.
func (rt *Route) dispatch(w http.ResponseWriter, r *http.Request, to target) {
	request := rt.router.config.Requests.Begin(r.Context(), rt.options.Grace)
	defer request.End()
	if !canReachConn(w, request) && r.Context().Value(http.LocalAddrContextKey) != nil {
		rt.hiddenConnLogged.Do(func() {
			rt.router.config.Logger.Warn("middleware hides the connection from a route, so an interrupted response "+
				"may look complete: give its writer an Unwrap method, or start the server with Run or Serve",
				"route", rt.workload.Name, "writer", fmt.Sprintf("%T", serverWriter(w)))
		})
	}
	r = r.WithContext(request.Context())
	waitingSince := time.Now()
	err := rt.attempt(w, r, &to, request)
	if err == nil {
		return
	}
	if isPartOfMove(err) {
		waitingSince = time.Now()
	}
	changed, unsubscribe := rt.router.config.Ownership.Subscribe()
	defer unsubscribe()
	for !isFinal(err) && r.Context().Err() == nil && time.Since(waitingSince) < rt.timeout(to.key, err) {
		if err = rt.attempt(w, r, &to, request); err == nil {
			return
		}
		if isPartOfMove(err) {
			waitingSince = time.Now()
		}
		select {
		case <-changed:
		case <-r.Context().Done():
		case <-time.After(retryInterval):
		}
	}
	rt.counts[outcomeUnavailable].Add(1)
	writeUnavailable(w, r, to.attemptID, err)
}

// timeout returns how long a request waits for an owner, given the error of its last attempt.
func (rt *Route) timeout(key string, err error) time.Duration {
	if err == errNoLease || err == errBehind || err == errUndeclared || err == errUnreachable {
		return hold.OwnerTimeout
	}
	t, p := rt.router.config.Ownership.Locate(key)
	if p == nil {
		return hold.OwnerTimeout
	}
	return hold.TimeToServe(t, p)
}

// isFinal reports whether further attempts would fail in the same way.
func isFinal(err error) bool { return err == errStopping || err == revocation.ErrRefused }

// isPartOfMove reports whether an attempt has failed because a planned move is making progress.
func isPartOfMove(err error) bool { return err == hold.ErrHeldBack || err == errReturned }

// attempt tries once to serve or forward a request. After an error, it has neither read the body nor responded.
// A stopping node cancels the context of r when the grace period of the request ends.
func (rt *Route) attempt(w http.ResponseWriter, r *http.Request, to *target, request *inflight.Request) error {
	router := rt.router
	manager := router.config.Ownership
	if router.lifetime.Err() != nil || manager.StrandedErr() != nil {
		return errStopping
	}
	t, p := manager.Locate(to.key)
	primary, err := nextHop(observation{
		self: router.config.NodeID, topology: t, partition: p,
		hasLease: manager.HasRequiredLease(), stopping: router.stopping.Load(),
	}, rt.workload, to.version)
	if err == errNoPrimary {
		err = cmp.Or(revocation.Refusal(r.Context(), t.ClusterID, p.Index), err)
	}
	if err != nil {
		return err
	}
	if primary.ID != router.config.NodeID && to.isReturnable {
		w.(*linkWriter).returnRequest(t.Version)
		return nil
	}
	if primary.ID != router.config.NodeID {
		next := target{route: to.route, key: to.key, version: t.Version, attemptID: to.attemptID}
		next.isReturnable = p.Move.IsReleasing()
		newer, err := rt.forward(w, r, primary, next, request)
		to.version = max(to.version, newer)
		return err
	}
	ctx, release := endWith(handlerValues(r.Context(), router.config.TracerProvider), r.Context(), nil)
	defer release()
	ctx = ownership.InheritPromotion(ctx, r.Context())
	held, err := router.config.Holds.BeginRequest(ctx, rt.workload, to.key, request)
	if err != nil {
		return err
	}
	if to.isReturnable && !expectsContinue(r) {
		w.(*linkWriter).askForBody()
	}
	manager.Meter().Count(held.Token.Partition, to.key)
	start := time.Now()
	var canceledAfter atomic.Int64 // a time.Duration, which is 0 while the caller waits
	defer context.AfterFunc(r.Context(), func() { canceledAfter.Store(int64(time.Since(start))) })()
	rt.serveLocally(w, r, held, request)
	waited, latency := time.Duration(canceledAfter.Load()), time.Since(start)
	manager.Meter().Observe(latency, latency-cmp.Or(waited, latency))
	awaitExpiry(r.Context(), 0)
	return nil
}

// observation is what a node knows when it chooses the next hop.
type observation struct {
	self      string
	topology  *topology.Topology  // nil until the node has one
	partition *topology.Partition // the partition of the key in topology
	hasLease  bool
	stopping  bool
}

// nextHop returns the node that should get a request, or the reason why there is none. It is pure.
func nextHop(o observation, route topology.Workload, minVersion uint64) (*topology.Node, error) {
	switch {
	case o.topology == nil || o.topology.Version < minVersion:
		return nil, errBehind
	case !o.hasLease && !o.stopping:
		// The node may be in a network partition. A request that it sent now would have an unknown outcome.
		return nil, errNoLease
	case o.stopping && !hasOtherCandidate(o):
		return nil, errStopping
	}
	primary := o.topology.Node(o.partition.Serving())
	if primary == nil {
		return nil, errNoPrimary
	}
	if !primary.Declares(route) {
		return nil, errUndeclared
	}
	return primary, nil
}

// hasOtherCandidate reports whether another node is the primary of the partition, or could take over from this one.
func hasOtherCandidate(o observation) bool {
	if o.partition.Primary != o.self {
		return o.partition.Primary != ""
	}
	return o.partition.InSync() > 1
}

// serveLocally calls the handler, and ends the hold.
func (rt *Route) serveLocally(w http.ResponseWriter, r *http.Request, held *hold.Hold, request *inflight.Request) {
	defer held.End()
	rt.counts[outcomeLocal].Add(1)
	r = handlerRequest(held.Context(), r)
	response := newResponse(w, r, request)
	response.awaitLease = held.AwaitLease
	defer response.release()
	defer inflight.RemoveMultipartFiles(r)
	rt.handler.ServeHTTP(response, r)
	response.finish()
}

// writeUnavailable responds to a request that no handler has seen.
func writeUnavailable(w http.ResponseWriter, r *http.Request, attemptID string, reason error) {
	keyed.MarkRefused(w, attemptID)
	failure{http.StatusServiceUnavailable, reason.Error() + ": send the request again"}.respond(w, r)
}

// claimAttempt returns the ID that keyed.HideAttempt has hidden, or "". Only the first call gets it: if a request
// passes through two routes, a refusal by the second says nothing about the first.
func claimAttempt(r *http.Request) string {
	if hidden, ok := r.Context().Value(keyed.AttemptKey{}).(*atomic.Value); ok {
		return hidden.Swap("").(string)
	}
	return ""
}
