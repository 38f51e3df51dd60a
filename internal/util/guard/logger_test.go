package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// pipe is the destination of a log. It takes delay for each line, once its reader has resumed.
type pipe struct {
	resumed chan struct{}
	delay   time.Duration
	lines   []string
}

func (p *pipe) Write(line []byte) (int, error) {
	<-p.resumed
	time.Sleep(p.delay)
	_, text, _ := strings.Cut(string(line), "msg=")
	p.lines = append(p.lines, strings.TrimSpace(text))
	return len(line), nil
}

func newStalledLog() (*slog.Logger, *Queue, *pipe) {
	p := &pipe{resumed: make(chan struct{})}
	logger, queue := Logger(slog.New(slog.NewTextHandler(p, nil)))
	return logger, queue, p
}

func timeOf(f func()) time.Duration {
	started := time.Now()
	f()
	return time.Since(started)
}

func TestLogger_HasWrittenARecordWhenItReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logger, _, p := newStalledLog()
		p.delay = 9 * time.Millisecond
		close(p.resumed)
		logger.Debug("disabled")
		logger.With("a", 1).WithGroup("g").Info("first", "error", errors.New("no"), "list", []int{1, 2})
		if want := []string{`first a=1 g.error=no g.list="[1 2]"`}; !slices.Equal(p.lines, want) {
			t.Errorf("the log has %q, want %q", p.lines, want)
		}
	})
}

func TestLogger_StallDelaysOneCallerAndDropsTheExcess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logger, queue, p := newStalledLog()
		const kept, excess = 1 + maxQueuedRecords, 7 // The handler has one record.
		var want []string
		took := timeOf(func() {
			for i := range kept + excess {
				logger.Info(fmt.Sprint(i))
				want = append(want, fmt.Sprint(i))
			}
		})
		if took != 10*time.Millisecond || queue.Dropped() != excess {
			t.Errorf("the callers waited %v and lost %d records, want 10ms and %d", took, queue.Dropped(), excess)
		}

		close(p.resumed)
		synctest.Wait()
		if !slices.Equal(p.lines[:kept], want[:kept]) || len(p.lines) != kept+1 ||
			!strings.HasSuffix(p.lines[kept], "count=7") {
			t.Errorf("the log ends with %q, want all kept records in order, and then the count", p.lines[kept-1:])
		}
		p.delay = time.Millisecond
		if took := timeOf(func() { logger.Info("later") }); took != p.delay {
			t.Errorf("after the stall a caller waited %v, want it to wait for its record again", took)
		}
	})
}

func TestLogger_QueuesWithoutAWaitIfTheContextIsDone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logger, queue, p := newStalledLog()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		took := timeOf(func() { logger.InfoContext(ctx, "first") })
		close(p.resumed)
		queue.Flush()
		if took != 0 || !slices.Equal(p.lines, []string{"first"}) {
			t.Errorf("the caller waited %v, and the log has %q, want no wait and the record", took, p.lines)
		}
	})
}

func TestLogger_KeepsTheValuesOfAQueuedRecord(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logger, queue, p := newStalledLog()
		counts := map[string]int{"a": 1}
		logger.Info("first")
		logger.Info("second", "counts", counts)
		counts["a"] = 2
		close(p.resumed)
		queue.Flush()
		if want := []string{"first", "second counts=map[a:1]"}; !slices.Equal(p.lines, want) {
			t.Errorf("the log has %q, want %q", p.lines, want)
		}
	})
}

func TestQueue_AllFlushesTogetherWaitAtMostASecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		logger, queue, p := newStalledLog()
		took := timeOf(func() {
			for _, message := range []string{"first", "second", "third"} {
				logger.Info(message)
				queue.Flush()
			}
		})
		close(p.resumed)
		synctest.Wait()
		if took > time.Second || queue.Dropped() != 2 || !slices.Equal(p.lines, []string{"first"}) {
			t.Errorf("after %v the queue has dropped %d and written %q, want at most 1s, 2 and only the first",
				took, queue.Dropped(), p.lines)
		}
	})
}

// faultyHandler calls fault in WithAttrs and for the message "fault", and collects the other messages.
type faultyHandler struct {
	slog.Handler
	fault    func()
	messages *[]string
}

func (h faultyHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h faultyHandler) WithAttrs([]slog.Attr) slog.Handler {
	h.fault()
	return h
}

func (h faultyHandler) Handle(_ context.Context, record slog.Record) error {
	if record.Message == "fault" {
		h.fault()
		return nil
	}
	*h.messages = append(*h.messages, record.Message)
	return nil
}

func TestLogger_SurvivesTheFaultsOfItsHandler(t *testing.T) {
	for name, fault := range map[string]func(){
		"panic": func() { panic("on purpose") },
		"pause": func() { time.Sleep(100 * time.Millisecond) },
	} {
		bubble.Test(t, func(t *testing.T) {
			var messages []string
			logger, queue := Logger(slog.New(faultyHandler{fault: fault, messages: &messages}))
			took := timeOf(func() {
				logger.With("a", 1).Info("first")
				logger.Info("fault")
				logger.Info("second")
			})
			queue.Flush()
			if took > 10*time.Millisecond || !slices.Equal(messages, []string{"first", "second"}) {
				t.Errorf("%s: the callers waited %v, and the log has %q", name, took, messages)
			}
		})
	}
}
