package localauth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// helloByte (ASCII ENQ) starts the handshake. No other protocol on a node's ports starts with it.
	helloByte = 0x05
	// nonceBytes is the length of each side's random nonce.
	nonceBytes = 32
	// maxPathBytes limits the length of the token file's path.
	maxPathBytes = 4 << 10
	// pathLengthBytes is the size of the big-endian length that precedes the path.
	pathLengthBytes = 2
	// handshakeTimeout limits the client side of the handshake.
	handshakeTimeout = 2 * time.Second
)

// helloSize is the length of the first message: helloByte, the client nonce in hex, and helloTerminator.
const helloSize = 1 + 2*nonceBytes + len(helloTerminator)

// helloTerminator makes an HTTP server without this handshake reject the hello immediately.
const helloTerminator = "\r\n\r\n"

// computeProof returns the HMAC with which one side, "node" or "caller", shows that it knows the token.
// The nonces bind the proof to one connection. nodeAddr binds it to the dialed address, because another
// process may listen on the same port at another local address and relay the handshake.
func computeProof(token, side string, nodeAddr netip.AddrPort, clientNonce, nodeNonce []byte) []byte {
	mac := hmac.New(sha256.New, []byte(token))
	_, _ = fmt.Fprintf(mac, "clusterkit %s %s\n", side, nodeAddr) // writing to a hash never fails
	_, _ = mac.Write(clientNonce)
	_, _ = mac.Write(nodeNonce)
	return mac.Sum(nil)
}

// IsSameHost reports whether the peer of conn runs on this machine.
func IsSameHost(conn net.Conn) bool {
	remote := netutil.AddrPort(conn.RemoteAddr()).Addr()
	local := netutil.AddrPort(conn.LocalAddr()).Addr()
	return remote.IsValid() && local.IsValid() && (remote.IsLoopback() || remote == local)
}

// Authenticate runs the client side of the handshake on a new connection to a node. It takes at most two
// seconds. On failure it closes conn and returns the error.
func Authenticate(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	return netutil.Handshake(ctx, conn, func() error { return clientHandshake(conn) })
}

var errUnsupported = errors.New("localauth: the server does not support local authentication")

// clientHandshake verifies that the node knows the token, and then sends the client's proof.
func clientHandshake(conn net.Conn) error {
	clientNonce := make([]byte, nonceBytes)
	_, _ = rand.Read(clientNonce) // never fails
	if _, err := conn.Write(append(hex.AppendEncode([]byte{helloByte}, clientNonce), helloTerminator...)); err != nil {
		return fmt.Errorf("localauth: %w", err)
	}
	var response [nonceBytes + sha256.Size + pathLengthBytes]byte
	if _, err := io.ReadFull(conn, response[:]); err != nil {
		return fmt.Errorf("%w: %w", errUnsupported, err)
	}
	nodeNonce := response[:nonceBytes]
	nodeProof := response[nonceBytes : nonceBytes+sha256.Size]
	path := make([]byte, binary.BigEndian.Uint16(response[nonceBytes+sha256.Size:]))
	if len(path) > maxPathBytes {
		return errUnsupported
	}
	if _, err := io.ReadFull(conn, path); err != nil {
		return fmt.Errorf("%w: %w", errUnsupported, err)
	}
	if !isLocalTokenPath(string(path)) {
		return errUnsupported
	}
	token, err := readTokenFile(string(path), true) // the path comes from an unauthenticated server
	if err != nil {
		return fmt.Errorf("localauth: %w", err)
	}
	nodeAddr := netutil.AddrPort(conn.RemoteAddr())
	if !hmac.Equal(nodeProof, computeProof(token, "node", nodeAddr, clientNonce, nodeNonce)) {
		return fmt.Errorf("localauth: the server does not know the token in %s", path)
	}
	if _, err := conn.Write(computeProof(token, "caller", nodeAddr, clientNonce, nodeNonce)); err != nil {
		return fmt.Errorf("localauth: %w", err)
	}
	return nil
}

// Listener wraps l so that clients can authenticate. Each accepted connection is a *[Conn], which runs
// the handshake in its first Read if the client starts one. Other clients stay unauthenticated.
func (a *Authenticator) Listener(l net.Listener) net.Listener {
	return netutil.WrapListener(l, func(c net.Conn) net.Conn { return &Conn{Conn: c, authenticator: a} })
}

// Conn is an accepted connection on which the client may authenticate. Read must not be called concurrently.
type Conn struct {
	net.Conn
	authenticator *Authenticator
	sniffed       bool // whether Read has seen the first byte
	authenticated atomic.Bool
}

// NetConn returns the wrapped connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Authenticated reports whether the client has completed the handshake. It returns false for a nil Conn.
func (c *Conn) Authenticated() bool { return c != nil && c.authenticated.Load() }

// Of returns the *Conn that conn wraps through NetConn methods, or nil.
func Of(conn net.Conn) *Conn {
	c, _ := netutil.Find[*Conn](conn)
	return c
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.sniffed || n == 0 {
		return n, err
	}
	c.sniffed = true
	if b[0] != helloByte {
		return n, err
	}
	if err := c.serverHandshake(b[:n]); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

var errHandshakeFailed = errors.New("localauth: the client failed the handshake")

// serverHandshake runs the node's side of the handshake. first is the part of the hello already read.
func (c *Conn) serverHandshake(first []byte) error {
	if len(first) > helloSize || !IsSameHost(c.Conn) {
		return errHandshakeFailed // do not reveal the path of DataDir
	}
	hello := make([]byte, helloSize)
	n := copy(hello, first)
	if _, err := io.ReadFull(c.Conn, hello[n:]); err != nil {
		return err
	}
	clientNonce, err := hex.DecodeString(string(hello[1 : 1+2*nonceBytes]))
	if err != nil {
		return errHandshakeFailed
	}
	nodeNonce := make([]byte, nonceBytes)
	_, _ = rand.Read(nodeNonce) // never fails
	nodeAddr := netutil.AddrPort(c.LocalAddr())
	token, path := c.authenticator.token, c.authenticator.path
	response := slices.Concat(nodeNonce, computeProof(token, "node", nodeAddr, clientNonce, nodeNonce))
	response = binary.BigEndian.AppendUint16(response, uint16(len(path))) //#nosec G115 -- Open limits the length
	if _, err := c.Conn.Write(append(response, path...)); err != nil {
		return err
	}
	clientProof := make([]byte, sha256.Size)
	if _, err := io.ReadFull(c.Conn, clientProof); err != nil {
		return err
	}
	if !hmac.Equal(clientProof, computeProof(token, "caller", nodeAddr, clientNonce, nodeNonce)) {
		return errHandshakeFailed
	}
	c.authenticated.Store(true)
	connlimit.Of(c.Conn).MarkAuthenticated()
	return nil
}

// isLocalTokenPath reports whether path can name a token file on this machine. On Windows it requires a drive
// letter, because opening a network path would contact another machine.
func isLocalTokenPath(path string) bool {
	return filepath.IsAbs(path) && filepath.Base(path) == TokenFile && len(filepath.VolumeName(path)) <= len("C:")
}
