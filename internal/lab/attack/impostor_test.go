//go:build linux

package attack

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

// An impostor listens at JoinAddr, over both plain HTTP and TLS, and demands authentication. The
// joining node must not send its credentials, and must not store a cluster ID. It must join normally once
// JoinAddr points to a real member.
func TestJoin_DoesNotSendTokenToImpostor(t *testing.T) {
	forBothCredentials(t, func(t *testing.T, c *credentials) {
		testJoinDoesNotSendTokenToImpostor(t, newSecureCluster(t, c, 2, "AUTH_READS=true"))
	})
	t.Run("insecure", func(t *testing.T) {
		s := newCluster(t, 2, "INSECURE=true", "AUTH_READS=true", "AUTH_TOKEN="+rand.Text())
		testJoinDoesNotSendTokenToImpostor(t, s)
	})
}

func testJoinDoesNotSendTokenToImpostor(t *testing.T, s *testCluster) {
	fake := s.startImpostor(s.attackerHost(), access.TokenChallenge, s.unrelated().nodeListener())
	first, joiner := s.nodes[0], s.nodes[1]
	joiner.Setenv("JOIN_ADDR", fake.addr)
	must(t, joiner.Start())
	for range 3 { // the node keeps retrying
		fake.awaitVisit()
	}
	must(t, joiner.Kill())
	fake.checkLearnedNothing()
	b, err := os.ReadFile(joiner.DataPath("identity.json"))
	if err != nil || strings.Contains(string(b), "cluster_id") {
		t.Errorf("identity.json = %s, %v; want no cluster ID", b, err)
	}
	joiner.Setenv("JOIN_ADDR", first.Addr(cluster.HTTP))
	s.form()
}

// The CLI and the Go client are given the address of an impostor, which asks for the token exactly as a node does.
// It has a node's certificate from another authority, or a client's certificate from the right one.
func TestClients_SendNothingToImpostor(t *testing.T) {
	forBothCredentials(t, testClientsSendNothingToImpostor)
}

func testClientsSendNothingToImpostor(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 1, "AUTH_READS=true")
	ca, token := "--ca="+c.path("ca.pem"), "--token-file="+c.path("token")
	cliFlags := [][]string{{ca, token}}
	goOptions := [][]client.Option{
		{client.WithCertificates(c.path("ca.pem"), "", "", ""), client.WithAuthToken(c.token)},
	}
	if c.secret != "" {
		secretFile := "--secret-file=" + c.path("secret")
		cliFlags = append(cliFlags, []string{secretFile}, []string{secretFile, token})
		goOptions = append(goOptions, []client.Option{client.WithSecret(c.secret)})
	}
	asClient := &tls.Config{Certificates: []tls.Certificate{c.clientCertificate("impostor", "")}}
	for _, listen := range []listenerWrapper{
		c.unrelated().nodeListener(),
		func(l net.Listener) net.Listener { return tls.NewListener(l, asClient) },
	} {
		fake := s.startImpostor(s.attackerHost(), access.TokenChallenge, listen)
		for _, flags := range cliFlags {
			for _, addr := range []string{fake.addr, "http://" + fake.addr} {
				if _, err := runCLI(t, append([]string{"status", "--addr", addr}, flags...)...); err == nil {
					t.Errorf("the CLI with %v has accepted the impostor at %s", flags, addr)
				}
			}
		}
		fake.awaitVisit()
		fake.checkLearnedNothing()
		for _, options := range goOptions {
			fake := s.startImpostor(s.attackerHost(), access.TokenChallenge, listen)
			s.dialTable([]string{fake.addr}, options...)
			fake.awaitVisit()
			fake.awaitVisit()
			fake.checkLearnedNothing()
		}
	}

	// The same settings work with a node.
	addr := s.nodes[0].Addr(cluster.HTTP)
	for _, flags := range cliFlags {
		mustRunCLI(t, append([]string{"status", "--addr", addr}, flags...)...)
	}
	for _, options := range goOptions {
		must(t, s.dialTable([]string{addr}, options...).Set(s.ctx, "k", "v"))
	}

	// An impostor does notice a token, if the user allows the CLI to send it in the clear.
	fake := s.startImpostor(s.attackerHost(), access.TokenChallenge, c.unrelated().nodeListener())
	if _, err := runCLI(t, "status", "--addr", fake.addr, token, "--token-in-clear"); err == nil ||
		!strings.Contains(fake.received(), c.token) {
		t.Errorf("control: %v, and the impostor has received %q; want an error and the token", err, fake.received())
	}
}

// A node crashes, and another server gets its address. Neither a client that has used the node nor a new one sends it
// the token. Plain HTTP protects only from accidents, so without a secret that server does not imitate a node.
func TestSuccessor_GetsNoToken(t *testing.T) {
	forBothCredentials(t, testSuccessorGetsNoToken)
}

func testSuccessorGetsNoToken(t *testing.T, c *credentials) {
	s := startSecureCluster(t, c, 3, "AUTH_READS=true")
	s.waitVoters()
	crashed := s.nodes[1]
	seeds := []string{crashed.Addr(cluster.HTTP)}
	table := s.dialTable(seeds, s.withToken(c.token)...)
	writeEverywhere := func() {
		for i := range 64 {
			must(t, table.Set(s.ctx, fmt.Sprint("k", i), "v"))
		}
	}
	writeEverywhere()
	challenge, listen := access.TokenChallenge, c.unrelated().nodeListener()
	must(t, crashed.Kill())
	if c.secret == "" {
		challenge = `Bearer realm="another program"`
	}
	successor := s.startImpostor(crashed.Host, challenge, listen)
	writeEverywhere()
	s.dialTable(seeds, s.withToken(c.token)...)
	for range 3 {
		successor.awaitVisit()
	}
	successor.checkLearnedNothing()
}

type listenerWrapper func(net.Listener) net.Listener

// nodeListener returns a function that makes a listener accept plain HTTP, and TLS with a node's certificate.
func (c *credentials) nodeListener() listenerWrapper {
	store := c.nodeStore("node-1")
	return func(l net.Listener) net.Listener { return store.Listener(l, true, false) }
}

// impostor is an HTTP server that poses as a node. It records the requests and responds with 401.
type impostor struct {
	victim     *testCluster
	addr       string
	challenge  string        // the header WWW-Authenticate
	connClosed chan struct{} // receives one value per closed connection, unless it is full

	mu       sync.Mutex
	requests strings.Builder
}

// startImpostor runs an impostor on the API port of a host until the test finishes. addTLS wraps its listener.
func (s *testCluster) startImpostor(h *network.Host, challenge string, addTLS listenerWrapper) *impostor {
	s.t.Helper()
	l, err := h.Listen(s.ctx, "tcp", fmt.Sprint(h.Addr(), ":", s.nodes[0].Ports[cluster.HTTP]))
	must(s.t, err)
	i := &impostor{victim: s, addr: l.Addr().String(), challenge: challenge, connClosed: make(chan struct{}, 100)}
	server := &http.Server{Handler: i, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state != http.StateClosed {
				return
			}
			select {
			case i.connClosed <- struct{}{}:
			default:
			}
		}}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(addTLS(l)) })
	s.t.Cleanup(func() { _ = server.Close(); serving.Wait() })
	return i
}

func (i *impostor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	request, _ := httputil.DumpRequest(r, false) // Only reading a body can fail.
	i.mu.Lock()
	defer i.mu.Unlock()
	i.requests.Write(request)
	w.Header().Set("WWW-Authenticate", i.challenge)
	w.Header().Set("Connection", "close") // Each request thus counts as a visit.
	w.WriteHeader(http.StatusUnauthorized)
}

func (i *impostor) received() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.requests.String()
}

// awaitVisit waits until one more connection to the impostor has ended.
func (i *impostor) awaitVisit() {
	i.victim.t.Helper()
	select {
	case <-i.connClosed:
	case <-i.victim.ctx.Done():
		i.victim.t.Fatal("timed out waiting for a connection to the impostor")
	}
}

func (i *impostor) checkLearnedNothing() {
	i.victim.t.Helper()
	requests := i.received()
	if strings.Contains(requests, "Authorization") || len(findSecrets(requests, i.victim.confidential())) > 0 {
		i.victim.t.Errorf("the impostor has received credentials: %q", requests)
	}
}
