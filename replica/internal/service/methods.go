package service

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// methodStopTime is how long a stopping node waits for the running methods.
const methodStopTime = 2 * time.Second

// MaxRunningMethods returns how many methods of one table run at a time for the node. Its clients get as many again.
func MaxRunningMethods() int { return max(8, 2*runtime.GOMAXPROCS(0)) }

// Method runs a method with encoded values. After an error the state is unchanged.
type Method func(key string, state *combiner.State, call protocol.Method) (result []byte, err error)

// startMethod queues a call of a method on this node.
func (s *Service) startMethod(in *incoming) disposition {
	request := &in.Request
	key := request.Keys[0]
	var run Method
	if table := s.declared[key.Table]; table != nil {
		run = table.methods[request.Method.Name]
	}
	if run == nil {
		in.refuse(protocol.StatusUnknownMethod, fmt.Sprintf(
			"node %s does not declare method %q of table %q: deploy the method on all nodes before calling it",
			s.nodeID, request.Method.Name, key.Table))
		return completed
	}
	// A request with wrong routing must not join the round of valid ones.
	routing, ok := s.admitRouting(in)
	if !ok {
		return completed
	}

	m := &combiner.Modification{
		Key:           key,
		Call:          request.Write.Calls[0],
		Routing:       routing,
		NeedsRevision: request.Method.NeedsRevision,
		Finish:        in.finishMethod,
		Span:          in.span,
		ForClient:     request.ForClient,
		Client:        in.client,
	}
	arrived := time.Now()
	if in.Timeout > 0 {
		m.Deadline = arrived.Add(in.Timeout)
	}
	call := request.Method
	m.Apply = func(state *combiner.State) ([]byte, error) {
		if in.Timeout > 0 && time.Since(arrived) > in.Timeout/2 {
			// Load shedding. Otherwise every call in a long queue would finish just after its caller has left.
			s.methodCalls.Finish(m, combiner.Outcome{Response: protocol.Response{
				Status: protocol.StatusOverloaded, Message: "the call waited for more than half of its timeout",
			}})
			return nil, combiner.ErrSkipped
		}
		if err := state.Check(call.Condition, call.Revision); err != nil {
			return nil, tableerr.NewMethodError(err)
		}
		var result []byte
		err := guard.Call(func() (err error) {
			result, err = run(key.Name, state, call)
			return err
		})
		if err != nil {
			return nil, tableerr.NewMethodError(tableerr.FromFault(err))
		}
		return result, nil
	}
	in.method = m
	if !s.methodCalls.Enqueue(m) {
		in.refuse(protocol.StatusRedirect, "the node has stopped")
		return completed
	}
	return started
}

// admitRouting returns the current routing of a request's key. It refuses the request and reports false unless
// that agrees with the sender's.
func (s *Service) admitRouting(in *incoming) (combiner.Routing, bool) {
	request, routes := &in.Request, s.router.Cluster().Routes()
	target := router.Shard{Partition: request.Partition, Count: request.PartitionCount}
	switch {
	case routes == nil || !fitsRoutes(request, routes):
		in.refuse(protocol.StatusRedirect, "the number of partitions has changed")
	case routes.Version() < request.TopologyVersion: // The caller may know of an epoch that fences later writes.
		in.refuse(protocol.StatusRedirect, "node "+s.nodeID+" does not have the caller's topology yet")
	default:
		return combiner.Routing{Shard: target, TopologyVersion: routes.Version()}, true
	}
	return combiner.Routing{}, false
}

// fitsRoutes reports whether a valid request with one key assumes the current number of partitions, and names the
// partition of its key. A query with an empty key may name any partition.
func fitsRoutes(request *protocol.Request, routes router.Routes) bool {
	key := request.Keys[0].Name
	switch {
	case request.PartitionCount != routes.PartitionCount():
		return false
	case request.Op == protocol.OpQuery && key == "":
		return request.Partition < request.PartitionCount
	}
	return request.Partition == routes.Locate(key)
}

func (in *incoming) finishMethod(outcome combiner.Outcome) {
	in.Response = outcome.Response
	in.Response.Call = 0
	in.Response.Records = nil
	if err := cmp.Or(outcome.ApplyErr, outcome.SendErr); err != nil {
		failure := tableerr.NewMethodError(err)
		in.Response.Status = protocol.StatusMethodFailed
		in.Response.Message = failure.Message
		in.Response.Result = []byte(failure.Identity)
	}
	in.Complete()
}

// methodSlots is combiner.Config.Slots for the rounds of methods.
func (s *Service) methodSlots(table string, forClients bool) chan struct{} {
	if forClients {
		return s.declared[table].clientMethodSlots
	}
	return s.declared[table].methodSlots
}

// spawnForMethods is combiner.Config.Spawn for the rounds of methods. They are not part of s.tasks,
// because a method that never returns would block Stop. awaitMethods waits for them instead.
func (s *Service) spawnForMethods(task func()) bool {
	if s.tasks.Err() != nil {
		return false
	}
	var running sync.WaitGroup
	running.Go(task)
	return true
}

// awaitMethods waits for the running methods after s.tasks is closed.
func (s *Service) awaitMethods() {
	ctx, cancel := context.WithTimeout(context.Background(), methodStopTime)
	defer cancel()
	if !s.methodCalls.AwaitIdle(ctx) {
		s.logger.Warn("a method is still running at shutdown; methods should not block")
	}
}

// sendToEngine is combiner.Config.Send for the rounds of methods. It makes one attempt on this node,
// and leaves the retries to the callers of the methods.
func (s *Service) sendToEngine(
	ctx context.Context, _ string, request *protocol.Request, response *protocol.Response,
) error {
	s.router.Tracer().Inject(ctx, request)
	request.ForClient = policy.IsForClient(ctx)
	in := s.newLocalIncoming(request)
	s.startSpan(in, trace.SpanKindInternal) // The metrics count the calls of the method instead.
	s.runLocal(ctx, in, response)
	return nil
}
