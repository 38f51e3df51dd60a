package serve

import (
	"net"
	"net/http"
	"sync"
)

// CloseUnusedOnShutdown makes server.Shutdown close the connections that have not sent a request.
// It sets server.ConnState, so call it before the server starts.
//
// Shutdown otherwise waits up to five seconds for such a connection, although it would no longer
// serve a request on it. An http.Transport leaves one in its pool whenever another connection
// becomes free while it dials.
func CloseUnusedOnShutdown(server *http.Server) {
	var (
		mu           sync.Mutex
		unused       = make(map[net.Conn]struct{})
		shuttingDown bool
	)
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case state != http.StateNew:
			delete(unused, conn)
		case shuttingDown:
			_ = conn.Close()
		default:
			unused[conn] = struct{}{}
		}
	}
	server.RegisterOnShutdown(func() {
		mu.Lock()
		defer mu.Unlock()
		shuttingDown = true
		for conn := range unused {
			_ = conn.Close()
		}
	})
}
