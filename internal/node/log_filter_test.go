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

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// blockingHandler blocks in Handle until release is closed.
type blockingHandler struct {
	slog.Handler
	release chan struct{}
}

func (h blockingHandler) Handle(ctx context.Context, r slog.Record) error {
	<-h.release
	return h.Handler.Handle(ctx, r)
}

// TestLogFilter_SilentAfterClose checks that close waits for a record that is being written, and that
// neither the logger nor a logger derived from it writes afterwards.
func TestLogFilter_SilentAfterClose(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var output bytes.Buffer
		release := make(chan struct{})
		logger, filter := newLogFilter(slog.New(blockingHandler{slog.NewTextHandler(&output, nil), release}))
		go logger.Info("first")
		synctest.Wait()
		closed := make(chan struct{})
		go func() { defer close(closed); filter.Close() }()
		synctest.Wait()
		select {
		case <-closed:
			t.Error("close returned while a record was being written")
		default:
		}
		logger.Info("second")
		close(release)
		<-closed
		logger.Info("third")
		logger.With("a", 1).WithGroup("g").Error("fourth")
		if logger.Enabled(t.Context(), slog.LevelError) {
			t.Error("Enabled = true after close")
		}
		if got := output.String(); strings.Count(got, "msg=") != 1 || !strings.Contains(got, "msg=first") {
			t.Errorf("output = %q, want only the first record", got)
		}
		filter.Close()
	})
}

// TestLogFilter_SuppressesRepeatedLines checks that a repeated line is summarized with a count at growing
// intervals, and is logged normally again after a long pause.
func TestLogFilter_SuppressesRepeatedLines(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var output bytes.Buffer
		handler := slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelDebug})
		logger, _ := newLogFilter(slog.New(handler))
		lines := func() int { return strings.Count(output.String(), "\n") }
		peerLogger := logger.With("peer", "node-3")
		for i := range 10 * 60 { // ten minutes
			peerLogger.Warn("no answer", "from", fmt.Sprintf("10.0.0.1:%d", 40000+i), "after", time.Duration(i))
			time.Sleep(time.Second)
		}
		if got := output.String(); lines() != 4 || !strings.Contains(got, "repeated=59") ||
			!strings.Contains(got, "repeated=119") {
			t.Errorf("want 4 lines with repeat counts, got: %s", got)
		}
		output.Reset()
		logger.With("peer", "node-2").Warn("no answer")
		logger.Debug("detail")
		logger.Debug("detail")
		if lines() != 3 {
			t.Errorf("want 3 lines for another peer and two debug records, got: %s", &output)
		}
		time.Sleep(2 * time.Hour)
		output.Reset()
		logger.With("peer", "node-2").Warn("no answer")
		if got := output.String(); lines() != 1 || strings.Contains(got, "repeated") {
			t.Errorf("want 1 line without a repeat count, got: %s", got)
		}
	})
}

func TestLogFilter_PreservesLevelAndAttributes(t *testing.T) {
	t.Parallel()
	var output bytes.Buffer
	logger, _ := newLogFilter(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelWarn})))
	logger.Info("less")
	logger.With("a", 1).WithGroup("g").Warn("more", "b", 2)
	got := output.String()
	if strings.Contains(got, "less") || !strings.Contains(got, "level=WARN msg=more a=1 g.b=2") {
		t.Errorf("output = %q, want only the warning with its attributes", got)
	}
}
