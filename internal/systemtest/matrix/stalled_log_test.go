package matrix

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
)

// stalledLogs are events in which nothing reads the logs of the nodes, as when a log driver blocks.
var stalledLogs = []event{
	{name: "stalled-log-kill", shortSize: 3, needs: []requirement{severalNodes}, play: unread(killed(aFollower))},
	{name: "stalled-log-hang", shortSize: 3, needs: []requirement{severalNodes}, play: unread(hung(theLeader))},
	{name: "stalled-log-rollout", shortSize: 1, play: unread(rollingRestart), isPlanned: true},
}

// unread plays an event while the logs of all nodes are stalled, including those of the nodes that it starts.
func unread(play func(*world)) func(*world) {
	return func(w *world) {
		w.begin("the logs stall")
		stall := &logStall{resumed: make(chan struct{})}
		w.logStall.Store(stall)
		defer close(stall.resumed)
		defer w.logStall.Store(nil)
		// The first record makes its caller wait. Virtual time would stop if that caller held a mutex for which another
		// goroutine waits, so the test logs that record itself.
		for _, i := range w.cluster.Running() {
			began := time.Now()
			attach.Of(w.cluster.Node(i)).Logger().Info("the log stalls", "at", w.now().String())
			w.expect(time.Since(began) <= 10*time.Millisecond, "a caller waits at most 10 ms for the log")
		}
		stall.hasRecords.Store(false)
		play(w)
		w.settle()
		w.expectService()
		w.expect(stall.hasRecords.Load(), "a node has tried to log")
	}
}

type logStall struct {
	resumed    chan struct{}
	hasRecords atomic.Bool
}

// stallingHandler blocks during a stall. It then takes the level Info too, as a program's handler usually does.
type stallingHandler struct {
	slog.Handler
	stall *atomic.Pointer[logStall]
}

func (h stallingHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if stall := h.stall.Load(); stall != nil && level >= slog.LevelInfo {
		stall.hasRecords.Store(true)
		return true
	}
	return h.Handler.Enabled(ctx, level)
}

func (h stallingHandler) Handle(ctx context.Context, record slog.Record) error {
	if stall := h.stall.Load(); stall != nil {
		<-stall.resumed
	}
	if !h.Handler.Enabled(ctx, record.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, record)
}

func (h stallingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return stallingHandler{h.Handler.WithAttrs(attrs), h.stall}
}
