// Package call runs a function on the owners of many keys, or on the owner of every partition. It is not public API.
//
// Suppose that node-1 has 1,000 items for 16 partitions on three nodes:
//
//  1. It divides the items by their owners, and sends one message to each other node. Its own part has the same form,
//     and only skips the network, so that a program behaves the same on one node as on many. See delivery.go.
//  2. An owner divides its items by partition. For each partition it takes one hold, and runs the items in their order.
//     The partitions run concurrently. See owner.go.
//  3. The response has the status of each item. Node-1 sends those again that have certainly not run, because their
//     partition has moved. An item whose response is lost may have run, so it is never sent again.
//
// A query is a batch with one item for each partition. Such an item names the number of partitions too. If that has
// doubled, the owner returns the item, and the caller asks both halves instead. The answers thus cover each key once.
//
// The cluster knows a function as a route, so the same rules protect it in moves, stops and failovers.
package call

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/exchange"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

const (
	// MaxItemBytes limits an encoded item, and the argument of a query. It equals the limit of a table.
	MaxItemBytes = 1 << 20
	// MaxResultBytes limits the encoded result of an item, and the answer of one partition.
	MaxResultBytes = 64 << 20
)

// Service has the functions of one node. It is safe for concurrent use.
type Service struct {
	host    attach.WorkloadHost
	holds   *hold.Set
	courier *exchange.Courier
	workers *exchange.Workers
	scratch scratch
	tracer  *tracer // nil if tracing is off
	// stopping is set by BeginStop, and refusesCalls by RefuseCalls.
	stopping, refusesCalls atomic.Bool

	mu        sync.RWMutex
	functions map[string]*Function
}

// NewService returns a Service without functions, which serves other nodes until the node terminates.
func NewService(node attach.Node, host attach.WorkloadHost, holds *hold.Set) (*Service, error) {
	listener, err := node.ListenStream(protocol)
	if err != nil {
		return nil, err
	}
	s := &Service{
		host: host, holds: holds, courier: exchange.NewCourier(node.Peers(), protocol), workers: exchange.NewWorkers(),
		tracer: newTracer(host.TracerProvider), functions: make(map[string]*Function),
	}
	host.Go(func() { s.courier.Serve(host.Lifetime, listener, s.serve) })
	return s, nil
}

// Run calls the application's function for one item, and appends the encoded result to out. It returns a [Refusal] if
// it cannot decode the item. Calls do not overlap.
type Run func(ctx context.Context, token ownership.Token, item, out []byte) ([]byte, error)

// Refusal is the reason why a function has not run for an item, and never will in this build.
type Refusal struct{ Reason error }

func (r *Refusal) Error() string { return r.Reason.Error() }

// Declaration describes a function or a query.
type Declaration struct {
	Name    string
	IsQuery bool
	// Codecs names the encodings of the items and the results. The owner refuses a caller that has others.
	Codecs string
	Grace  inflight.Grace
	// NewRun returns the Run for the items of one partition. It is nil on a node that only forwards.
	NewRun func() Run
}

// Function is a declared function or query.
type Function struct {
	Declaration
	service *Service
	counts  [outcomeCount]atomic.Uint64
}

// handling is what a node has done with an item.
type handling uint8

const (
	outcomeLocal  handling = iota // it has run the function
	outcomeFailed                 // it has run the function, which has returned an error
	outcomeForwarded
	outcomeInvalid
	outcomeUnavailable
	outcomeUnknown
	outcomeCount
)

var outcomeNames = [outcomeCount]string{"local", "failed", "forwarded", "invalid", "unavailable", "unknown"}

// Add returns a new function. The name must be unique.
func (s *Service) Add(d Declaration) *Function {
	f := &Function{Declaration: d, service: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.functions[d.Name] = f
	return f
}

// Functions returns all functions, in no particular order.
func (s *Service) Functions() (all []*Function) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, f := range s.functions {
		all = append(all, f)
	}
	return all
}

// BeginStop tells the service that the node is about to release its lease. It then sends calls without one.
func (s *Service) BeginStop() { s.stopping.Store(true) }

// RefuseCalls makes the later calls of this node fail with ErrUnavailable.
func (s *Service) RefuseCalls() { s.refusesCalls.Store(true) }

// Flush waits briefly until the spans have ended.
func (s *Service) Flush() { s.tracer.flush() }

// Workload returns what the node's record lists for the function.
func (f *Function) Workload() topology.Workload {
	return topology.Workload{Kind: topology.WorkloadRoute, Name: f.Name}
}

// Counts returns the number of items that this node has handled, by outcome.
func (f *Function) Counts() map[string]uint64 {
	counts := make(map[string]uint64, outcomeCount)
	for i, name := range outcomeNames {
		counts[name] = f.counts[i].Load()
	}
	return counts
}

// tally counts the items of one message, so that concurrent calls rarely write to the same counter.
type tally [outcomeCount]uint64

func (f *Function) count(t *tally) {
	for i, n := range t {
		if n > 0 {
			f.counts[i].Add(n)
		}
	}
}
