package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/wal"
	"github.com/skshohagmiah/clusterkit/topology"
)

// The names of the stream protocols between nodes.
const (
	replicationProtocol = "replica/log"
	snapshotProtocol    = "replica/snapshot"
)

const (
	maxConcurrentSnapshots   = 4
	maxConcurrentMemberships = 64
)

// rejoinAdvice tells an operator how to replace the local data by that of the other replicas.
const rejoinAdvice = "restore the files, or replace this node by starting it with an empty DataDir and JoinAddr; " +
	"it then copies its partitions from the other replicas"

// Dir returns the directory in which a node keeps its tables.
func Dir(dataDir string) string { return filepath.Join(dataDir, topology.TableStore) }

// markerPath returns the file whose existence tells the node that its cluster uses tables.
func markerPath(dataDir string) string { return filepath.Join(dataDir, "stores", topology.TableStore) }

// Open recovers the node's tables from disk, and opens its listeners.
// After it has succeeded, the caller must call Run.
func Open(config Config) (*Server, error) {
	s := &Server{
		config:          config,
		logger:          config.Options.Logger,
		started:         time.Now(),
		logReady:        make(chan struct{}, 1),
		storageReady:    make(chan struct{}, 1),
		snapshotSlots:   make(chan struct{}, maxConcurrentSnapshots),
		membershipSlots: make(chan struct{}, maxConcurrentMemberships),
		checkpoints:     checkpointQueue{slot: make(chan struct{}, 1)},
		shortLookups:    lookupQueue{ready: make(chan struct{}, 1), batchSize: shortLookupBatch},
		longLookups:     lookupQueue{ready: make(chan struct{}, 1), batchSize: 1},
		outgoing:        make(map[string]*link),
		incoming:        make(map[string]*link),
		memberships:     make(map[engine.MembershipChange]bool),
		copySessions:    make(map[int]uint64),
	}
	if err := s.open(); err != nil {
		return nil, errors.Join(err, s.closeAfterError())
	}
	s.ctx, s.fail = context.WithCancelCause(context.Background())
	return s, nil
}

func (s *Server) open() (err error) {
	options := s.config.Options
	dir := Dir(options.DataDir)
	engineConfig := engine.Config{
		NodeID:        s.config.Host.ID(),
		HasLease:      s.hasLease,
		MayCopy:       s.mayCopy,
		Volatile:      options.Volatile,
		SegmentBytes:  int(s.config.LogBytes / 2),
		RetainBytes:   s.config.RetainBytes,
		QueueBytes:    queueBytes,
		SlowThreshold: s.config.SlowThreshold,
	}
	var recovery engine.Recovery
	remaining := 0
	if !options.Volatile {
		if err := s.openLog(dir, &recovery); err != nil {
			return err
		}
		engineConfig.SegmentBytes = s.log.SegmentBytes()
		remaining = s.log.Remaining()
		s.loadCheckpoint(&recovery)
	}

	storageConfig := s.config.Storage
	storageConfig.Dir = filepath.Join(dir, "data")
	storageConfig.Volatile = options.Volatile
	storageConfig.Logger = s.logger
	if s.storage, err = storage.Open(storageConfig); err != nil {
		return fmt.Errorf("open the table storage in %s: %w", storageConfig.Dir, err)
	}
	if s.engine, err = recovery.Finish(engineConfig, s.storage, remaining); err != nil {
		return fmt.Errorf("recover the tables in %s: %w", dir, err)
	}
	if s.replicationListener, err = s.config.Host.ListenStream(replicationProtocol); err != nil {
		return err
	}
	s.snapshotListener, err = s.config.Host.ListenStream(snapshotProtocol)
	return err
}

func (s *Server) openLog(dir string, recovery *engine.Recovery) error {
	if err := checkDir(s.config.Options.DataDir); err != nil {
		return err
	}
	if err := fsutil.EnsurePrivateDir(dir); err != nil {
		return err
	}
	if err := writeFormat(dir); err != nil {
		return fmt.Errorf("record the format of the tables in %s: %w", dir, err)
	}
	_, err := os.Stat(filepath.Join(dir, "wal"))
	if s.config.SparseLog && errors.Is(err, fs.ErrNotExist) {
		if err := wal.CreateSparse(filepath.Join(dir, "wal"), s.config.LogBytes); err != nil {
			return fmt.Errorf("create the table log in %s: %w", dir, err)
		}
	}
	log, err := wal.Open(filepath.Join(dir, "wal"), s.config.LogBytes, s.logger, recovery.Replay)
	if errors.Is(err, wal.ErrDamaged) {
		return fmt.Errorf("%w: %s", err, rejoinAdvice)
	}
	if err != nil {
		return fmt.Errorf("open the table log in %s: %w", dir, err)
	}
	s.log = log
	if s.config.WrapLog != nil {
		s.log = s.config.WrapLog(log)
	}
	return nil
}

// checkDir refuses tables in an unsupported format, and a DataDir that has lost its tables. It writes nothing.
func checkDir(dataDir string) error {
	dir := Dir(dataDir)
	if err := checkFormat(dir); err != nil {
		return err
	}
	if _, err := os.Stat(markerPath(dataDir)); err != nil {
		return nil // The node has not stored tables yet.
	}
	for _, name := range []string{"wal", "data"} {
		files, err := os.ReadDir(filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if len(files) == 0 {
			return fmt.Errorf("this node has stored tables, but %s is empty: %s",
				filepath.Join(dir, name), rejoinAdvice)
		}
	}
	return nil
}

// writeMarker records durably that the cluster uses tables. The node then refuses a program without them.
func writeMarker(dataDir string) error {
	path := markerPath(dataDir)
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if err := fsutil.EnsurePrivateDir(filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return errors.Join(fsutil.SyncDir(filepath.Dir(path)), fsutil.SyncDir(dataDir))
}

func (s *Server) closeListeners() error {
	var errs []error
	for _, listener := range []net.Listener{s.replicationListener, s.snapshotListener} {
		if listener == nil {
			continue
		}
		if err := listener.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// closeAfterError releases what a failed open has acquired.
func (s *Server) closeAfterError() error {
	err := s.closeListeners()
	if s.storage != nil {
		err = errors.Join(err, s.storage.Close())
	}
	if s.log != nil {
		err = errors.Join(err, s.log.Close())
	}
	return err
}

// SkipAllocation makes a new node start faster in a test. Its log is sparse, and by default it has no reserve.
func SkipAllocation(config *Config) {
	config.SparseLog = true
	config.Storage.ReserveBytes = cmp.Or(config.Storage.ReserveBytes, -1)
}
