package scenario

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestReadAuthorities_UsesOrRefusesEachCertificate(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(nil)
	server.Close()
	want := x509.NewCertPool()
	want.AddCert(server.Certificate())
	cert := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(cert)
	must(t, err)
	read := func(content string) (*x509.CertPool, error) {
		path := filepath.Join(t.TempDir(), "ca.pem")
		must(t, os.WriteFile(path, []byte(content), 0o600))
		return readAuthorities(path)
	}
	for _, content := range []string{cert, wide, "A comment.\r\n\uFEFF" + cert} {
		if got, err := read(content); err != nil || !got.Equal(want) {
			t.Errorf("%.20q: got other authorities, or the error %v", content, err)
		}
	}
	line := fmt.Sprintf("line %d:", strings.Count(cert, "\n")+1)
	for _, damaged := range []string{cert[:len(cert)/2], "#" + cert} {
		if _, err := read(cert + damaged); !strings.Contains(fmt.Sprint(err), line) {
			t.Errorf("%.20q: got %v, want an error with %q", damaged, err, line)
		}
	}
}
