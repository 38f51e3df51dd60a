package raftstore

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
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

// Raft logs on its main loop, where even a wait of 10 ms can cost a short lease.
func TestRaftLog_DoesNotWaitForAStalledLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		defer reader.Close()
		logger, _ := guard.Logger(slog.New(slog.NewTextHandler(writer, nil)))
		began := time.Now()
		newRaftLogger(logger, nil, nil).Error("a failure")
		if waited := time.Since(began); waited != 0 {
			t.Errorf("Raft has waited for %v", waited)
		}
		if line, err := bufio.NewReader(reader).ReadString('\n'); !strings.Contains(line, "a failure") {
			t.Errorf("the log has %q, with the error %v", line, err)
		}
	})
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
