package node

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
)

// slow is a handler that takes its time.
type slow struct {
	slog.Handler
	release chan struct{}
}

func (s slow) Handle(ctx context.Context, r slog.Record) error {
	<-s.release
	return s.Handler.Handle(ctx, r)
}

// TestNothingIsLoggedAfterTheEnd: a record that is being written is waited for,
// and none follows, by whichever descendant of the logger.
func TestNothingIsLoggedAfterTheEnd(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var said bytes.Buffer
		release := make(chan struct{})
		logger, gate := newClosable(slog.New(slow{slog.NewTextHandler(&said, nil), release}))
		go logger.Info("first")
		synctest.Wait()
		ended := make(chan struct{})
		go func() { defer close(ended); gate.close() }()
		synctest.Wait()
		select {
		case <-ended:
			t.Error("closed while a record was written")
		default:
		}
		logger.Info("second")
		close(release)
		<-ended
		logger.Info("third")
		logger.With("a", 1).WithGroup("g").Error("fourth")
		if logger.Enabled(t.Context(), slog.LevelError) {
			t.Error("enabled")
		}
		if got := said.String(); strings.Count(got, "msg=") != 1 || !strings.Contains(got, "msg=first") {
			t.Errorf("said %q", got)
		}
		gate.close()
	})
}

// TestTheSameLineComesOnce, and then as a count, ever more seldom; once it has stopped
// it is news again.
func TestTheSameLineComesOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var said bytes.Buffer
		logger, _ := newClosable(slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug})))
		lines := func() int { return strings.Count(said.String(), "\n") }
		dead := logger.With("peer", "node-3")
		for i := range 10 * 60 { // ten minutes
			dead.Warn("no answer", "from", fmt.Sprintf("10.0.0.1:%d", 40000+i), "after", time.Duration(i))
			time.Sleep(time.Second)
		}
		if got := said.String(); lines() != 4 || !strings.Contains(got, "repeated=59") ||
			!strings.Contains(got, "repeated=119") {
			t.Errorf("ten minutes of one line: %s", got)
		}
		said.Reset()
		logger.With("peer", "node-2").Warn("no answer")
		logger.Debug("detail")
		logger.Debug("detail")
		if lines() != 3 {
			t.Errorf("another peer, and details: %s", &said)
		}
		time.Sleep(2 * time.Hour)
		said.Reset()
		logger.With("peer", "node-2").Warn("no answer")
		if got := said.String(); lines() != 1 || strings.Contains(got, "repeated") {
			t.Errorf("much later: %s", got)
		}
	})
}

// TestTheLoggerIsTheUsers: what it is told arrives as it was told.
func TestTheLoggerIsTheUsers(t *testing.T) {
	t.Parallel()
	var said bytes.Buffer
	logger, _ := newClosable(slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn})))
	logger.Info("less")
	logger.With("a", 1).WithGroup("g").Warn("more", "b", 2)
	if got := said.String(); strings.Contains(got, "less") || !strings.Contains(got, "level=WARN msg=more a=1 g.b=2") {
		t.Errorf("said %q", got)
	}
}
