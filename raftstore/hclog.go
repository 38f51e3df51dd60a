package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// levelTrace is for what raft logs in normal operation at its debug level.
const levelTrace = slog.LevelDebug - 4

// newRaftLog returns a logger for raft, which wants one of hclog, that writes to a
// *slog.Logger. names makes the UUIDs in a text the names that people gave; nil leaves them.
func newRaftLog(l *slog.Logger, names func(text string) string) hclog.Logger {
	log := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off}) // what it writes by itself
	log.RegisterSink(&raftSink{l: l, names: names})
	return log
}

// raftSink takes what raft logs. What raft calls an error is a peer that does not
// answer: a warning here. This package reports by itself what stops a node.
type raftSink struct {
	l     *slog.Logger
	names func(text string) string
}

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error, hclog.Warn:
		return slog.LevelWarn
	case hclog.Info:
		return slog.LevelDebug
	}
	return levelTrace
}

func (r *raftSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slogLevel(level)
	if slices.Contains(args, any(raft.ErrNothingNewToSnapshot)) {
		to = levelTrace // an answer, see compact
	}
	if !r.l.Enabled(context.Background(), to) {
		return
	}
	if to >= slog.LevelWarn && ordinary(msg, args) {
		to = slog.LevelDebug
	}
	for i, v := range args { // they are this call's own
		if f, ok := v.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
		if to >= slog.LevelWarn && r.names != nil {
			if text := fmt.Sprint(args[i]); r.names(text) != text {
				args[i] = r.names(text)
			}
		}
	}
	r.l.Log(context.Background(), to, msg, args...)
}

// ordinary reports whether a warning is part of every join, or of every end: a
// node that has nothing yet is sent everything, and one that stops hangs up.
func ordinary(msg string, args []any) bool {
	switch msg {
	case "appendEntries rejected, sending older logs", "failed to get previous log",
		"no known peers, aborting election":
		return true
	}
	return slices.ContainsFunc(args, func(v any) bool {
		err, ok := v.(error)
		return ok && errors.Is(err, net.ErrClosed)
	})
}
