package raftstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/hashicorp/go-hclog"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

// levelTrace is the slog level for Raft's debug output.
const levelTrace = slog.LevelDebug - 4

// newRaftLogger adapts l to the hclog.Logger that Raft requires. replaceUUIDs replaces the node UUIDs in a
// warning with node IDs. mentionsStoppedPeer reports whether a text mentions a peer that stopped on purpose.
// Both may be nil.
func newRaftLogger(
	l *slog.Logger, replaceUUIDs func(text string) string, mentionsStoppedPeer func(text string) bool,
) hclog.Logger {
	log := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off}) // only the sink writes output
	log.RegisterSink(&raftSink{logger: l, replaceUUIDs: replaceUUIDs, mentionsStoppedPeer: mentionsStoppedPeer})
	return log
}

// raftSink forwards Raft's log records to slog. It lowers errors to warnings, because Raft logs an error for
// every unreachable peer. This package logs fatal failures itself.
type raftSink struct {
	logger              *slog.Logger
	replaceUUIDs        func(text string) string
	mentionsStoppedPeer func(text string) bool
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

// Accept implements hclog.SinkAdapter.
func (r *raftSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	outLevel := slogLevel(level)
	if slices.Contains(args, any(raft.ErrNothingNewToSnapshot)) {
		outLevel = levelTrace // not a failure: the node has applied nothing since its start
	}
	if !r.logger.Enabled(context.Background(), outLevel) {
		return
	}
	if outLevel >= slog.LevelWarn && (isExpectedWarning(msg, args) || r.aboutStoppedPeer(args)) {
		outLevel = slog.LevelDebug
	}
	for i, v := range args { // args belongs to this call, so it may be modified
		if f, ok := v.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
		if outLevel >= slog.LevelWarn && r.replaceUUIDs != nil {
			if text := fmt.Sprint(args[i]); r.replaceUUIDs(text) != text {
				args[i] = r.replaceUUIDs(text)
			}
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // hclog holds a mutex that all of Raft shares, so do not wait for the record; see guard.Logger.
	r.logger.Log(ctx, outLevel, msg, args...)
}

// aboutStoppedPeer reports whether a warning concerns a peer that is expected to be unreachable.
func (r *raftSink) aboutStoppedPeer(args []any) bool {
	return r.mentionsStoppedPeer != nil && r.mentionsStoppedPeer(fmt.Sprint(args...))
}

// isExpectedWarning reports whether a warning is a normal part of a join, an election or a shutdown. The node
// itself reports a missing quorum, so the steps of an election need no warning.
func isExpectedWarning(msg string, args []any) bool {
	switch msg {
	case "appendEntries rejected, sending older logs", "failed to get previous log",
		"no known peers, aborting election", "heartbeat timeout reached, starting election",
		"not part of stable configuration, aborting election":
		return true
	case "rejecting vote request since our last term is greater",
		"rejecting vote request since our last index is greater",
		"rejecting vote request since we have a leader",
		"rejecting pre-vote request since our last term is greater",
		"rejecting pre-vote request since our last index is greater",
		"rejecting pre-vote request since we have a leader":
		return true
	case "failed to make requestVote RPC":
		if hasError(args, netutil.ErrRefused) {
			return true
		}
	}
	return hasError(args, net.ErrClosed)
}

// hasError reports whether one of a log record's arguments is an error that matches target.
func hasError(args []any, target error) bool {
	return slices.ContainsFunc(args, func(v any) bool {
		err, ok := v.(error)
		return ok && errors.Is(err, target)
	})
}
