package node

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	// minRepeatInterval is how long duplicates of a log line are suppressed. While duplicates keep
	// arriving, the interval doubles up to maxRepeatInterval, so that a lasting fault cannot fill the disk.
	minRepeatInterval = time.Minute
	maxRepeatInterval = time.Hour
	// maxTrackedLines limits how many distinct lines a logFilter remembers.
	maxTrackedLines = 1000
)

// logFilter rate-limits duplicate log lines, and drops all lines after Close. It is safe for concurrent use.
//
// Suppose that a peer is down, and that Raft logs the same failed dial twice a second. The filter writes the first
// line, and drops its duplicates for a minute. It then writes one with their number, and waits twice as long for the
// next, up to an hour.
//
// Some goroutines of memberlist and Raft log briefly after a node has stopped, when Options.Logger may no longer be
// usable, as in a finished test. A logger shares its filter with all loggers derived from it.
type logFilter struct {
	mu       sync.Mutex
	closed   bool
	inFlight sync.WaitGroup // calls into the underlying handler
	lines    map[string]*lineHistory
}

// lineHistory tracks the duplicates of one log line.
type lineHistory struct {
	lastWritten time.Time
	interval    time.Duration // how long after lastWritten duplicates are suppressed
	suppressed  int           // duplicates since lastWritten
}

// newLogFilter returns a logger that writes to l through a new filter.
func newLogFilter(l *slog.Logger) (*slog.Logger, *logFilter) {
	filter := &logFilter{}
	return slog.New(filteredHandler{Handler: l.Handler(), filter: filter}), filter
}

// beginCall returns false if the filter is closed. Otherwise the caller must call inFlight.Done.
func (f *logFilter) beginCall() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	f.inFlight.Add(1)
	return true
}

// Close blocks further calls into the underlying handler, and waits for those in flight. It is idempotent.
func (f *logFilter) Close() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.inFlight.Wait()
}

// allow reports whether to write a line now. If so, it also returns how many duplicates it has suppressed.
func (f *logFilter) allow(key string, now time.Time) (suppressed int, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	line := f.lines[key]
	switch {
	case line == nil:
		if f.lines == nil || len(f.lines) == maxTrackedLines {
			f.lines = make(map[string]*lineHistory)
		}
		f.lines[key] = &lineHistory{lastWritten: now, interval: minRepeatInterval}
		return 0, true
	case now.Sub(line.lastWritten) < line.interval:
		line.suppressed++
		return 0, false
	case line.suppressed == 0:
		line.interval = minRepeatInterval // The line had stopped repeating.
	default:
		line.interval = min(2*line.interval, maxRepeatInterval)
	}
	suppressed = line.suppressed
	line.suppressed = 0
	line.lastWritten = now
	return suppressed, true
}

// filteredHandler is a slog.Handler that applies a logFilter.
type filteredHandler struct {
	slog.Handler
	filter *logFilter
	scope  string // the arguments of WithAttrs and WithGroup, as text
}

// Enabled implements slog.Handler.
func (h filteredHandler) Enabled(ctx context.Context, level slog.Level) bool {
	if !h.filter.beginCall() {
		return false
	}
	defer h.filter.inFlight.Done()
	return h.Handler.Enabled(ctx, level)
}

// Handle implements slog.Handler. It does not rate-limit debug records.
func (h filteredHandler) Handle(ctx context.Context, r slog.Record) error {
	if !h.filter.beginCall() {
		return nil
	}
	defer h.filter.inFlight.Done()
	if r.Level >= slog.LevelInfo {
		suppressed, ok := h.filter.allow(duplicateKey(h.scope, r), time.Now())
		if !ok {
			return nil
		}
		if suppressed > 0 {
			r = r.Clone()
			r.AddAttrs(slog.Int("repeated", suppressed))
		}
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h filteredHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return filteredHandler{h.Handler.WithAttrs(attrs), h.filter, h.scope + slog.GroupValue(attrs...).String()}
}

// WithGroup implements slog.Handler.
func (h filteredHandler) WithGroup(name string) slog.Handler {
	return filteredHandler{h.Handler.WithGroup(name), h.filter, h.scope + name}
}

// ephemeralPort matches a port from 30000 up. Such a port is usually the source port of a
// connection, which differs each time.
var ephemeralPort = regexp.MustCompile(`:[3-6][0-9]{4}\b`)

// duplicateKey returns a key that is equal for records that differ only in times, durations and
// ephemeral ports.
func duplicateKey(scope string, r slog.Record) string {
	var key strings.Builder
	key.WriteString(scope + r.Level.String() + r.Message)
	r.Attrs(func(a slog.Attr) bool {
		if kind := a.Value.Kind(); kind != slog.KindDuration && kind != slog.KindTime {
			key.WriteString(" " + a.String())
		}
		return true
	})
	return ephemeralPort.ReplaceAllString(key.String(), "")
}
