package peer

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/failover"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/timelimit"
)

const (
	pathPropose  = "/propose"
	pathCrash    = "/crash"
	pathWait     = "/wait"
	pathIdentity = "/identity"
	pathServing  = "/serving"
	pathFailover = "/failover"
	pathLoad     = "/load"
	pathSummary  = "/load/summary"

	// maxBody limits the body of a request or response. Other nodes propose single commands or a limited number of
	// acknowledgements, never rebalancing plans. The largest proposal holds one value of the replicated metadata in
	// base64, which takes 4 bytes for every 3. The additional 256 KiB leave room for the rest of the entry.
	maxBody = topology.MaxDataValue/3*4 + 256<<10
)

// Server serves RPCs on the cluster port.
type Server struct {
	handler Handler
	http    *http.Server
	streams net.Listener
}

// NewServer returns a server that passes the port's RPCs to h.
func NewServer(p *Port, h Handler, logger *slog.Logger) *Server {
	s := &Server{handler: h, streams: p.Streams(Calls)}
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathPropose, jsonHandler(s.propose))
	mux.HandleFunc("POST "+pathCrash, jsonHandler(s.crash))
	mux.HandleFunc("GET "+pathWait, jsonHandler(s.wait))
	mux.HandleFunc("POST "+pathIdentity, jsonHandler(s.identity))
	mux.HandleFunc("POST "+pathServing, jsonHandler(s.serving))
	mux.HandleFunc("POST "+pathFailover, jsonHandler(s.failover))
	mux.HandleFunc("POST "+pathLoad, jsonHandler(s.takeLoad))
	mux.HandleFunc("GET "+pathSummary, jsonHandler(s.loadSummary))
	s.http = &http.Server{
		Handler:           mux,
		ConnContext:       p.withCaller,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       timelimit.ForSize(10*time.Second, maxBody),
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    8 << 10,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	return s
}

// Run serves until ctx is canceled or the port is closed, and then closes every connection. Callers
// with an RPC in flight get topology.ErrUnknown.
func (s *Server) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = s.http.Close() })
	defer stop()
	defer func() { _ = s.http.Close() }() // closes the connections if the listener closed first
	err := s.http.Serve(s.streams)
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (s *Server) propose(w http.ResponseWriter, r *http.Request) (any, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil {
		return nil, err
	}
	e, err := fsm.DecodeEntry(body)
	if err != nil {
		return nil, fsm.OutcomeInvalid.Errorf("%w", err)
	}
	return s.handler.Propose(r.Context(), e)
}

func (s *Server) crash(w http.ResponseWriter, r *http.Request) (any, error) {
	var c fsm.CrashReport
	if err := decodeRequest(w, r, &c); err != nil {
		return nil, err
	}
	return nil, s.handler.Crash(r.Context(), c)
}

func (s *Server) serving(w http.ResponseWriter, r *http.Request) (any, error) {
	var request ServingRequest
	if err := decodeRequest(w, r, &request); err != nil {
		return nil, err
	}
	return nil, s.handler.WaitServing(r.Context(), request)
}

func (s *Server) failover(w http.ResponseWriter, r *http.Request) (any, error) {
	var id failover.ID
	if err := decodeRequest(w, r, &id); err != nil {
		return nil, err
	}
	return s.handler.FailoverTiming(r.Context(), id)
}

func (s *Server) takeLoad(http.ResponseWriter, *http.Request) (any, error) {
	return s.handler.TakeLoad(), nil
}

func (s *Server) loadSummary(http.ResponseWriter, *http.Request) (any, error) {
	return s.handler.LoadSummary()
}

// decodeRequest decodes a JSON body into v. It reads the whole body, because the HTTP server notices only after that
// when the caller disconnects.
func decodeRequest(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if err != nil {
		return err
	}
	return json.Unmarshal(body, v)
}

func (s *Server) wait(_ http.ResponseWriter, r *http.Request) (any, error) {
	version, err := strconv.ParseUint(r.URL.Query().Get("version"), 10, 64)
	if err != nil {
		return nil, err
	}
	return nil, s.handler.WaitVersion(r.Context(), version)
}

// identity returns this node's identity and echoes the request's padding.
func (s *Server) identity(w http.ResponseWriter, r *http.Request) (any, error) {
	padding, err := io.ReadAll(http.MaxBytesReader(w, r.Body, paddingBytes))
	return struct {
		Identity
		Load []byte `json:"load"`
	}{s.handler.Identity(), padding}, err
}

// jsonHandler adapts an RPC method to HTTP. It sends the result as JSON, or an error as a wireError
// with status 409.
func jsonHandler(call func(http.ResponseWriter, *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v, err := call(w, r)
		w.Header().Set("Content-Type", "application/json")
		if err != nil {
			w.WriteHeader(http.StatusConflict)
			v = encodeError(err)
		}
		_ = json.NewEncoder(w).Encode(v) // a write error means that the caller has disconnected
	}
}
