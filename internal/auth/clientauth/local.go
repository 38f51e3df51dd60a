package clientauth

import (
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
)

var errRemoteNode = errors.New("the node is on another machine")

// NewLocalTransport returns a copy of t that runs the handshake of package localauth on every new connection. The
// copy refuses to connect to other machines. t.DialContext must be set.
func NewLocalTransport(t *http.Transport) *http.Transport {
	t = t.Clone()
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if !localauth.IsSameHost(conn) {
			return nil, errors.Join(errRemoteNode, conn.Close())
		}
		return conn, localauth.Authenticate(ctx, conn)
	}
	return t
}
