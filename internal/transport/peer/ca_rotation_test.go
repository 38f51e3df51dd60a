package peer

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Streams survive a CA rotation while both CAs are trusted, and close at both ends once the old CA is
// removed. They must close with a reset, because EOF on a crash link is evidence that the process has
// exited.
func TestPort_ResetsStreamsWhenCAIsRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store, oldCA := newCertStoreIn(t, dir)
	p := startPort(t, Config{Security: store})
	dialed, err := p.Dial(t.Context(), Link, p.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = dialed.Close() }()
	accepted, err := p.Streams(Link).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = accepted.Close() }()
	b := make([]byte, 1)
	exchange := func() {
		t.Helper()
		if _, err := dialed.Write(b); err != nil {
			t.Fatal(err)
		}
		if _, err := accepted.Read(b); err != nil {
			t.Fatal(err)
		}
	}
	exchange()
	newDir := t.TempDir()
	_, newCA := newCertStoreIn(t, newDir)
	write := func(name string, b []byte) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := store.ClientConfig().RootCAs
	write("ca.pem", append(oldCA.Cert, newCA.Cert...))
	for _, name := range []string{"cert.pem", "key.pem"} {
		b, err := os.ReadFile(filepath.Join(newDir, name))
		if err != nil {
			t.Fatal(err)
		}
		write(name, b)
	}
	for end := time.Now().Add(time.Minute); store.ClientConfig().RootCAs == before; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out waiting for the certificate files to be reloaded")
		}
	}
	exchange()
	write("ca.pem", newCA.Cert)
	if _, err := accepted.Read(b); err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("read on the accepting side: got %v, want an error other than EOF", err)
	}
	if _, err := dialed.Read(b); err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("read on the dialing side: got %v, want an error other than EOF", err)
	}
}
