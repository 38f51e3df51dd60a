package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

func TestClient_SurvivesPanicsInItsCallbacks(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		option := client.WithDialer(func(context.Context, string, string) (net.Conn, error) { panic("a bug") })
		c, err := client.New([]string{"127.0.0.1:1"}, option)
		s.must(err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err = c.Ready(ctx)
		cancel()
		s.must(c.Close())
		if err == nil || !strings.Contains(err.Error(), "a bug") {
			t.Errorf("Ready returned %v, want the panic", err)
		}
	})
}

func TestClient_SurvivesPanicsInTLSCallbacks(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	defer server.Close()
	for i, config := range []*tls.Config{
		{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { panic("a bug") }},
		{VerifyPeerCertificate: func([][]byte, [][]*x509.Certificate) error { panic("a bug") }},
		{VerifyConnection: func(tls.ConnectionState) error { panic("a bug") }},
	} {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AddCert(server.Certificate())
		c, err := client.New([]string{server.Listener.Addr().String()}, client.WithTLS(config))
		if err != nil {
			t.Fatal(err)
		}
		response, err := c.HTTP().Get(server.URL)
		if err == nil {
			_ = response.Body.Close()
		}
		_ = c.Close()
		if err == nil || !strings.Contains(err.Error(), "a bug") {
			t.Errorf("callback %d: the request returned %v, want the panic", i, err)
		}
	}
}
