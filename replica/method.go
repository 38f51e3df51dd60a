package replica

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/replica/internal/codec"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/policy"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// methodStopTime is how long a stopping node waits for the running methods.
const methodStopTime = 2 * time.Second

// Call calls a method on a key; see [Method]. It may be called concurrently. The options may be
// [WithIdempotencyKey] and [ReturnRevision]. Any other option is [ErrInvalid].
//
// The errors are those of Update, and [ErrUnknownMethod]. The error is [ErrAlreadyApplied] if the method has
// succeeded and R cannot hold its result. An error of the method keeps the first 64 KiB of its text. Of the
// errors that it wraps, errors.Is finds only the first [Error], or else [ErrType], [ErrTypeMismatch] or [ErrInvalid].
type Call[A, R any] func(ctx context.Context, key string, argument A, options ...WriteOption) (R, error)

// methodFunc runs a method with encoded values. After an error the state is unchanged.
type methodFunc func(key string, state *combiner.State, call protocol.Method) (result []byte, err error)

// Method declares a function that changes a value on the key's primary, and returns the Call that runs it.
// Unlike Update, a call needs one round trip and does not transfer the value. The function has the same
// contract as that of Update, except that it runs on a goroutine of the primary. It should not block, because
// only a few methods of a table run at a time. A call that waits too long for them fails with [ErrOverloaded].
// Stop waits up to 2 s for the running methods.
//
// Declare the method before Start, with the same name and types on every node. If the declaration is
// invalid, Start and the Call return the error. On a table of Dial only the name and the types matter,
// and f may be nil. The argument and the result use the default codec.
//
// A call is not sent to a third node after two nodes have failed to respond to it, in case the method is
// what crashes them. Its error is then ErrUnknown.
func Method[V, A, R any](t *Table[V], name string, f func(value *V, tx *Tx, argument A) (R, error)) Call[A, R] {
	m := &method[V, A, R]{table: t, name: name, f: f}
	m.err = m.declare()
	return m.call
}

type method[V, A, R any] struct {
	table     *Table[V]
	name      string
	f         func(*V, *Tx, A) (R, error)
	arguments *codec.Typed[A]
	results   *codec.Typed[R]
	// codecs is the value of protocol.Method.Codecs.
	codecs string
	// err is the error of the declaration.
	err error
}

func (m *method[V, A, R]) declare() error {
	t := m.table
	if t.err != nil {
		return t.err
	}
	var argumentErr, resultErr error
	m.arguments, argumentErr = codec.For[A](nil)
	m.results, resultErr = codec.For[R](nil)
	err := cmp.Or(validateName("method", m.name), argumentErr, resultErr)
	if err == nil {
		m.codecs = m.arguments.Name() + "," + m.results.Name()
	}
	describe := func(err error) error {
		if err == nil {
			return nil
		}
		return fmt.Errorf("replica: method %q of table %q: %w", m.name, t.name, err)
	}
	if t.store == nil {
		return describe(err)
	}
	return t.store.declare(func() error {
		switch {
		case err != nil:
			return describe(err)
		case m.f == nil:
			return describe(fmt.Errorf("%w: the function is nil", ErrInvalid))
		case t.methods[m.name] != nil:
			return describe(fmt.Errorf("%w: the method is declared twice", ErrInvalid))
		}
		t.methods[m.name] = m.run
		return nil
	})
}

func (m *method[V, A, R]) run(key string, state *combiner.State, call protocol.Method) (encodedResult []byte, err error) {
	if call.Codecs != "" && call.Codecs != m.codecs {
		return nil, fmt.Errorf("%w: method %q uses the codecs %s, but the caller uses %.40s: declare the same types",
			ErrTypeMismatch, m.name, m.codecs, call.Codecs)
	}
	argument, err := m.arguments.Decode(call.Argument)
	if err != nil {
		return nil, fmt.Errorf("replica: read the argument of method %q: %w", m.name, err)
	}
	_, err = m.table.modify(key, state, func(value *V, tx *Tx) error {
		result, err := m.f(value, tx, argument)
		if err != nil {
			return err
		}
		encodedResult, err = m.results.Encode(result)
		return cmp.Or(err, tableerr.CheckSize("result", encodedResult))
	})
	if err != nil {
		return nil, err
	}
	return encodedResult, nil
}

func (m *method[V, A, R]) call(ctx context.Context, key string, argument A, options ...WriteOption) (_ R, err error) {
	ctx, span := m.table.router.Tracer().StartCall(ctx, m.name, m.table.name)
	defer span.End(&err)
	var zero R
	o := collectWriteOptions(options)
	if err := cmp.Or(m.err, o.err); err != nil {
		return zero, err
	}
	if o.ttl != 0 || o.condition != protocol.Always {
		return zero, fmt.Errorf("%w: a method call has a TTL or a condition: use Tx in the method instead", ErrInvalid)
	}
	encoded, err := m.arguments.Encode(argument)
	if err != nil {
		return zero, fmt.Errorf("replica: encode the argument of method %q: %w", m.name, err)
	}
	t := m.table
	ctx, cancel, err := t.begin(ctx, key)
	defer cancel()
	if err != nil {
		return zero, err
	}
	call := t.router.NewCall(ctx, o.idempotencyKey, o.roundFingerprint("method "+m.name, encoded))
	response, err := t.send(ctx, key, &protocol.Request{
		Op:     protocol.OpMethod,
		Keys:   []protocol.Key{t.key(key)},
		Write:  protocol.Write{Calls: []protocol.Call{call}},
		Method: protocol.Method{Name: m.name, Argument: encoded, NeedsRevision: o.revisionOut != nil, Codecs: m.codecs},
	})
	if err != nil {
		return zero, err
	}
	o.setRevision(response.Revision)
	result, err := m.results.Decode(response.Result)
	if err != nil {
		return zero, fmt.Errorf("%w: method %q has succeeded: %s", ErrAlreadyApplied, m.name, err.Error())
	}
	return result, nil
}

// startMethod queues a call of a method on this node.
func (s *store) startMethod(in *incoming) disposition {
	request := &in.Request
	key := request.Keys[0]
	table := s.tables[key.Table]
	run := table.methods[request.Method.Name]
	if run == nil {
		in.refuse(protocol.StatusUnknownMethod, fmt.Sprintf("node %s does not declare method %q of table %q",
			s.nodeID, request.Method.Name, key.Table))
		return completed
	}
	// A request with wrong routing must not join the round of valid ones.
	routes := s.router.Cluster().Routes()
	target := router.Shard{Partition: request.Partition, Count: request.PartitionCount}
	if routes == nil || target != router.ShardOf(routes, key.Name) {
		in.refuse(protocol.StatusRedirect, "the number of partitions has changed")
		return completed
	}
	// The caller may know of an epoch that fences later writes.
	if routes.Version() < request.TopologyVersion {
		in.refuse(protocol.StatusRedirect, "node "+s.nodeID+" does not have the caller's topology yet")
		return completed
	}

	m := &combiner.Modification{
		Key:           key,
		Call:          request.Write.Calls[0],
		Routing:       combiner.Routing{Shard: target, TopologyVersion: routes.Version()},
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

// methodSlots is the slots function for the rounds of methods.
func (s *store) methodSlots(table string, forClients bool) chan struct{} {
	if forClients {
		return s.tables[table].clientMethodSlots
	}
	return s.tables[table].methodSlots
}

// spawnForMethods is the spawn function for the rounds of methods. They are not tasks of the router, because
// a method that never returns would block Stop. awaitMethods waits for them instead.
func (s *store) spawnForMethods(task func()) bool {
	if s.tasks.Err() != nil {
		return false
	}
	var running sync.WaitGroup
	running.Go(task)
	return true
}

// awaitMethods waits for the running methods after the router is closed.
func (s *store) awaitMethods() {
	ctx, cancel := context.WithTimeout(context.Background(), methodStopTime)
	defer cancel()
	if !s.methodCalls.AwaitIdle(ctx) {
		s.logger.Warn("a method is still running at shutdown; methods should not block")
	}
}

// sendToEngine is the send function for the rounds of methods. It makes one attempt on this node,
// and leaves the retries to the callers of the methods.
func (s *store) sendToEngine(
	ctx context.Context, _ string, request *protocol.Request, response *protocol.Response,
) error {
	s.router.Tracer().Inject(ctx, request)
	request.ForClient = policy.IsForClient(ctx)
	in := newLocalIncoming(request)
	s.startSpan(in, trace.SpanKindInternal) // The metrics count the calls of the method instead.
	s.runLocal(ctx, in, response)
	return nil
}
