package http

import (
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// serveStreamUpgrade serves POST /streams. It hijacks the connection and passes it to the application.
func (h *Handler) serveStreamUpgrade(w http.ResponseWriter, r *http.Request) error {
	if err := checkUpgrade(r, streams.Upgrade); err != nil {
		return err
	}
	conn, err := h.switchProtocols(w, r, streams.Upgrade)
	if conn != nil {
		h.node.AcceptStream(conn)
	}
	return err
}

// checkUpgrade returns an error unless the request asks for an upgrade to the protocol.
func checkUpgrade(r *http.Request, protocol string) error {
	if !strings.EqualFold(r.Header.Get("Upgrade"), protocol) {
		return codeBadRequest.errorf("missing upgrade header: send Connection: Upgrade and Upgrade: %s, "+
			"and configure proxies to pass both on", protocol)
	}
	return nil
}

// switchProtocols hijacks the connection and confirms the upgrade. The caller must close the connection.
// If the client has disconnected, both results are nil.
func (h *Handler) switchProtocols(w http.ResponseWriter, r *http.Request, protocol string) (net.Conn, error) {
	// From here on the connection counts as a stream, even if its client is an operator.
	client := access.FromContext(r.Context())
	connOf(r).limit.Release()
	release, err := client.Connect()
	if err != nil {
		return nil, refuseConnection(w, err)
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		release()
		return nil, errCannotHijack
	}
	if rec, ok := w.(*statusRecorder); ok {
		rec.status = http.StatusSwitchingProtocols
	}
	// The server may have read past the request. Those bytes belong to the stream.
	if n := buffered.Reader.Buffered(); n > 0 {
		readAhead, _ := buffered.Peek(n) // cannot fail: the bytes are buffered
		conn = netutil.WithPrefix(conn, readAhead)
	}
	conn = client.WrapConn(conn, release)
	const response = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n"
	if _, err := fmt.Fprintf(conn, response, protocol); err != nil {
		_ = conn.Close()
		return nil, nil
	}
	return conn, nil
}

var errCannotHijack = codeNotImplemented.errorf("application streams need a direct HTTP/1.1 connection to the " +
	"node's own HTTPAddr")
