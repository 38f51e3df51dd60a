package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// verifyChains returns the valid chains from the leaf, presented[0], to one of the roots.
// The other presented certificates serve as intermediates.
func verifyChains(
	presented []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time,
) ([][]*x509.Certificate, error) {
	if len(presented) == 0 {
		return nil, errors.New("no certificate was presented")
	}
	intermediates := x509.NewCertPool()
	for _, c := range presented[1:] {
		intermediates.AddCert(c)
	}
	return presented[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now,
	})
}

// trustedUntil returns the time at which the last valid chain of the presented certificate expires.
// It returns an error if no chain is valid now.
func trustedUntil(presented []*x509.Certificate, roots *x509.CertPool) (until time.Time, err error) {
	chains, err := verifyChains(presented, roots, x509.ExtKeyUsageAny, time.Now())
	for _, chain := range chains {
		earliest := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if earliest.NotAfter.After(until) {
			until = earliest.NotAfter
		}
	}
	return until, err
}

// IsDistrust reports whether a connection has failed because one end does not trust the certificate of the other.
func IsDistrust(err error) bool {
	_, refusedHere := errors.AsType[x509.UnknownAuthorityError](err)
	opErr, ok := errors.AsType[*net.OpError](err)
	return refusedHere || (ok && opErr.Op == "remote error") // crypto/tls reports the peer's alert that way.
}

// trustCheckInterval is how often an open connection checks that its peer is still trusted.
const trustCheckInterval = 3 * time.Second

// Watch wraps conn, which must have completed its handshake over raw. The returned connection is
// reset when the peer's certificate expires or its CA is no longer trusted, even while it is idle.
func (s *Store) Watch(conn *tls.Conn, raw net.Conn) net.Conn {
	c := &tlsConn{Conn: conn, raw: raw}
	c.watchTrust(s)
	return c
}

// watchTrust checks the peer's certificate periodically until the connection is closed.
func (c *tlsConn) watchTrust(store *Store) {
	peer := c.ConnectionState().PeerCertificates[0]
	if store.isDerived() && credential.HasRole(peer, credential.RoleNode, store.config.Domain) {
		return // That node renews its certificate, and the trusted secrets change only with a restart.
	}
	// The last successful verification holds until the roots change or validUntil passes.
	var verifiedRoots *x509.CertPool
	var validUntil time.Time
	// The callback uses timer, so it must not run before timer is assigned. The timer therefore starts
	// with a long placeholder delay, and the final Reset sets the real interval.
	var timer *time.Timer
	timer = time.AfterFunc(time.Hour, func() {
		roots := store.current().roots
		if c.closed.Load() {
			return
		}
		if roots != verifiedRoots || !time.Now().Before(validUntil) {
			var err error
			validUntil, err = trustedUntil(c.ConnectionState().PeerCertificates, roots)
			if err != nil {
				store.config.Logger.Warn("closing a connection: its certificate has expired or is no longer trusted",
					"remote", c.raw.RemoteAddr().String(), "error", err)
				netutil.Reset(c.raw) // the owner of the connection gets an I/O error
				return
			}
			verifiedRoots = roots
		}
		timer.Reset(trustCheckInterval)
	})
	timer.Reset(trustCheckInterval)
}
