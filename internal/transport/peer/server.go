package peer

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// callerTimeout is how long a caller may take to read a response and to send its next request. It exceeds
// idleConnTimeout, so that the server does not close a connection that the caller is about to use.
var callerTimeout = netutil.TimeoutForSize(10*time.Second+idleConnTimeout, callLimits.ReceiveBytes)

// methodHistory is unknown to release 0.1.0, which responds with topology.ErrInvalid.
const methodHistory = "history"

// Server serves RPCs on the cluster port.
type Server struct {
	port    *Port
	handler Handler
	logger  *slog.Logger
}

// NewServer returns a server that passes the port's RPCs to h.
func NewServer(p *Port, h Handler, logger *slog.Logger) *Server {
	return &Server{port: p, handler: h, logger: logger}
}

// Run serves until ctx is canceled or the port is closed. It then closes every connection, and waits for the handler.
// Callers with an RPC in flight get topology.ErrUnknown.
func (s *Server) Run(ctx context.Context) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	streams := s.port.Streams(Calls)
	context.AfterFunc(ctx, func() { _ = streams.Close() })
	for {
		conn, err := streams.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		serving.Go(func() { s.serve(ctx, conn) })
	}
}

// serve serves the RPCs of one connection. It keeps reading during each, and so notices when the caller disconnects.
func (s *Server) serve(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(s.port.withCaller(ctx, conn))
	timeout := time.AfterFunc(callerTimeout, cancel)
	defer timeout.Stop()
	var call sync.WaitGroup
	defer call.Wait()
	defer cancel()
	messages := netutil.OpenJSONStream(ctx, conn, callLimits)
	defer messages.Close()
	for {
		var request callRequest
		if err := messages.Receive(&request); err != nil {
			return // The caller reports the missing response, if it expects one.
		}
		call.Wait()
		timeout.Stop()
		call.Go(func() {
			response := s.respond(ctx, request)
			timeout.Reset(callerTimeout)
			if messages.Send(response) != nil {
				cancel()
			}
		})
	}
}

// respond performs one RPC. A panic fails only that RPC, because the caller would repeat it on each new leader.
func (s *Server) respond(ctx context.Context, request callRequest) (response callResponse) {
	err := guard.Call(func() error {
		result, err := s.dispatch(ctx, request)
		if err == nil && result != nil {
			response.Result, err = json.Marshal(result)
		}
		return err
	})
	if guard.FaultOf(err) != nil {
		s.logger.Error("serving a call of another node failed", "method", request.Method, "error", guard.WithStack(err))
		err = fsm.OutcomeUnknown.Errorf("%w", err)
	}
	if err != nil {
		response.Error = new(encodeError(err))
	}
	return response
}

// dispatch calls the method of the handler that a request names.
func (s *Server) dispatch(ctx context.Context, r callRequest) (any, error) {
	h := s.handler
	switch r.Method {
	case methodPropose:
		return withArgument(r, func(p proposal) (any, error) {
			// An older format is readable for the sake of stored entries. Its sender must not take part.
			if p.Format < version.FirstCluster {
				return nil, fsm.OutcomeInvalid.Errorf("this node's build has cluster version %d, and the leader runs "+
					"ClusterKit %s: start every node with that release, on its own DataDir", p.Format, version.Release)
			}
			e, err := fsm.DecodeEntry(append([]byte{p.Format}, p.Entry...))
			if err != nil {
				return nil, fsm.OutcomeInvalid.Errorf("%w", err)
			}
			return h.Propose(ctx, e)
		})
	case methodCrash:
		return withArgument(r, func(crash topology.CrashReport) (any, error) { return nil, h.Crash(ctx, crash) })
	case methodWait:
		return withArgument(r, func(version uint64) (any, error) { return nil, h.WaitVersion(ctx, version) })
	case methodServing:
		return withArgument(r, func(serving ServingRequest) (any, error) { return nil, h.WaitServing(ctx, serving) })
	case methodFailover:
		return withArgument(r, func(id failover.ID) (any, error) { return h.FailoverTiming(ctx, id) })
	case methodHistory:
		return h.FailoverHistory(), nil
	case methodIdentity:
		return withArgument(r, s.identity)
	case methodCompare:
		return withArgument(r, func(fork string) (any, error) { return h.Compare(fork), nil })
	case methodReplaced:
		return withArgument(r, func(asker Registration) (any, error) { return h.IsReplaced(asker), nil })
	case methodLoad:
		return h.TakeLoad(), nil
	case methodSummary:
		return h.LoadSummary()
	}
	return nil, fsm.OutcomeInvalid.Errorf("unknown method %.40q: compare the nodes' releases", r.Method)
}

// withArgument decodes the argument of a request, and passes it to call.
func withArgument[T any](r callRequest, call func(T) (any, error)) (any, error) {
	var argument T
	if err := json.Unmarshal(r.Argument, &argument); err != nil {
		return nil, fsm.OutcomeInvalid.Errorf("cannot decode the argument of %q: %w", r.Method, err)
	}
	return call(argument)
}

// identity returns this node's identity and echoes the request's padding.
func (s *Server) identity(padding []byte) (any, error) {
	return struct {
		Identity
		Padding []byte `json:"padding"`
	}{s.handler.Identity(), padding[:min(len(padding), paddingBytes)]}, nil
}
