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

	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestClassifyExpiry(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		lifetime, remaining time.Duration
		want                expiryStage
	}{
		{3650 * day, 31 * day, stageValid},
		{3650 * day, 30 * day, stageDue},
		{3650 * day, 7*day + 1, stageDue},
		{3650 * day, 7 * day, stageUrgent},
		{3650 * day, 0, stageExpired},
		{365 * day, 31 * day, stageValid},
		{365 * day, 29 * day, stageDue},
		{90 * day, 23 * day, stageValid},
		{90 * day, 22 * day, stageDue},
		{90 * day, 7 * day, stageUrgent},
		{7 * day, 7 * day, stageNotice},
		{day, day, stageNotice},
		{day, 6 * time.Hour, stageDue},
		{day, 2*time.Hour + 1, stageDue},
		{day, 2 * time.Hour, stageUrgent},
		{day, -1, stageExpired},
	} {
		if got, _ := classifyExpiry(tc.lifetime, tc.remaining); got != tc.want {
			t.Errorf("classifyExpiry(%v, %v) = %d, want %d", tc.lifetime, tc.remaining, got, tc.want)
		}
	}
}

// An idle node logs warnings of rising severity that name the file. They stop after a renewal.
func TestRun_WarnsBeforeExpiry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		pathOf := func(name string) string { return filepath.Join(dir, name) }
		ca, err := authority.NewCA("test", time.Now(), 3650*day)
		if err != nil {
			t.Fatal(err)
		}
		renew := func(lifetime time.Duration) {
			p, err := ca.Issue(request{
				Role: nodeRole, Domain: credential.DefaultDomain, ValidFrom: time.Now(), ValidFor: lifetime,
			})
			if err != nil {
				t.Fatal(err)
			}
			for name, b := range map[string][]byte{"ca.pem": ca.Cert, "node.pem": p.Cert, "key.pem": p.Key} {
				if err := os.WriteFile(pathOf(name), b, 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Chtimes(pathOf(name), time.Now(), time.Now()); err != nil {
					t.Fatal(err)
				}
			}
		}
		renew(90 * day)
		var log logBuffer
		s, err := Open(Config{
			CA: pathOf("ca.pem"), Cert: pathOf("node.pem"), Key: pathOf("key.pem"),
			Domain: credential.DefaultDomain, NodeID: "n",
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		runErr := make(chan error, 1)
		go func() { runErr <- s.Run(ctx) }()
		for _, tc := range []struct {
			after time.Duration
			want  string // expected in the new log output; "" means no output
		}{{60 * day, ""}, {10 * day, "WARN"}, {15 * day, "ERROR"}, {6 * day, "has expired"}} {
			time.Sleep(tc.after)
			synctest.Wait()
			got := log.take()
			ok := got == ""
			if tc.want != "" {
				ok = strings.Contains(got, tc.want) && strings.Contains(got, pathOf("node.pem"))
			}
			if !ok {
				t.Errorf("after another %v: logged %q, want %q", tc.after, got, tc.want)
			}
		}
		if left := s.TimeToExpiry(); left[pathOf("node.pem")] >= 0 || left[pathOf("ca.pem")] < 3500*day {
			t.Errorf("remaining validity = %v, want an expired node certificate and a valid CA", left)
		}
		renew(90 * day)
		time.Sleep(time.Hour)
		synctest.Wait()
		log.take()
		time.Sleep(10 * day)
		synctest.Wait()
		if got := log.take(); got != "" || s.TimeToExpiry()[pathOf("node.pem")] < 79*day {
			t.Errorf("after renewal: logged %q with %v remaining; want no output and 79 days", got, s.TimeToExpiry())
		}
		cancel()
		if err := <-runErr; err != nil {
			t.Error(err)
		}
	})
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

// take returns what was written since the last call.
func (l *logBuffer) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.buf.Reset()
	return l.buf.String()
}
