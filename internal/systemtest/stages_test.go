package systemtest

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
)

// port is a way into node 0 for a client without credentials.
//
// Each has a budget of 16 KiB for each connection that it allows. A stage that holds more charges the excess, and the
// listener then evicts connections. For example, a handshake of 72 KiB is charged 4 × 64 KiB, so the API keeps 120 of
// them instead of 2,048. The limits are lower if the process may open few files.
type port struct {
	name  string
	addr  string
	conns int
}

var (
	apiPort = port{"API", "10.0.0.1:8080", 2048}
	// tunnelPort is the API behind another node. That node has authenticated the client, but this one has not.
	tunnelPort = port{"tunnel", "10.0.0.2:8080", 2048}
	// mountPort is the API's port after a request for the mounted handler has moved the connection to its pool.
	mountPort   = port{"Mount", "10.0.0.1:8080", 10_000}
	programPort = port{"Serve", "10.0.0.1:9080", 10_000}
	// clusterPort carries Raft, calls, leases, crash links, streams with their RPCs, routes and tunnels. A stream gets
	// to none of them before its caller has authenticated.
	clusterPort = port{"cluster", "10.0.0.1:9001", 1024}
	gossipPort  = port{"gossip", "10.0.0.1:10001", 1024}

	httpPorts = []port{apiPort, tunnelPort, programPort}
	tlsPorts  = []port{apiPort, tunnelPort, programPort, clusterPort}
)

// stages lists every state in which a client that has not authenticated can keep a node waiting.
var stages = []struct {
	name  string
	ports []port
	bound string
	// enter takes a connection to the stage, and leaves it there. The node must charge it at least charge bytes.
	enter  func(conn net.Conn) error
	charge int
	// testedBy replaces enter for a bound that is not a charge. An item is a directory and a test in it.
	testedBy []string
}{
	{
		name: "silence", ports: append([]port{mountPort, gossipPort}, tlsPorts...),
		bound: "the number of connections; 30 s on the API, 5 s on the cluster port, and the timeouts of a program",
		testedBy: []string{
			"internal/transport/connlimit TestListener_EvictsLongestIdle", "http TestListener_HasTheDocumentedLimits",
			"http TestServer_ClosesSlowAndIdleConnections", "internal/transport/peer TestPort_AcceptsPeersDuringFlood",
		},
	},
	{
		name: "first TLS message", ports: tlsPorts, bound: "charged beyond 8 KiB; crypto/tls allows 64 KiB",
		enter: pauseInHello, charge: 4 * (60_000 - 8<<10),
	},
	{
		name: "client certificates", ports: tlsPorts, bound: "charged beyond 8 KiB; crypto/tls allows 256 KiB",
		enter:  func(conn net.Conn) error { return certstest.PauseInCertificate(conn, 200_000) },
		charge: 4 * (200_000 - 8<<10),
	},
	{
		name: "parsed certificates", ports: tlsPorts,
		bound: "each one outside the verified chain is charged; a chain that is not valid ends the connection",
		enter: pauseWithUnusedCertificate, charge: 128 * 3000,
	},
	{
		name: "TLS message after the handshake", ports: append([]port{mountPort}, httpPorts...),
		bound: "charged beyond one record, also during a request; crypto/tls allows 256 KiB",
		enter: pauseInLateMessage, charge: 4 * (160_000 - 17<<10),
	},
	{
		name: "HTTP/1 header", ports: []port{programPort},
		bound: "charged beyond 8 KiB until the program's handler has it; the server's MaxHeaderBytes",
		enter: sending("GET / HTTP/1.1\r\nCookie: " + strings.Repeat("c", 200_000)), charge: 4 * (200_000 - 8<<10),
	},
	{
		name: "HTTP/1 header with many lines", ports: httpPorts,
		bound: "each line counts as 32 more bytes; the API allows 500 lines and 16 KiB",
		enter: sending("GET / HTTP/1.1\r\n" + manyLines), charge: manyLinesCharge,
	},
	{
		name: "HTTP/1 header with many lines in TLS", ports: append([]port{mountPort}, httpPorts...), bound: "the same",
		enter: func(conn net.Conn) error {
			return sending("GET / HTTP/1.1\r\n" + manyLines)(secure(conn))
		},
		charge: manyLinesCharge,
	},
	{
		name: "request in the program's handler", ports: []port{programPort, mountPort},
		bound:    "not charged; the number of connections, the server's MaxHeaderBytes, and the handler's own limits",
		testedBy: []string{"internal/systemtest TestServe_DoesNotChargeTheRequestsInAHandler"},
	},
	{
		name: "body that the program's handler has not read", ports: []port{programPort, mountPort},
		bound: "the header is charged again; net/http discards at most 256 KiB",
		enter: func(conn net.Conn) error {
			header := "PUT /upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n" + manyLines + "\r\n"
			return sending(header)(secure(conn))
		},
		charge: manyLinesCharge,
	},
	{
		name: "HTTP/2", ports: []port{programPort},
		bound: "off unless the program asks for it; then its MaxHeaderBytes times its MaxConcurrentStreams",
		testedBy: []string{
			"internal/systemtest TestServe_OffersOnlyTheProtocolsOfTheServer",
			"internal/systemtest TestServe_LimitsHTTP2Headers",
		},
	},
	{
		name: "request body", ports: []port{apiPort, tunnelPort},
		bound:    "1 KiB is discarded within 10 s; an endpoint that keeps a body first requires credentials",
		testedBy: []string{"http TestHandler_LimitsRequestBodies", "http TestServer_ClosesSlowAndIdleConnections"},
	},
	{
		name: "response", ports: []port{apiPort, tunnelPort},
		bound: "a rate of requests, a send buffer of 128 KiB, and 30 s; an event stream skips to the latest state",
		testedBy: []string{
			"http TestThrottle_LimitsUnauthenticatedClients", "http TestEvents_SlowClientSkipsToLatest",
			"internal/lab/attack TestSlowReaders_MemoryIsBounded",
		},
	},
	{
		name: "local handshake and preamble", ports: []port{apiPort, clusterPort},
		bound: "messages of a fixed size below 100 bytes, within the port's timeout",
		testedBy: []string{
			"internal/auth/localauth TestHandshake_MatchesTheGoldenFiles",
			"internal/transport/peer TestPort_HandshakeTimeout",
			"internal/node TestClusterPort_RejectsUnauthenticatedLoopbackClient",
		},
	},
	{
		name: "TCP stream before decryption", ports: []port{gossipPort},
		bound:    "every byte is charged; 2 MiB and at most 10 s",
		testedBy: []string{"gossip TestLimitStreams_BoundsTotalMemory", "gossip TestTransport_LimitsStreamSize"},
	},
	{
		name: "UDP packet before decryption", ports: []port{gossipPort}, bound: "4 KiB, in a queue of 1,024",
		testedBy: []string{"gossip TestTransport_LimitsPacketSizeAndQueue", "gossip TestGossip_IgnoresUnencryptedPing"},
	},
}

// Each flood has a few more connections than their charges allow, and far fewer than the port's limit.
func TestStages_AreBoundedBeforeAuthentication(t *testing.T) {
	for _, stage := range stages {
		for _, test := range stage.testedBy {
			if !testExists(t, test) {
				t.Errorf("the stage %q relies on %s, which does not exist", stage.name, test)
			}
		}
		if stage.enter == nil {
			continue
		}
		for _, p := range stage.ports {
			t.Run(stage.name+"/"+p.name, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := newExposedCluster(t, 2)
					fit := p.budget() / (16<<10 + stage.charge)
					if open := c.countOpen(c.flood(p, fit+5, stage.enter)); open > fit || open < fit/2 {
						t.Errorf("%d connections are open, want %d to %d; the bound is: %s",
							open, fit/2, fit, stage.bound)
					}
				})
			})
		}
	}
}

func TestServe_DoesNotChargeTheRequestsInAHandler(t *testing.T) {
	for _, p := range []port{programPort, mountPort} {
		t.Run(p.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newExposedCluster(t, 2)
				count := p.budget()/manyLinesCharge + 5 // They would not fit if their headers stayed charged.
				conns := c.flood(p, count, func(conn net.Conn) error {
					defer synctest.Wait()
					header := "POST /upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n" + manyLines + "\r\n"
					return sending(header)(secure(conn))
				})
				if open := c.countOpen(conns); open != count {
					t.Errorf("%d of %d connections are open", open, count)
				}
			})
		})
	}
}

// Together, the bodies have more bytes than would fit if they were charged, and so do the headers.
func TestServe_ChargesNeitherBodiesNorFinishedRequests(t *testing.T) {
	for name, wrap := range map[string]func(net.Conn) net.Conn{
		"TLS": secure, "plaintext": func(conn net.Conn) net.Conn { return conn },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newExposedCluster(t, 1)
				conn := wrap(c.dial(programPort))
				responses, filler := bufio.NewReader(conn), strings.Repeat("c", 500_000)
				send := func(cookie string, body []byte) {
					fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: localhost\r\nCookie: %s\r\n", cookie)
					fmt.Fprintf(conn, "Content-Length: %d\r\n\r\n%s", len(body), body)
					wantReply(t, readReply(http.ReadResponse(responses, nil)), http.StatusOK, fmt.Sprint(len(body)))
				}
				excess := programPort.budget()/connlimit.MemoryPerByte + 1<<20
				for range excess / len(filler) {
					send(filler[:min(len(filler), programPort.budget()/8)], nil)
				}
				send("", bytes.Repeat([]byte("\n"), excess))
			})
		})
	}
}

func TestServe_LimitsHTTP2Headers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		server := &http.Server{
			Handler: http.HandlerFunc(serveNotes), Protocols: new(http.Protocols), MaxHeaderBytes: 16 << 10,
		}
		server.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
		server.Protocols.SetHTTP2(true)
		newTransport := serveTLS(t, server)
		for size, wantServed := range map[int]bool{15 << 10: true, 17 << 10: false} {
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://10.0.0.1/", nil)
			request.Header.Set("Cookie", strings.Repeat("c", size))
			if got := readReply(newTransport().RoundTrip(request)); (got.status == http.StatusOK) != wantServed {
				t.Errorf("a header of %d bytes got %+v", size, got)
			}
		}
	})
}

// The flood comes from the address of the probes and of the restarted node, as it would through a sidecar.
func TestHandshakeFlood_AdmitsProbesAndNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newExposedCluster(t, 3)
		var isOver atomic.Bool
		var floods sync.WaitGroup
		defer floods.Wait()
		defer isOver.Store(true)
		evictions := func(name string) uint64 {
			counters := connlimit.Refusals()
			return counters[connlimit.Refusal{Port: name, Reason: "full"}] +
				counters[connlimit.Refusal{Port: name, Reason: "files"}]
		}
		before := map[string]uint64{"HTTPAddr": evictions("HTTPAddr"), "RaftAddr": evictions("RaftAddr")}
		for _, p := range []port{apiPort, clusterPort} {
			floods.Go(func() {
				for ; !isOver.Load(); time.Sleep(50 * time.Millisecond) {
					if conn, err := c.Network(2).DialContext(t.Context(), p.addr); err == nil {
						_ = certstest.PauseInCertificate(conn, 200_000) // The node may evict it first.
					}
				}
			})
		}
		epochs := func() (sum uint64) {
			for i := range 100 {
				sum += c.partitionOf(fmt.Sprint(i)).Epoch
			}
			return sum
		}
		epochsBefore := epochs()
		for range 5 {
			conn, err := c.Network(2).DialContext(t.Context(), apiPort.addr)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // The probe is now the connection that has been idle longest.
			fmt.Fprint(conn, "GET /ready HTTP/1.1\r\nHost: localhost\r\n\r\n")
			wantReply(t, readReply(http.ReadResponse(bufio.NewReader(conn), nil)), http.StatusOK, "")
		}
		if epochs() != epochsBefore {
			t.Error("a partition has a new primary")
		}
		for name, count := range before {
			if evictions(name) == count {
				t.Errorf("the flood has not filled %s", name)
			}
		}
		c.Kill(2)
		c.Restart(2)
		c.WaitHealthy()
	})
}

func (p port) budget() int { return connlimit.WithinFileLimit(p.conns) * (16 << 10) }

// exposedCluster has a secret. Node 0 also has a mounted handler and a server of its own, which count a body's bytes,
// except that of a PUT.
type exposedCluster struct{ ownerCluster }

var exposedSecret = credential.EncodeSecret([credential.SecretRandomBytes]byte{})

func newExposedCluster(t *testing.T, nodes int) exposedCluster {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			return
		}
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})
	c := newOwnerCluster(t, nodes, func(ck *clusterkit.ClusterKit) { ck.Mount(handler) }, withoutStorage,
		func(i int, o *clusterkit.Options) {
			o.Security = clusterkit.Security{Secret: exposedSecret}
			o.RaftAddr = fmt.Sprintf("10.0.0.%d:9001", i+1)
		})
	listener, err := c.Network(0).Listen(programPort.addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	go func() { _ = c.Node(0).Serve(server, listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return exposedCluster{c}
}

func parseExposedSecret() credential.Secret {
	secrets, err := credential.ParseSecrets(exposedSecret)
	if err != nil {
		panic(err)
	}
	return secrets[0]
}

// dial returns a new connection that counts toward the limit of p. It is a *clientTLS for mountPort.
func (c exposedCluster) dial(p port) net.Conn {
	conn, err := c.Dial(c.t.Context(), p.addr)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.Close() })
	exchange := func(request string, wantStatus int) net.Conn {
		secured := secure(conn)
		fmt.Fprint(secured, request, "Host: localhost\r\n\r\n")
		if response, err := http.ReadResponse(bufio.NewReader(secured), nil); err != nil ||
			response.StatusCode != wantStatus {
			c.t.Fatalf("%s: %+v", p.name, readReply(response, err))
		}
		return secured
	}
	switch p {
	case mountPort:
		return exchange("HEAD /mounted HTTP/1.1\r\n", http.StatusOK)
	case tunnelPort:
		request := fmt.Sprintf("POST %s?node=%s HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: %s\r\n"+
			"Authorization: Bearer %s\r\n",
			streams.TunnelPath, nodeID(0), streams.TunnelUpgrade, parseExposedSecret().Token())
		return struct{ net.Conn }{exchange(request, http.StatusSwitchingProtocols)}
	}
	return conn
}

// flood returns count connections that have entered a stage.
func (c exposedCluster) flood(p port, count int, enter func(net.Conn) error) []net.Conn {
	conns := make([]net.Conn, count)
	for i := range conns {
		conns[i] = c.dial(p)
		if err := enter(conns[i]); errors.Is(err, errOtherCipher) {
			c.t.Skip(err) // The CPU decides this: crypto/tls has no setting for the ciphers of TLS 1.3.
		} else if err != nil {
			c.t.Fatalf("connection %d: %v", i, err)
		}
	}
	return conns
}

// countOpen returns how many connections the node has not closed within 100 ms.
func (c exposedCluster) countOpen(conns []net.Conn) (open int) {
	time.Sleep(100 * time.Millisecond)
	for _, conn := range conns {
		_ = conn.SetReadDeadline(time.Now().Add(time.Microsecond))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			open++
		}
	}
	return open
}

// clientTLS is the TLS connection of a client without a certificate.
type clientTLS struct {
	*tls.Conn
	keyLog *bytes.Buffer
	// records counts the records that the client has sent since the handshake. Each of its writes fits into one.
	records uint64
}

// secure adds TLS to conn, unless it has it.
func secure(conn net.Conn) net.Conn {
	if _, ok := conn.(*clientTLS); ok {
		return conn
	}
	keyLog := new(bytes.Buffer)
	return &clientTLS{keyLog: keyLog, Conn: tls.Client(conn, &tls.Config{
		InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}, KeyLogWriter: keyLog,
	})}
}

func (c *clientTLS) Write(b []byte) (int, error) {
	c.records++
	return c.Conn.Write(b)
}

// manyLines are 490 lines of a header, with 30 bytes each. By default, net/http refuses more than 500.
var manyLines = strings.Repeat("a:"+strings.Repeat("b", 26)+"\r\n", 490)

const manyLinesCharge = 4 * (490*(30+32) - 8<<10)

func sending(text string) func(net.Conn) error {
	return func(conn net.Conn) error {
		_, err := io.WriteString(conn, text)
		return err
	}
}

// The numbers of RFC 8446.
const (
	handshakeRecord, encryptedRecord = 22, 23
	helloMessage, certificateMessage = 1, 11
)

// recordPayloadBytes is the size of the records that these tests build.
const recordPayloadBytes = 10_000

func recordHeader(kind byte, size int) []byte {
	return binary.BigEndian.AppendUint16([]byte{kind, 3, 3}, uint16(size))
}

// unfinishedMessage returns the first size bytes of a longer handshake message, as the payloads of records.
func unfinishedMessage(kind byte, size int) (payloads [][]byte) {
	for range size / recordPayloadBytes {
		payloads = append(payloads, make([]byte, recordPayloadBytes))
	}
	binary.BigEndian.PutUint32(payloads[0], uint32(kind)<<24|uint32(size))
	return payloads
}

func pauseInHello(conn net.Conn) error {
	var records []byte
	for _, payload := range unfinishedMessage(helloMessage, 60_000) {
		records = append(append(records, recordHeader(handshakeRecord, len(payload))...), payload...)
	}
	_, err := conn.Write(records)
	return err
}

// pauseWithUnusedCertificate presents a node's certificate, which is public, and one of 3,000 bytes that no chain
// needs. The handshake stays below 8 KiB.
func pauseWithUnusedCertificate(conn net.Conn) error {
	authority, err := parseExposedSecret().Authority()
	if err != nil {
		return err
	}
	var chain [][]byte
	for _, name := range []string{"node.clusterkit", strings.Repeat("n", 3000)} {
		issued, err := authority.Issue(&x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)})
		if err != nil {
			return err
		}
		chain = append(chain, issued.Leaf.Raw)
	}
	return certstest.PauseAfterChain(conn, chain...)
}

var errOtherCipher = errors.New("this CPU has no AES instructions, so crypto/tls uses ChaCha20, " +
	"which the standard library does not export")

// pauseInLateMessage completes the handshake, and then begins another of its messages. crypto/tls has no call for
// that, so this function encrypts the records itself, as in sections 5.2 and 7.3 of RFC 8446.
func pauseInLateMessage(conn net.Conn) error {
	client := secure(conn).(*clientTLS)
	if err := client.Handshake(); err != nil {
		return err
	}
	if client.ConnectionState().CipherSuite == tls.TLS_CHACHA20_POLY1305_SHA256 {
		return errOtherCipher
	}
	_, logged, _ := strings.Cut(client.keyLog.String(), "CLIENT_TRAFFIC_SECRET_0")
	trafficSecret, err := hex.DecodeString(strings.Fields(logged)[1])
	if err != nil {
		return err
	}
	expand := func(label string, size int) []byte {
		info := fmt.Sprintf("\x00%c%ctls13 %s\x00", size, len("tls13 ")+len(label), label)
		key, _ := hkdf.Expand(sha256.New, trafficSecret, info, size) // These calls fail only for other sizes.
		return key
	}
	block, _ := aes.NewCipher(expand("key", 16))
	aead, _ := cipher.NewGCM(block)
	var records []byte
	for i, payload := range unfinishedMessage(certificateMessage, 160_000) {
		nonce := expand("iv", aead.NonceSize())
		nonce[len(nonce)-1] ^= byte(client.records) + byte(i)
		header := recordHeader(encryptedRecord, len(payload)+1+aead.Overhead())
		records = aead.Seal(append(records, header...), nonce, append(payload, handshakeRecord), header)
	}
	_, err = client.NetConn().Write(records)
	return err
}

// testExists reports whether a directory of the repository has a test. The two are separated by a space.
func testExists(t *testing.T, dirAndName string) bool {
	dir, name, _ := strings.Cut(dirAndName, " ")
	files, _ := filepath.Glob(filepath.Join("../..", dir, "*_test.go")) // The pattern is valid.
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Contains(text, []byte("\nfunc "+name+"(")) {
			return true
		}
	}
	return false
}
