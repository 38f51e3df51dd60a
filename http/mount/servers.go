package mount

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Servers is the set of the application's servers on one node. The zero value is empty.
// It is safe for concurrent use.
type Servers struct {
	mu      sync.Mutex
	serving []*appServer
	// abort closes the connections that remain. It is nil until CloseListeners, after which no server starts.
	abort     context.CancelFunc
	shutdowns sync.WaitGroup
}

// servedHandler marks the handler of a server that belongs to a node.
type servedHandler struct{ http.Handler }

// CheckUnusedServer returns topology.ErrInvalid if httpServer has been passed to [Servers.Serve] on any node.
func CheckUnusedServer(httpServer *http.Server) error {
	if _, isServed := httpServer.Handler.(servedHandler); isServed {
		return fmt.Errorf("%w: the server has been passed to Run or Serve before: create a new http.Server",
			topology.ErrInvalid)
	}
	return nil
}

// Serve runs httpServer on a [Listener], until it fails or is shut down. It wraps httpServer.ConnState and
// httpServer.Handler, which must not be nil. After CloseListeners, it closes l and returns http.ErrServerClosed.
func (s *Servers) Serve(httpServer *http.Server, l net.Listener) error {
	httpServer.Handler = servedHandler{httpServer.Handler}
	if !s.add(newAppServer(httpServer)) {
		_ = l.Close()
		return http.ErrServerClosed
	}
	return httpServer.Serve(l)
}

func (s *Servers) add(added *appServer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.abort != nil {
		return false
	}
	s.serving = append(s.serving, added)
	return true
}

// CloseListeners makes the servers refuse new connections, and close the others once they are idle. It does not wait
// for requests. A server that the application has shut down is left to the application.
func (s *Servers) CloseListeners() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.abort != nil {
		return
	}
	ctx, abort := context.WithCancel(context.Background()) //#nosec G118 -- Shutdown calls it if that is needed
	s.abort = abort
	for _, server := range s.serving {
		// Each call of http.Server.Shutdown runs the functions of RegisterOnShutdown again, so there is only one.
		if !server.isShuttingDown() {
			s.shutdowns.Go(func() { server.shutDown(ctx) })
			<-server.shuttingDown
		}
	}
}

// Shutdown calls CloseListeners, and waits until the connections are closed. When ctx is done, it closes them itself.
func (s *Servers) Shutdown(ctx context.Context) {
	s.CloseListeners()
	defer context.AfterFunc(ctx, s.abort)()
	s.shutdowns.Wait()
}

// appServer is an http.Server whose shutdown does not wait for the connections that have never sent a request.
//
// net/http waits five seconds for such a connection, although it would no longer serve a request on it.
// An http.Transport leaves one in its pool whenever another connection becomes free while it dials.
type appServer struct {
	http *http.Server
	// shuttingDown is closed once http.Server.Shutdown has closed the listeners.
	shuttingDown chan struct{}

	mu     sync.Mutex
	unused map[net.Conn]struct{} // nil after the shutdown has begun
}

func newAppServer(httpServer *http.Server) *appServer {
	s := &appServer{http: httpServer, shuttingDown: make(chan struct{}), unused: make(map[net.Conn]struct{})}
	connState := httpServer.ConnState
	httpServer.ConnState = func(conn net.Conn, state http.ConnState) {
		if !s.track(conn, state) {
			_ = conn.Close()
		}
		if httpServer.Protocols == nil || !httpServer.Protocols.UnencryptedHTTP2() {
			ConnState(conn, state)
		}
		if connState != nil {
			connState(conn, state)
		}
	}
	httpServer.RegisterOnShutdown(sync.OnceFunc(s.beginShutdown))
	return s
}

// track records the state of a connection. It reports false for a new connection that arrives during the shutdown.
func (s *appServer) track(conn net.Conn, state http.ConnState) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case state != http.StateNew:
		delete(s.unused, conn)
	case s.unused == nil:
		return false
	default:
		s.unused[conn] = struct{}{}
	}
	return true
}

// beginShutdown closes the unused connections.
func (s *appServer) beginShutdown() {
	s.mu.Lock()
	unused := s.unused
	s.unused = nil
	s.mu.Unlock()
	close(s.shuttingDown)
	for conn := range unused {
		_ = conn.Close()
	}
}

func (s *appServer) isShuttingDown() bool {
	select {
	case <-s.shuttingDown:
		return true
	default:
		return false
	}
}

// shutDown waits for the requests in flight, and closes their connections when ctx is done.
func (s *appServer) shutDown(ctx context.Context) {
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close() // Its only error is that of a listener, and those are closed.
	}
}
