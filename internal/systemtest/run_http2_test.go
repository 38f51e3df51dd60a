package systemtest

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

const (
	plainAddr = "127.0.0.1:9080"
	plainURL  = "http://" + plainAddr
	// http2Greeting is what a client sends first: the preface, and an empty SETTINGS frame.
	http2Greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
)

// runPlain runs the server at plainAddr on a ready node without TLS. The server responds with the request's protocol.
func runPlain(t *testing.T, server *http.Server) (program, clusterkit.Network) {
	t.Helper()
	ck, network := newLoneNode(t, nil)
	server.Addr = plainAddr
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) })
	p := startProgram(ck, server)
	if err := ck.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return p, network
}

// plainClient returns a client that speaks only the given major version of HTTP.
func plainClient(t *testing.T, network clusterkit.Network, version int) *http.Client {
	var protocols http.Protocols
	protocols.SetHTTP1(version == 1)
	protocols.SetUnencryptedHTTP2(version == 2)
	client := clientOn(network)
	client.Transport.(*http.Transport).Protocols = &protocols
	t.Cleanup(client.CloseIdleConnections)
	return client
}

func TestRun_AcceptsPlainHTTP2UnlessTheServerChooses(t *testing.T) {
	var withoutPlainHTTP2 http.Protocols
	withoutPlainHTTP2.SetHTTP1(true)
	withoutPlainHTTP2.SetHTTP2(true)
	noNextProto := map[string]func(*http.Server, *tls.Conn, http.Handler){}
	for name, tc := range map[string]struct {
		server    *http.Server
		wantHTTP2 bool
	}{
		"default":            {&http.Server{}, true},
		"own Protocols":      {&http.Server{Protocols: &withoutPlainHTTP2}, false},
		"empty TLSNextProto": {&http.Server{TLSNextProto: noNextProto}, false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, network := runPlain(t, tc.server)
				wantReply(t, readReply(plainClient(t, network, 1).Get(plainURL)), 200, "HTTP/1.1")
				got := readReply(plainClient(t, network, 2).Get(plainURL))
				if tc.wantHTTP2 {
					wantReply(t, got, 200, "HTTP/2.0")
				} else if got.status == http.StatusOK {
					t.Errorf("the server has accepted plain HTTP/2: %+v", got)
				}
			})
		})
	}
}

// Mount shares the server of the node's API and its protocol.
func TestMount_RefusesPlainHTTP2(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck, network := newLoneNode(t, nil)
		ck.Mount(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		if err := ck.Start(); err != nil {
			t.Fatal(err)
		}
		const url = "http://127.0.0.1:8080/mounted"
		wantReply(t, readReply(plainClient(t, network, 1).Get(url)), 200, "")
		if got := readReply(plainClient(t, network, 2).Get(url)); got.status == http.StatusOK {
			t.Errorf("the node's address has accepted plain HTTP/2: %+v", got)
		}
	})
}

func TestRun_PlainHTTP2AvoidsNoCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, network := runPlain(t, new(http.Server))
		post := func(client *http.Client, host string, header http.Header) reply {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, plainURL, nil)
			if err != nil {
				t.Fatal(err)
			}
			request.Host, request.Header = host, header
			return readReply(client.Do(request))
		}
		client := plainClient(t, network, 2)
		wantReply(t, post(client, plainAddr, http.Header{"Origin": {plainURL}}), 200, "HTTP/2.0")
		wantReply(t, post(client, plainAddr, http.Header{"Origin": {"http://other.example"}}), 403, "TrustedOrigins")
		wantReply(t, post(client, "other.example", nil), 421, "")

		// After an upgrade, a proxy would pass on the client's further requests without checking them.
		upgrade := http.Header{"Connection": {"Upgrade, HTTP2-Settings"}, "Upgrade": {"h2c"}, "Http2-Settings": {""}}
		wantReply(t, post(plainClient(t, network, 1), plainAddr, upgrade), 200, "HTTP/1.1")
	})
}

func TestRun_PlainHTTP2KeepsNoUnusedConnectionOpen(t *testing.T) {
	const headerTimeout, idleTimeout = 5 * time.Second, time.Minute
	for name, tc := range map[string]struct {
		sends      string
		stops      bool
		wantClosed time.Duration // net/http may take another second, in which the client can read the GOAWAY frame
	}{
		"silent":                 {wantClosed: headerTimeout},
		"half a preface":         {sends: http2Greeting[:14], wantClosed: headerTimeout},
		"idle":                   {sends: http2Greeting, wantClosed: idleTimeout},
		"half a preface at stop": {sends: http2Greeting[:14], stops: true},
		"idle at stop":           {sends: http2Greeting, stops: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				p, network := runPlain(t, &http.Server{ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout})
				conn, err := network.DialContext(t.Context(), plainAddr)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				start := time.Now()
				_ = conn.SetDeadline(start.Add(2 * idleTimeout))
				fmt.Fprint(conn, tc.sends)
				// The server reads the bytes above while it serves this request.
				wantReply(t, readReply(plainClient(t, network, 2).Get(plainURL)), 200, "HTTP/2.0")
				if tc.stops {
					p.signal()
					p.wantExit(t, nil)
				}
				_, _ = io.Copy(io.Discard, conn)
				if got := time.Since(start).Round(time.Second); got < tc.wantClosed || got > tc.wantClosed+time.Second {
					t.Errorf("the connection closed after %v, want %v", got, tc.wantClosed)
				}
			})
		})
	}
}
