package certstest

import (
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"net"
)

var errPaused = errors.New("certstest: the client has paused")

// PauseInCertificate starts a TLS handshake on conn, and sends most of a certificate of the given size in bytes. The
// server thus buffers it, and waits. The error is not nil if the server has closed conn before that.
func PauseInCertificate(conn net.Conn, size int) error { return pause(conn, 500, make([]byte, size)) }

// PauseAfterChain is like PauseInCertificate, but sends a whole chain of DER certificates, which the server parses.
// It needs no key, because it stops within the signature that follows.
func PauseAfterChain(conn net.Conn, chain ...[]byte) error { return pause(conn, 100, chain...) }

// pause presents a chain, and does not send the last bytes of the handshake.
func pause(conn net.Conn, withheldBytes int, chain ...[]byte) error {
	certificate := &tls.Certificate{
		Certificate: chain, PrivateKey: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
	}
	paused := &pausingConn{Conn: conn, withheldBytes: withheldBytes}
	err := tls.Client(paused, &tls.Config{
		InsecureSkipVerify: true, //#nosec G402 -- this client has no credentials
		CurvePreferences:   []tls.CurveID{tls.X25519},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			paused.isLastWrite = true
			return certificate, nil
		},
	}).Handshake()
	if errors.Is(err, errPaused) {
		return nil
	}
	return err
}

// pausingConn cuts the write in which crypto/tls sends the certificates and the rest of the handshake.
type pausingConn struct {
	net.Conn
	withheldBytes int
	isLastWrite   bool
}

func (c *pausingConn) Write(b []byte) (int, error) {
	if !c.isLastWrite {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(b[:max(len(b)-c.withheldBytes, 0)])
	if err == nil {
		err = errPaused
	}
	return n, err
}
