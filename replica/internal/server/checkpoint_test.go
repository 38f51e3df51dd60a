package server

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// The log discards the entries that follow the old checkpoint, so a recovery from it would skip them.
func TestCheckpoint_IsRemovedIfItCannotBeReplaced(t *testing.T) {
	s := &Server{logger: slog.New(slog.DiscardHandler)}
	s.config.Options.DataDir = t.TempDir()
	err := errors.Join(
		os.Mkdir(Dir(s.config.Options.DataDir), 0o700),
		s.writeCheckpoint([]byte("old")),
		os.Mkdir(s.checkpointPath()+".tmp", 0o700), // The next write fails.
		s.writeCheckpoint([]byte("new")),
	)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(s.checkpointPath()); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("the old checkpoint is left: %v", err)
	}
}

// The recovered replica may acknowledge writes, so a later recovery must not repeat its drop.
func TestOpen_RemovesTheDropMarkerOfAReadableReplica(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.startPrimary()
		f.fail(a)
		hasMarker := func() bool {
			var recovery replication.Recovery
			a.server.loadCheckpoint(&recovery)
			return recovery.HasDropMarkers()
		}
		checkpoint := wire.AppendBytes([]byte{format.Version}, "dropping\x00\x00\x01")
		checkpoint = wire.AppendBytes(checkpoint, "")
		if err := a.server.writeCheckpoint(checkpoint); err != nil || !hasMarker() {
			t.Fatalf("the drop marker is not saved: %v", err)
		}

		reopened, err := f.open(nodeA)
		if err != nil {
			t.Fatal(err)
		}

		if hasMarker() {
			t.Error("the drop marker is left")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := reopened.server.Run(ctx); err != nil {
			t.Fatal(err)
		}
		wantValue(t, f.start(nodeA).call(getRequest()), "first")
	})
}
