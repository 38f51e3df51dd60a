package guard

import (
	"context"
	"log/slog"
)

// Logger returns a logger that writes to the application's logger. A fault of its handler loses one record.
func Logger(l *slog.Logger) *slog.Logger { return slog.New(handler{l.Handler()}) }

type handler struct{ next slog.Handler }

// Enabled uses Call, because a disabled record must be cheap.
func (h handler) Enabled(ctx context.Context, level slog.Level) (enabled bool) {
	_ = Call(func() error {
		enabled = h.next.Enabled(ctx, level)
		return nil
	})
	return enabled
}

func (h handler) Handle(ctx context.Context, record slog.Record) error {
	return Isolate(func() error { return h.next.Handle(ctx, record) })
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	_ = Run(func() { h.next = h.next.WithAttrs(attrs) }) // After a fault the records lack the attributes.
	return h
}

func (h handler) WithGroup(name string) slog.Handler {
	_ = Run(func() { h.next = h.next.WithGroup(name) }) // After a fault the records lack the group.
	return h
}
