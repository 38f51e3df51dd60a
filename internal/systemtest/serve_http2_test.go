package systemtest

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

// serveTLS runs the server on a node with mutual TLS. The returned function creates a transport whose certificate has
// a role that may read the table "notes" over four connections.
func serveTLS(t *testing.T, server *http.Server) (newTransport func() *http.Transport) {
	files := certstest.New(t, nodeID(0))
	c := newOwnerCluster(t, 1, noSetup, func(i int, o *clusterkit.Options) {
		o.Security.TLS = files.TLS(nodeID(i), clusterkit.HTTPSMutual)
		o.Security.AuthToken = "operator-token-0123456789abcdef01234567"
		o.Security.Roles = []clusterkit.ClientRole{{
			Name: "reader", Grants: []clusterkit.Grant{{Table: "notes"}},
			Limits: clusterkit.ClientLimits{Connections: 4},
		}}
	})
	listener, err := c.Network(0).Listen("10.0.0.1:443")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = c.Node(0).Serve(server, listener) }()
	t.Cleanup(func() { _ = server.Close() })
	ca, cert, key := files.Paths(files.IssueRole(t, "reader"))
	config, err := clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
	if err != nil {
		t.Fatal(err)
	}
	return func() *http.Transport {
		transport := &http.Transport{
			TLSClientConfig: config.Clone(), ForceAttemptHTTP2: true,
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return c.Network(0).DialContext(ctx, addr)
			},
		}
		t.Cleanup(transport.CloseIdleConnections)
		return transport
	}
}

func sendTLS(t *testing.T, transport *http.Transport, method, path string) reply {
	request, err := http.NewRequestWithContext(t.Context(), method, "https://10.0.0.1"+path, nil)
	if err != nil {
		return readReply(nil, err)
	}
	return readReply(transport.RoundTrip(request))
}

// serveNotes checks the client's role, takes a second, and responds with the protocol.
func serveNotes(w http.ResponseWriter, r *http.Request) {
	if err := clusterkit.CheckAccess(r.Context(), "notes", "k", r.Method != http.MethodGet); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	time.Sleep(time.Second)
	fmt.Fprint(w, r.Proto, " ", r.TLS.NegotiatedProtocol)
}

func TestServe_SpeaksHTTP2WithRolesAndLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		server := &http.Server{Handler: http.HandlerFunc(serveNotes), Protocols: new(http.Protocols)}
		server.Protocols.SetHTTP2(true)
		newTransport := serveTLS(t, server)
		first := newTransport()
		wantReply(t, sendTLS(t, first, "PUT", "/"), 403, "may not write")
		for range 3 {
			wantReply(t, sendTLS(t, newTransport(), "GET", "/"), 200, "HTTP/2.0 h2")
		}
		wantReply(t, sendTLS(t, newTransport(), "GET", "/"), 429, "connections")

		// The calls on one connection count once, and Shutdown waits for them.
		replies := make(chan reply, 10)
		for range cap(replies) {
			go func() { replies <- sendTLS(t, first, "GET", "/") }()
		}
		time.Sleep(time.Second / 2)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		for range cap(replies) {
			wantReply(t, <-replies, 200, "HTTP/2.0 h2")
		}
	})
}

func TestServe_OffersOnlyTheProtocolsOfTheServer(t *testing.T) {
	var onlyHTTP1, unencryptedHTTP2 http.Protocols
	onlyHTTP1.SetHTTP1(true)
	unencryptedHTTP2.SetUnencryptedHTTP2(true)
	for name, tc := range map[string]struct {
		protocols *http.Protocols
		want      string
	}{
		"default":            {nil, "HTTP/1.1 http/1.1"},
		"empty set":          {new(http.Protocols), "HTTP/1.1 http/1.1"},
		"HTTP/1":             {&onlyHTTP1, "HTTP/1.1 http/1.1"},
		"unencrypted HTTP/2": {&unencryptedHTTP2, "HTTP/2.0 h2"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				server := &http.Server{Handler: http.HandlerFunc(serveNotes), Protocols: tc.protocols}
				newTransport := serveTLS(t, server)
				wantReply(t, sendTLS(t, newTransport(), "GET", "/"), 200, tc.want)

				// A client can also begin to speak HTTP/2 although the handshake has not offered it.
				insistent := newTransport()
				dialPlain, config := insistent.DialContext, insistent.TLSClientConfig
				insistent.Protocols, insistent.TLSClientConfig = &unencryptedHTTP2, nil
				insistent.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := dialPlain(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return struct{ net.Conn }{tls.Client(conn, config)}, nil
				}
				got := readReply((&http.Client{Transport: insistent}).Get("http://10.0.0.1:443"))
				if isServed := got.status == http.StatusOK; isServed != strings.HasSuffix(tc.want, "h2") {
					t.Errorf("HTTP/2 without an offer got %+v", got)
				}
			})
		})
	}
}
