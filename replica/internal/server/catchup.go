package server

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
)

// catchUpLogDir implements catchup.Files with a directory, which the first write creates.
type catchUpLogDir string

// CatchUpFiles returns the files of the engine's catch-up log.
func (s *Server) CatchUpFiles() catchup.Files { return s.catchUpLogDir() }

func (s *Server) catchUpLogDir() catchUpLogDir {
	return catchUpLogDir(filepath.Join(Dir(s.config.Options.DataDir), "catchup"))
}

func (d catchUpLogDir) path(id uint64) string {
	return filepath.Join(string(d), strconv.FormatUint(id, 10))
}

// Write implements catchup.Files.
func (d catchUpLogDir) Write(id uint64, data []byte) error {
	if err := os.Mkdir(string(d), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.WriteFile(d.path(id), data, 0o600)
}

// ReadAt implements catchup.Files.
func (d catchUpLogDir) ReadAt(id uint64, data []byte, offset int64) error {
	file, err := os.Open(d.path(id))
	if err != nil {
		return err
	}
	_, err = file.ReadAt(data, offset)
	return errors.Join(err, file.Close())
}

// Remove implements catchup.Files.
func (d catchUpLogDir) Remove(id uint64) error { return os.RemoveAll(d.path(id)) }

// clearCatchUpLog deletes the files of an earlier process. The caller must have locked the log.
func (s *Server) clearCatchUpLog() {
	if err := os.RemoveAll(string(s.catchUpLogDir())); err != nil {
		s.logger.Warn("deleting the old catch-up log failed", "error", err)
	}
}

// updateCatchUpLogSpace tells the engine how much space is left. The caller holds the mutex.
func (s *Server) updateCatchUpLogSpace() {
	s.engine.Replication.CatchUpLog().SetSpace(cmp.Or(s.config.CatchUpBytes, math.MaxInt64), s.storage.SpareBytes())
}

func (s *Server) runCatchUpTask(task catchup.Task) {
	err := task.Run(s.catchUpLogDir(), s.storage)
	if err != nil && s.ctx.Err() == nil {
		s.logger.Warn("disk access for a catch-up failed; a replica may need a snapshot", "error", err)
	}
	s.Inspect(func(e *engine.Engine) { task.Finish(err) })
}
