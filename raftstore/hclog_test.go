package raftstore

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

func TestRaftLog_WarnsOnlyOfUnexpectedFailures(t *testing.T) {
	t.Parallel()
	stopped := func(text string) bool { return strings.Contains(text, "stopped-peer") }
	for _, tc := range []struct {
		message, peer string
		err           error
		warns         bool
	}{
		{"failed to heartbeat to", "stopped-peer", netutil.ErrRefused, false},
		{"failed to heartbeat to", "other-peer", netutil.ErrRefused, true},
		{"failed to make requestVote RPC", "other-peer", netutil.ErrRefused, false},
		{"failed to make requestVote RPC", "other-peer", errors.New("bad certificate"), true},
		{"rejecting vote request since our last term is greater", "other-peer", nil, false},
	} {
		var out bytes.Buffer
		log := newRaftLogger(slog.New(slog.NewTextHandler(&out, nil)), nil, stopped)
		log.Error(tc.message, "peer", tc.peer, "error", tc.err)
		if warns := out.Len() > 0; warns != tc.warns {
			t.Errorf("%+v: logged %q", tc, out.String())
		}
	}
}

func TestRaftLog_ForwardsToSlog(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug})), nil, nil)
	l.Info("configuration", "servers", hclog.Fmt("%+v", []int{1, 2}))
	l.With("peer", "p").Named("x").Error("failed to heartbeat to")
	l.Debug("suppressed")
	l.Error("suppressed", "error", raft.ErrNothingNewToSnapshot)
	got := out.String()
	for _, want := range []string{`level=DEBUG msg=configuration servers="[1 2]"`,
		`level=WARN msg="failed to heartbeat to" peer=p`} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %q in:\n%s", want, got)
		}
	}
	if strings.Contains(got, "suppressed") {
		t.Error("a debug record or ErrNothingNewToSnapshot was logged at the debug level or above")
	}
}
