package local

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
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
)

const (
	// hello is the first byte of a caller who proves something, and of nothing else that
	// is sent to a node.
	hello = 0x05
	// nonceBytes are the random ones of each side.
	nonceBytes = 32
	// maxPath bounds the name of the file.
	maxPath = 4 << 10
	// within bounds the caller's side.
	within = 2 * time.Second
)

// greeting is hello, the caller's random bytes in hexadecimal, and an end that has a
// server that knows nothing of this answer at once.
const greeting = 1 + 2*nonceBytes + len(end)

const end = "\r\n\r\n"

// proof shows that a side knows the token, to the other side of this connection alone.
// at is where the node is called: somebody else may have its port at another address
// of the machine, such as the one that localhost means first.
func proof(token, side string, at netip.AddrPort, theirs, ours []byte) []byte {
	m := hmac.New(sha256.New, []byte(token))
	_, _ = fmt.Fprintf(m, "clusterkit %s %s\n", side, at) // a hash takes everything
	_, _ = m.Write(theirs)
	_, _ = m.Write(ours)
	return m.Sum(nil)
}

// Here reports whether the other end of a connection is on this machine, so that there
// may be something to prove.
func Here(conn net.Conn) bool {
	to, from := layers.AddrPort(conn.RemoteAddr()).Addr(), layers.AddrPort(conn.LocalAddr()).Addr()
	return to.IsValid() && from.IsValid() && (to.IsLoopback() || to == from)
}

// Prove proves to the node at the other end of a new connection that this program may
// read its DataDir, or closes the connection.
func Prove(ctx context.Context, conn net.Conn) error {
	err := prove(ctx, conn)
	if err != nil {
		_ = conn.Close() // it has heard what it may not know
	}
	return err
}

// AsOwner returns a transport like another one, which reaches nodes on this machine alone,
// and proves to them that this process may read their DataDir.
func AsOwner(t *http.Transport) *http.Transport {
	t = t.Clone()
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		if !Here(conn) {
			return nil, errors.Join(errElsewhere, conn.Close())
		}
		return conn, Prove(ctx, conn)
	}
	return t
}

var errElsewhere = errors.New("the node is on another machine")

func prove(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	nonce := make([]byte, nonceBytes)
	_, _ = rand.Read(nonce) // never fails
	if _, err := conn.Write(append(hex.AppendEncode([]byte{hello}, nonce), end...)); err != nil {
		return fmt.Errorf("local: %w", err)
	}
	var answer [nonceBytes + sha256.Size + 2]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return fmt.Errorf("local: it asks for no proof: %w", err)
	}
	theirs, shown := answer[:nonceBytes], answer[nonceBytes:nonceBytes+sha256.Size]
	path := make([]byte, binary.BigEndian.Uint16(answer[nonceBytes+sha256.Size:]))
	if len(path) > maxPath {
		return errors.New("local: it asks for no proof")
	}
	if _, err := io.ReadFull(conn, path); err != nil {
		return fmt.Errorf("local: it asks for no proof: %w", err)
	}
	if filepath.Base(string(path)) != File {
		return errors.New("local: it asks for no proof")
	}
	token, err := read(string(path), true) // whoever answers has chosen it
	if err != nil {
		return fmt.Errorf("local: %w", err)
	}
	at := layers.AddrPort(conn.RemoteAddr())
	if !hmac.Equal(shown, proof(token, "node", at, nonce, theirs)) {
		return fmt.Errorf("local: whoever answers does not know what is in %s", path)
	}
	if _, err := conn.Write(proof(token, "caller", at, nonce, theirs)); err != nil {
		return fmt.Errorf("local: %w", err)
	}
	return nil
}

// Listener returns a listener on whose connections callers can prove something, when
// they are first read from. Proven tells who has.
func (d *Door) Listener(l net.Listener) net.Listener {
	return layers.Listener(l, func(c net.Conn) net.Conn { return &Conn{Conn: c, door: d} })
}

// Conn is an accepted connection.
type Conn struct {
	net.Conn
	door   *Door
	begun  bool // of the reader, of which there is one at a time
	proven atomic.Bool
}

// NetConn returns the connection below.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Proven reports whether the caller has proved that it may read the node's DataDir.
func (c *Conn) Proven() bool { return c != nil && c.proven.Load() }

// Of returns the accepted connection that lies below others which have a NetConn
// method; nil, on which Proven may be called, when there is none.
func Of(conn net.Conn) *Conn {
	c, _ := layers.Find[*Conn](conn)
	return c
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.begun || n == 0 {
		return n, err
	}
	c.begun = true
	if b[0] != hello {
		return n, err
	}
	if err := c.ask(b[:n]); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

var errNoProof = errors.New("local: a caller begins to prove something, and does not")

// ask is the node's side, when something of the greeting was read.
func (c *Conn) ask(first []byte) error {
	if len(first) > greeting || !Here(c.Conn) {
		return errNoProof // and learns not where DataDir is
	}
	all := make([]byte, greeting)
	if _, err := io.ReadFull(c.Conn, all[copy(all, first):]); err != nil {
		return err
	}
	nonce, err := hex.DecodeString(string(all[1 : 1+2*nonceBytes]))
	if err != nil {
		return errNoProof
	}
	ours := make([]byte, nonceBytes)
	_, _ = rand.Read(ours) // never fails
	at := layers.AddrPort(c.LocalAddr())
	answer := slices.Concat(ours, proof(c.door.token, "node", at, nonce, ours))
	answer = binary.BigEndian.AppendUint16(answer, uint16(len(c.door.path))) //#nosec G115 -- Open bounds it
	if _, err := c.Conn.Write(append(answer, c.door.path...)); err != nil {
		return err
	}
	shown := make([]byte, sha256.Size)
	if _, err := io.ReadFull(c.Conn, shown); err != nil {
		return err
	}
	if !hmac.Equal(shown, proof(c.door.token, "caller", at, nonce, ours)) {
		return errNoProof
	}
	c.proven.Store(true)
	strangers.Of(c.Conn).Known()
	return nil
}
