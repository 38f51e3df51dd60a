package guard

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
)

// maxQueuedRecords limits the records that wait for a stalled log, and so their memory to about 1 MiB.
const maxQueuedRecords = 1024

// Logger returns a logger that writes to the application's logger through a queue, which the caller must flush when it
// stops. Only the handler's Enabled method runs on the goroutine that logs. A fault of the handler loses one record.
// A caller whose context is done does not wait for its record.
func Logger(l *slog.Logger) (*slog.Logger, *Queue) {
	queue := &Queue{Limit: maxQueuedRecords, OnDropped: func(count int) {
		l.Warn("log records were dropped, because the logger was stalled or too slow", "count", count)
	}}
	return slog.New(handler{root: l.Handler(), derived: l.Handler, queue: queue}), queue
}

type handler struct {
	root slog.Handler
	// derived returns root with the attributes and groups of this handler. Only the queue calls it, because
	// WithAttrs may need the mutex that a stalled write holds.
	derived func() slog.Handler
	queue   *Queue
}

// Enabled uses Call, because a disabled record must be cheap.
func (h handler) Enabled(ctx context.Context, level slog.Level) (enabled bool) {
	_ = Call(func() error {
		enabled = h.root.Enabled(ctx, level)
		return nil
	})
	return enabled
}

func (h handler) Handle(ctx context.Context, record slog.Record) error {
	copied := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	for attr := range record.Attrs {
		copied.AddAttrs(detach(attr))
	}
	h.queue.call(ctx.Done(), func() {
		if next := h.derived(); next.Enabled(ctx, copied.Level) {
			_ = next.Handle(context.WithoutCancel(ctx), copied) // Package slog ignores this error too.
		}
	})
	return nil
}

// detach replaces a value such as a map with its text, because the caller may change it before the queue reads it.
func detach(attr slog.Attr) slog.Attr {
	if _, isError := attr.Value.Any().(error); isError || attr.Value.Kind() != slog.KindAny {
		return attr
	}
	return slog.String(attr.Key, fmt.Sprintf("%+v", attr.Value.Any()))
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.with(func(parent slog.Handler) slog.Handler { return parent.WithAttrs(attrs) })
}

func (h handler) WithGroup(name string) slog.Handler {
	return h.with(func(parent slog.Handler) slog.Handler { return parent.WithGroup(name) })
}

func (h handler) with(derive func(slog.Handler) slog.Handler) handler {
	parent := h.derived
	h.derived = sync.OnceValue(func() slog.Handler {
		next := parent()
		_ = Run(func() { next = derive(next) }) // After a fault the records lack the attributes or the group.
		return next
	})
	return h
}
