package node

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"
)

// closableHandler passes records on to Options.Logger until the node has ended:
// memberlist and raft leave goroutines behind that speak a moment longer, and a
// logger may end with the node (that of a test does). It leaves out what is repeated.
type closableHandler struct {
	slog.Handler
	gate *gate
	with string // what WithAttrs and WithGroup were given
}

// gate is what a logger and all its descendants share.
type gate struct {
	mu     sync.Mutex
	closed bool
	inside sync.WaitGroup
	lines  map[string]*repeat // that were written lately
}

// newClosable returns a logger that writes to l until its gate is closed.
func newClosable(l *slog.Logger) (*slog.Logger, *gate) {
	g := &gate{}
	return slog.New(closableHandler{l.Handler(), g, ""}), g
}

// enter reports whether the gate is open; then inside.Done must follow.
func (g *gate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.inside.Add(1)
	return true
}

// close returns when nothing is inside any more. It may be called more than once.
func (g *gate) close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.inside.Wait()
}

// Enabled implements slog.Handler.
func (h closableHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if !h.gate.enter() {
		return false
	}
	defer h.gate.inside.Done()
	return h.Handler.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h closableHandler) Handle(ctx context.Context, r slog.Record) error {
	if !h.gate.enter() {
		return nil
	}
	defer h.gate.inside.Done()
	if r.Level >= slog.LevelInfo {
		left, ok := h.gate.admit(lineOf(h.with, r), time.Now())
		if !ok {
			return nil
		}
		if left > 0 {
			r = r.Clone()
			r.AddAttrs(slog.Int("repeated", left))
		}
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h closableHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return closableHandler{h.Handler.WithAttrs(attrs), h.gate, h.with + slog.GroupValue(attrs...).String()}
}

// WithGroup implements slog.Handler.
func (h closableHandler) WithGroup(name string) slog.Handler {
	return closableHandler{h.Handler.WithGroup(name), h.gate, h.with + name}
}

const (
	// repeatPause is how long a line is not written again. It doubles for as long as the
	// line keeps coming, up to repeatLongest: what is wrong for a night fills no disk.
	repeatPause   = time.Minute
	repeatLongest = time.Hour
	// maxRepeats bounds the lines that are remembered.
	maxRepeats = 1000
)

// repeat is a line that was written lately: the same line comes once, and then with the number of
// those that were left out.
type repeat struct {
	written time.Time
	pause   time.Duration // until it is written again
	left    int           // out since then
}

// admit reports whether a line is to be written, and how many like it were left out.
func (g *gate) admit(line string, now time.Time) (left int, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.lines[line]
	switch {
	case l == nil:
		if g.lines == nil || len(g.lines) == maxRepeats {
			g.lines = make(map[string]*repeat)
		}
		g.lines[line] = &repeat{written: now, pause: repeatPause}
		return 0, true
	case now.Sub(l.written) < l.pause:
		l.left++
		return 0, false
	case l.left == 0:
		l.pause = repeatPause // it had stopped
	default:
		l.pause = min(2*l.pause, repeatLongest)
	}
	left, l.left, l.written = l.left, 0, now
	return left, true
}

// callersPort is one that a connection comes from: another one each time.
var callersPort = regexp.MustCompile(`:[3-6][0-9]{4}\b`)

// lineOf returns what makes a record the same as another one: all but times,
// durations, and the ports that connections come from.
func lineOf(with string, r slog.Record) string {
	var b strings.Builder
	b.WriteString(with + r.Level.String() + r.Message)
	r.Attrs(func(a slog.Attr) bool {
		if kind := a.Value.Kind(); kind != slog.KindDuration && kind != slog.KindTime {
			b.WriteString(" " + a.String())
		}
		return true
	})
	return callersPort.ReplaceAllString(b.String(), "")
}
