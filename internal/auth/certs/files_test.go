package certs

import (
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

// inUTF16 returns text as a redirection in Windows PowerShell saves it.
func inUTF16(t *testing.T, text string) string {
	t.Helper()
	encoder := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
	wide, err := encoder.String(strings.ReplaceAll(text, "\n", "\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	return wide
}

func loadPoolFrom(t *testing.T, content string) (*x509.CertPool, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return LoadCAPool(path)
}

func TestLoadCAPool_UsesEveryCertificate(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	a, b, retired := string(ca.Cert), string(newTestCA(t).Cert), string(newTestCA(t).Cert)
	want := x509.NewCertPool()
	want.AppendCertsFromPEM([]byte(a + b))
	for name, content := range map[string]string{
		"clean":                    a + b,
		"byte order marks":         "\uFEFF" + a + "\uFEFF" + b,
		"CRLF":                     strings.ReplaceAll(a+b, "\n", "\r\n"),
		"UTF-16":                   inUTF16(t, a+b),
		"two files in UTF-16":      inUTF16(t, a) + inUTF16(t, b),
		"indented":                 a + "  " + strings.ReplaceAll(b, "\n", "\n  "),
		"no final line break":      a + strings.TrimSpace(b),
		"descriptions":             "Főtanúsítvány\n=====\n" + a + "\nCertificate:\n    Data:\n" + b + "The end.",
		"a title":                  "CN=BACKEND CERTIFICATE AUTHORITY\n" + a + b + "--- END OF CERTIFICATE LIST ---",
		"with a request":           a + strings.ReplaceAll(retired, "CERTIFICATE", "CERTIFICATE REQUEST") + b,
		"with a key":               a + string(ca.Key) + b,
		"a third is commented out": a + "# " + strings.ReplaceAll(retired, "\n", "\n# ") + "\n" + b,
	} {
		if got, err := loadPoolFrom(t, content); err != nil || !got.Equal(want) {
			t.Errorf("%s: got other authorities, or the error %v", name, err)
		}
	}
}

func TestLoadCAPool_RefusesACertificateThatItCannotUse(t *testing.T) {
	t.Parallel()
	a, b := string(newTestCA(t).Cert), string(newTestCA(t).Cert)
	lines := strings.SplitAfter(b, "\n")
	second := strings.Count(a, "\n") + 1
	for name, test := range map[string]struct {
		content string
		line    int
	}{
		"cut off":                     {a + b[:len(b)/2], second},
		"cut off before another":      {b[:len(b)/2] + "\n" + a, 1},
		"a line is missing":           {a + strings.Replace(b, lines[2], "", 1), second},
		"not base64":                  {a + strings.Replace(b, lines[2], "!"+lines[2], 1), second},
		"no first line":               {a + strings.Replace(b, lines[0], "\n", 1), second + 1},
		"first line disabled":         {a + "#" + b, second + 1},
		"first line marked":           {a + "OLD " + b, second},
		"no line break between":       {strings.TrimSpace(a) + b, second - 1},
		"no-break spaces":             {a + strings.ReplaceAll(b, " ", "\u00A0"), second},
		"only the body":               {a + strings.Join(lines[1:len(lines)-2], ""), second},
		"encoded as in a Secret":      {a + base64.StdEncoding.EncodeToString([]byte(b)), second},
		"after a key that is cut off": {a + "-----BEGIN PRIVATE KEY-----\n" + b[:len(b)/2], second + 1},
		"the rest of one after a key": {a + "-----BEGIN PRIVATE KEY-----\n" + strings.Join(lines[1:], ""), second + 1},
		"long dashes":                 {a + strings.ReplaceAll(b, "-----", "—–"), second},
		"quoted as in a mail":         {a + "> " + strings.ReplaceAll(b, "\n", "\n> "), second},
		"OpenSSL's trusted form":      {a + strings.ReplaceAll(b, "CERTIFICATE", "TRUSTED CERTIFICATE"), second},
		"PKCS #7":                     {a + strings.ReplaceAll(b, "CERTIFICATE", "PKCS7"), second},
		"only CR after a comment":     {a + "# new\r" + strings.ReplaceAll(b, "\n", "\r"), second},
		"UTF-8 after UTF-16":          {inUTF16(t, a) + b, second},
	} {
		_, err := loadPoolFrom(t, test.content)
		if want := fmt.Sprintf("ca.pem, line %d:", test.line); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	if _, err := loadPoolFrom(t, a+inUTF16(t, b)); !strings.Contains(fmt.Sprint(err), "UTF-16") {
		t.Errorf("UTF-16 after UTF-8: got %v, want an error that names the encoding", err)
	}
}

func TestLoadKeyPair_FindsTheKeyInAJoinedFile(t *testing.T) {
	t.Parallel()
	node := issue(t, newTestCA(t), request{Role: nodeRole})
	cert, key := string(node.Cert), string(node.Key)
	for _, content := range []string{"\uFEFF" + cert + "\uFEFF" + key, strings.ReplaceAll(cert+key, "\n", "\n  ")} {
		path := filepath.Join(t.TempDir(), "both.pem")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadKeyPair(path, path); err != nil {
			t.Error(err)
		}
	}
}

func TestOpen_ReadsFilesFromWindows(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	node := issue(t, ca, request{Role: nodeRole})
	for _, save := range []func(text []byte) []byte{
		func(text []byte) []byte { return []byte("\uFEFF" + string(text)) },
		func(text []byte) []byte { return []byte(inUTF16(t, string(text))) },
	} {
		saved := authority.Pair{Cert: save(node.Cert), Key: save(node.Key)}
		store := openStore(t, writeNodeFiles(t, t.TempDir(), save(ca.Cert), saved))
		clientErr, serverErr := handshake(t, store.ClientConfig(), newNodeStore(t, ca).ServerConfig())
		if clientErr != nil || serverErr != nil {
			t.Errorf("the handshake has failed: %v, %v", clientErr, serverErr)
		}
	}
}
