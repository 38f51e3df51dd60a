package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
)

// checkpointPath returns the file that holds the result of Node.Checkpoint, followed by its CRC-32.
func (s *Server) checkpointPath() string {
	return filepath.Join(Dir(s.config.Options.DataDir), "checkpoint")
}

// loadCheckpoint passes the checkpoint to recovery if it is intact. Intact storage opens without it.
func (s *Server) loadCheckpoint(recovery *replication.Recovery) {
	content, err := os.ReadFile(s.checkpointPath())
	end := len(content) - crc32.Size
	if err != nil || end < 0 || crc32.ChecksumIEEE(content[:end]) != binary.BigEndian.Uint32(content[end:]) {
		return
	}
	if err := recovery.SetCheckpoint(content[:end]); err != nil {
		s.logger.Warn("reading the table checkpoint failed", "file", s.checkpointPath(), "error", err)
	}
}

// saveCheckpoint flushes storage, and saves a checkpoint; see replication/checkpoint.go. If it reports false, the
// server has failed or stopped.
func (s *Server) saveCheckpoint() bool {
	if s.config.Options.Volatile {
		return true
	}
	if err := s.flushWithCheckpoint(); err != nil {
		s.fail(fmt.Errorf("flush the table storage: %w", err))
		return false
	}
	return true
}

func (s *Server) flushWithCheckpoint() error {
	requested := s.checkpoints.started.Load()
	if !acquire(s.ctx, s.checkpoints.slot) {
		return context.Cause(s.ctx)
	}
	defer func() { <-s.checkpoints.slot }()
	if s.checkpoints.finished > requested {
		return nil // Another caller has saved one that started after this call.
	}
	number := s.checkpoints.started.Add(1)
	s.mu.Lock()
	checkpoint := s.engine.Replication.Checkpoint()
	s.mu.Unlock()
	if err := s.storage.Flush(s.ctx); err != nil {
		return err
	}
	if err := s.writeCheckpoint(checkpoint); err != nil {
		return err
	}
	s.checkpoints.finished = number
	return nil
}

// checkpointQueue lets concurrent callers share one checkpoint.
type checkpointQueue struct {
	// slot is a semaphore for one caller. It guards finished.
	slot chan struct{}
	// started and finished are the numbers of the last checkpoints that have started and succeeded.
	started  atomic.Uint64
	finished uint64
}

// writeCheckpoint replaces the file. If that fails, as on a full disk, it removes the obsolete one.
func (s *Server) writeCheckpoint(checkpoint []byte) error {
	path := s.checkpointPath()
	content := binary.BigEndian.AppendUint32(checkpoint, crc32.ChecksumIEEE(checkpoint))
	err := fsutil.WriteDurably(path, content)
	if err == nil {
		return nil
	}
	s.logger.Warn("writing the table checkpoint failed", "file", path, "error", err)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fsutil.SyncDir(filepath.Dir(path))
}
