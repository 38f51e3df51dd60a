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

	"github.com/puzpuzpuz/xsync/v4"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/switches"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/internal/wal"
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

// ErrStoreDamaged means that the table store cannot be opened, because it has lost data.
var ErrStoreDamaged = errors.New("the table store cannot be opened")

// Dir returns the directory in which a node keeps its tables.
func Dir(dataDir string) string { return filepath.Join(dataDir, topology.TableStore) }

// markerPath returns the file whose existence tells the node that its cluster uses tables.
func markerPath(dataDir string) string { return filepath.Join(dataDir, "stores", topology.TableStore) }

// Open recovers the node's tables from disk, and opens its listeners.
// After it has succeeded, the caller must call Run. If files are lost or damaged, the error matches
// ErrStoreDamaged and names the file.
func Open(config Config) (s *Server, err error) {
	if err = checkDir(config); err == nil {
		s, err = newServer(config)
	}
	if err != nil && isDamage(err) {
		return nil, fmt.Errorf("%w: %w", ErrStoreDamaged, err)
	}
	return s, err
}

// storageConfig completes config.Storage. The seal is outside of pebble's directory, so that it also reveals an older
// copy of that directory.
func (config *Config) storageConfig() storage.Config {
	dir := Dir(config.Options.DataDir)
	complete := config.Storage
	complete.Dir = filepath.Join(dir, "data")
	complete.SealPath = filepath.Join(dir, "seal")
	complete.Volatile = config.Options.Volatile
	complete.Logger = config.Options.Logger
	return complete
}

// newServer opens the store, and creates the parts of it that are missing.
func newServer(config Config) (*Server, error) {
	s := &Server{
		config:          config,
		logger:          config.Options.Logger,
		started:         time.Now(),
		mu:              xsync.NewRBMutex(),
		wakeTimer:       time.NewTimer(0),
		logReady:        make(chan struct{}, 1),
		storageReady:    make(chan struct{}, 1),
		snapshotSlots:   make(chan struct{}, maxConcurrentSnapshots),
		membershipSlots: make(chan struct{}, maxConcurrentMemberships),
		checkpoints:     checkpointQueue{slot: make(chan struct{}, 1)},
		shortLookups:    lookupQueue{ready: make(chan struct{}, 1), batchSize: shortLookupBatch},
		longLookups:     lookupQueue{ready: make(chan struct{}, 1), batchSize: 1},
		lagTimer:        time.NewTimer(lag.CheckInterval),
		outgoing:        make(map[string]*link),
		incoming:        make(map[string]*link),
		memberships:     make(map[fsm.Command]bool),
		copySessions:    make(map[int]uint64),
	}
	if !switches.GroupCommit.On() {
		s.config.IgnoreCPU = true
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
		Replication: replication.Config{
			BusyCallers:   rounds.DefaultBusyCallers,
			NodeID:        s.config.Host.ID(),
			HasLease:      s.hasLease,
			LeaseVersion:  func() uint64 { return s.config.Host.Topology().Version },
			MayCopy:       s.mayCopy,
			MayJoin:       s.mayJoin,
			Volatile:      options.Volatile,
			SegmentBytes:  int(s.config.LogBytes / 2),
			RetainBytes:   s.config.RetainBytes,
			SlowThreshold: s.config.SlowThreshold,
		},
		Tables: tablestate.Config{CacheBytes: s.config.storageConfig().ReservableCacheBytes(), QueueBytes: queueBytes},
	}
	var recovery replication.Recovery
	remaining := 0
	if !options.Volatile {
		if err := s.openLog(dir, &recovery); err != nil {
			return err
		}
		engineConfig.Replication.SegmentBytes = s.log.SegmentBytes()
		remaining = s.log.Remaining()
		s.loadCheckpoint(&recovery)
		s.clearCatchUpLog()
	}

	storageConfig := s.config.storageConfig()
	if s.storage, err = storage.Open(storageConfig); err != nil {
		return fmt.Errorf("open the table storage in %s: %w", storageConfig.Dir, err)
	}
	if s.engine, err = engine.Recover(engineConfig, &recovery, s.storage, remaining); err != nil {
		return fmt.Errorf("recover the tables in %s: %w", dir, err)
	}
	if recovery.HasDropMarkers() {
		// Storage needs no flush, because this process has not written to it.
		if err := s.writeCheckpoint(s.engine.Replication.Checkpoint()); err != nil {
			return fmt.Errorf("replace the table checkpoint in %s: %w", dir, err)
		}
	}
	if s.replicationListener, err = s.config.Host.ListenStream(replicationProtocol); err != nil {
		return err
	}
	s.snapshotListener, err = s.config.Host.ListenStream(snapshotProtocol)
	return err
}

func (s *Server) openLog(dir string, recovery *replication.Recovery) error {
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
	if err != nil {
		return fmt.Errorf("open the table log in %s: %w", dir, err)
	}
	s.log = log
	if s.config.WrapLog != nil {
		s.log = s.config.WrapLog(log)
	}
	return nil
}

// watchFiles stops the server if its log or its storage is deleted. The node watches only its own part of DataDir.
func (s *Server) watchFiles() {
	held := []string{filepath.Join("data", "LOCK")} // Pebble keeps this file open.
	for _, name := range wal.SegmentNames() {
		held = append(held, filepath.Join("wal", name))
	}
	if err := fsutil.WatchFiles(s.ctx, Dir(s.config.Options.DataDir), held); err != nil {
		s.fail(err)
	}
}

// checkDir refuses tables in an unsupported format, and a DataDir that has lost its tables. It writes nothing.
func checkDir(config Config) error {
	if config.Options.Volatile {
		return nil
	}
	dir := Dir(config.Options.DataDir)
	if err := checkFormat(dir); err != nil {
		return err
	}
	storageConfig := config.storageConfig()
	hasStorage, err := hasFiles(storageConfig.Dir)
	if err != nil {
		return err
	}
	// A node creates its log first, then its storage, and then the marker.
	hasMarker := mayExist(markerPath(config.Options.DataDir))
	if hasStorage || hasMarker {
		if err := checkLayout(dir); err != nil {
			return err
		}
		if err := wal.CheckExists(filepath.Join(dir, "wal")); err != nil {
			return err
		}
	}
	return storage.CheckFiles(storageConfig, hasMarker)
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

// AdjustForTests makes a new node start faster in a test. Its log is sparse, and by default it has no reserve.
// Its behavior does not depend on the load of the machine.
func AdjustForTests(config *Config) {
	config.SparseLog = true
	config.IgnoreCPU = true
	config.Storage.ReserveBytes = cmp.Or(config.Storage.ReserveBytes, -1)
}
