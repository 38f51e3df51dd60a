package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/layers"
)

// chains returns the ways from the certificate that was shown first, by the others, to the
// authorities that vouch for it.
func chains(shown []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	if len(shown) == 0 {
		return nil, errors.New("none was shown")
	}
	between := x509.NewCertPool()
	for _, c := range shown[1:] {
		between.AddCert(c)
	}
	return shown[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{usage},
	})
}

// vouched returns until when one of the authorities vouches for what was shown; or why none does.
func vouched(shown []*x509.Certificate, roots *x509.CertPool) (until time.Time, err error) {
	ways, err := chains(shown, roots, x509.ExtKeyUsageAny)
	for _, chain := range ways {
		first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if first.NotAfter.After(until) {
			until = first.NotAfter
		}
	}
	return until, err
}

// trustEvery is how often it is asked whether a connection's certificate still counts.
const trustEvery = 3 * time.Second

// Watch returns the connection that has shaken hands on raw. It ends when no authority that is
// believed vouches for its other end any more, be it silent.
func (s *Store) Watch(conn *tls.Conn, raw net.Conn) net.Conn {
	c := &secured{Conn: conn, raw: raw}
	c.watch(s)
	return c
}

// watch has a connection looked at until it is closed.
func (c *secured) watch(by *Store) {
	var roots *x509.CertPool // who has vouched last, and until when
	var until time.Time
	var again *time.Timer
	again = time.AfterFunc(time.Hour, func() {
		now := by.current().roots
		if c.closed.Load() {
			return
		}
		if now != roots || !time.Now().Before(until) {
			var err error
			if until, err = vouched(c.ConnectionState().PeerCertificates, now); err != nil {
				by.c.Logger.Warn("closing a connection: its certificate has expired or is no longer trusted",
					"remote", c.raw.RemoteAddr().String(), "error", err)
				layers.Reset(c.raw) // whoever has it finds it so
				return
			}
			roots = now
		}
		again.Reset(trustEvery)
	})
	again.Reset(trustEvery)
}
