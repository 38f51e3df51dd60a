package nodetest

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// Serve serves handler on the host of a simulated node until the test finishes, with HTTP/1.1 or with unencrypted
// HTTP/2. It returns the server's URL, and a client on the same host.
func Serve(
	t *testing.T, ck *clusterkit.ClusterKit, network clusterkit.Network, handler http.Handler, http2 bool,
) (string, *http.Client) {
	t.Helper()
	host, _, _ := net.SplitHostPort(ck.Snapshot().Node(ck.GetMyNodeID()).IP)
	listener, err := network.Listen(net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	var protocols http.Protocols
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	server := &httptest.Server{
		Listener: listener,
		Config:   &http.Server{Handler: handler, Protocols: &protocols, ReadHeaderTimeout: time.Minute},
	}
	server.Start()
	t.Cleanup(func() { _ = server.Config.Close() })
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return network.DialContext(ctx, addr) }
	return server.URL, &http.Client{Transport: &http.Transport{DialContext: dial, Protocols: &protocols}}
}
