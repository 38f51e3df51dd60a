package certs

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

func TestNear(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		life, left time.Duration
		want       nearing
	}{
		{3650 * day, 31 * day, far}, {3650 * day, 30 * day, due}, {3650 * day, 7 * day, urgent},
		{3650 * day, 0, ended},
		{365 * day, 31 * day, far}, {365 * day, 29 * day, due},
		{90 * day, 23 * day, far}, {90 * day, 22 * day, due}, {90 * day, 7 * day, urgent},
		{7 * day, 7 * day, mentioned}, {day, day, mentioned}, {day, 6 * time.Hour, due}, {day, 2 * time.Hour, urgent},
		{day, -1, ended},
	} {
		if got, _ := near(tc.life, tc.left); got != tc.want {
			t.Errorf("%v of %v left: %d, want %d", tc.left, tc.life, got, tc.want)
		}
	}
}

// TestEndsAreSaidByTheClock: a node that nobody dials warns ever louder, by the names
// of the files, until one ends, and is silent again when it has a new one.
func TestEndsAreSaidByTheClock(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		in := func(name string) string { return filepath.Join(dir, name) }
		ca, err := NewCA("test", time.Now(), 3650*day)
		if err != nil {
			t.Fatal(err)
		}
		renew := func(lives time.Duration) {
			p, err := ca.Issue(Request{Role: Node, Domain: DefaultDomain, From: time.Now(), For: lives})
			if err != nil {
				t.Fatal(err)
			}
			for name, b := range map[string][]byte{"ca.pem": ca.Cert, "node.pem": p.Cert, "key.pem": p.Key} {
				if err := os.WriteFile(in(name), b, 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Chtimes(in(name), time.Now(), time.Now()); err != nil {
					t.Fatal(err)
				}
			}
		}
		renew(90 * day)
		var log journal
		s, err := Open(Config{
			CA: in("ca.pem"), Cert: in("node.pem"), Key: in("key.pem"), Domain: DefaultDomain, NodeID: "n",
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		for _, tc := range []struct {
			after time.Duration
			want  string // in the log of this time; "" for silence
		}{{60 * day, ""}, {10 * day, "WARN"}, {15 * day, "ERROR"}, {6 * day, "has ended"}} {
			time.Sleep(tc.after)
			synctest.Wait()
			if got := log.take(); tc.want == "" && got != "" || !strings.Contains(got, tc.want) ||
				tc.want != "" && !strings.Contains(got, in("node.pem")) {
				t.Errorf("after %v more: %q, want %q", tc.after, got, tc.want)
			}
		}
		if left := s.Remaining(); left[in("node.pem")] >= 0 || left[in("ca.pem")] < 3500*day {
			t.Errorf("left: %v", left)
		}
		renew(90 * day)
		time.Sleep(time.Hour)
		synctest.Wait()
		log.take()
		time.Sleep(10 * day)
		synctest.Wait()
		if got := log.take(); got != "" || s.Remaining()[in("node.pem")] < 79*day {
			t.Errorf("with a new certificate: %q, %v", got, s.Remaining())
		}
		cancel()
		if err := <-ran; err != nil {
			t.Error(err)
		}
	})
}

// journal is a log that is read while it is written.
type journal struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.b.Write(b)
}

// take returns what was written since the last call.
func (j *journal) take() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.b.Reset()
	return j.b.String()
}
