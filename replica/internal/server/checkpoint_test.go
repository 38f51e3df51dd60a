package server

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"testing"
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
