package local_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/local"
)

// node listens as one with a DataDir does, and answers whether the caller has proved
// anything.
func node(t *testing.T, dir string) (addr string) {
	t.Helper()
	door, err := local.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{
		ReadHeaderTimeout: 5 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if local.Of(r.Context().Value(connKey{}).(net.Conn)).Proven() {
				_, _ = io.WriteString(w, "proven")
			}
		}),
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(door.Listener(l)) })
	t.Cleanup(func() { _ = s.Close(); serving.Wait() })
	return l.Addr().String()
}

type connKey struct{}

// ask returns the answer to a caller that proves what it can.
func ask(t *testing.T, addr string, prove bool) (string, error) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			if err == nil && prove {
				err = local.Prove(ctx, conn)
			}
			return conn, err
		}}}
	resp, err := client.Get("http://" + addr)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

func TestWhoReadsDataDirIsProven(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	addr := node(t, dir)
	if got, err := ask(t, addr, true); got != "proven" || err != nil {
		t.Errorf("a program that reads DataDir: %q, %v", got, err)
	}
	if got, err := ask(t, addr, false); got != "" || err != nil {
		t.Errorf("one that says nothing of it: %q, %v", got, err)
	}
	file := filepath.Join(dir, local.File)
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the token's file: %v, %v", info, err)
	}
	if err := os.WriteFile(file, []byte(strings.Repeat("x", 52)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := ask(t, addr, true); err == nil {
		t.Errorf("one that reads another token: %q", got)
	}
}

// TestWhatIsPassedOnProvesNothing: a program that has taken a port and passes on what it
// is told, as a proxy does for others, gives nobody's proof away.
func TestWhatIsPassedOnProvesNothing(t *testing.T) {
	t.Parallel()
	to := node(t, t.TempDir())
	_, port, _ := net.SplitHostPort(to)
	for _, at := range []string{"127.0.0.1:0", "[::1]:" + port, "127.0.0.2:" + port} {
		l, err := net.Listen("tcp", at)
		if err != nil && at != "127.0.0.1:0" {
			t.Logf("%s: %v", at, err) // not every machine has it
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		passOn(t, l, to)
		if got, err := ask(t, l.Addr().String(), false); got != "" || err != nil {
			t.Fatalf("at %s nothing is passed on: %q, %v", at, got, err)
		}
		if got, err := ask(t, l.Addr().String(), true); err == nil || !strings.Contains(err.Error(), "does not know") {
			t.Errorf("at %s a proof was passed on: %q, %v", at, got, err)
		}
	}
}

// passOn carries what comes to a listener to a node, and back, until the test ends.
func passOn(t *testing.T, l net.Listener, to string) {
	t.Helper()
	var passing sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); passing.Wait() })
	passing.Go(func() {
		for {
			theirs, err := l.Accept()
			if err != nil {
				return
			}
			passing.Go(func() {
				defer func() { _ = theirs.Close() }()
				ours, err := net.Dial("tcp", to)
				if err != nil {
					return
				}
				passing.Go(func() { _, _ = io.Copy(ours, theirs); _ = ours.Close() })
				_, _ = io.Copy(theirs, ours)
			})
		}
	})
}

// TestWhoAnswersIsProven, too: somebody who has taken a node's port names a file of his
// own, whose token he knows.
func TestWhoAnswersIsProven(t *testing.T) {
	t.Parallel()
	for name, his := range map[string]func(file string) error{
		//#nosec G302 -- what is to be refused
		"everybody reads it":            func(file string) error { return os.Chmod(file, 0o644) },
		"it belongs to another account": func(file string) error { return os.Chown(file, 65534, 65534) },
	} {
		dir := t.TempDir()
		addr := node(t, dir)
		if err := his(filepath.Join(dir, local.File)); errors.Is(err, os.ErrPermission) {
			continue // only root can give a file away
		} else if err != nil {
			t.Fatal(err)
		}
		if got, err := ask(t, addr, true); err == nil || !strings.Contains(err.Error(), "this account's alone") {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}

// TestAServerThatAsksForNothingAnswersAtOnce, so that callers need not wait.
func TestAServerThatAsksForNothingAnswersAtOnce(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = s.Serve(l) })
	t.Cleanup(func() { _ = s.Close(); serving.Wait() })
	if _, err := ask(t, l.Addr().String(), true); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("it answered %v", err)
	}
}

func TestATokenStays(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := local.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	again, err := local.Open(dir)
	if err != nil || again.Token() != first.Token() || len(first.Token()) < 50 {
		t.Errorf("the token was %q, and is %q: %v", first.Token(), again.Token(), err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("left in DataDir: %v, %v", files, err)
	}
	if err := os.WriteFile(filepath.Join(dir, local.File), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := local.Open(dir); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("an empty one: %v", err)
	}
}
