package raftstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// keepAdvice is appended to the errors that report corrupt storage during a recovery. The DataDir may be the
// last copy of the cluster's state, so the operator must not wipe it.
const keepAdvice = "keep this DataDir as it is, and recover another survivor, or restore a copy of it"

// StoredState is the Raft state in the DataDir of a stopped node, after all checksums have been verified and the
// whole log has been replayed.
type StoredState struct {
	// Dir is the path of the DataDir. The other three fields identify its node and cluster.
	Dir, NodeID, UUID, ClusterID string
	// Term is the newest term this node has taken part in.
	Term uint64
	// LastIndex and LastTerm identify the newest entry, which may be uncommitted. The most up-to-date node is
	// the one with the highest LastTerm, with ties broken by LastIndex.
	LastIndex, LastTerm uint64
	// SnapshotIndex is the last index in the snapshot that the replay started from, or 0 if there is none.
	SnapshotIndex uint64
	// Topology is the state after LastIndex, as if all entries were committed.
	Topology *topology.Topology
	// Servers is the newest Raft configuration, committed or not.
	Servers []Server
	// SkippedSnapshots has one message for each snapshot that was skipped as unusable.
	SkippedSnapshots []string
}

// StoppedStore gives access to the DataDir of a stopped node, and holds its lock until Close. It is not safe for
// concurrent use.
type StoppedStore struct {
	id    *Identity
	log   *slog.Logger
	state StoredState
}

// OpenStopped locks the DataDir of a stopped node and reads its state without modifying it. An empty nodeID
// matches any node. logger receives Raft's log output, and may be nil. Reading a large log takes seconds.
//
// It returns an error that names the file if the directory is in use, is not a DataDir, belongs to another
// NodeID, has no cluster state, or is corrupt.
func OpenStopped(dir, nodeID string, logger *slog.Logger) (*StoppedStore, error) {
	id, err := lockExistingIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	s := &StoppedStore{id: id, log: cmp.Or(logger, slog.New(slog.DiscardHandler))}
	if err := s.load(); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return s, nil
}

// State returns the state in the DataDir. After Recover, it returns the recovered state. The caller must not
// modify the topology or the slices in the result.
func (s *StoppedStore) State() StoredState { return s.state }

// Close unlocks the DataDir, so that the node can start again. It may be called more than once.
func (s *StoppedStore) Close() error { return s.id.Close() }

// lockExistingIdentity locks a DataDir and reads its identity. Unlike LoadIdentity, it does not increment the
// incarnation, and creates only the lock file.
func lockExistingIdentity(dir, nodeID string) (*Identity, error) {
	path := filepath.Join(dir, identityFile)
	// Check before locking, so that no lock file is left in an unrelated directory.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("raftstore: %s is not a DataDir: it has no %s: "+
			"name the DataDir of a node that has been a member", dir, identityFile)
	} else if err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w: run as the node's OS user", path, err)
	}
	return lockIdentity(dir, func(i *Identity) error { return i.load(nodeID, keepAdvice) })
}

// load reads the newest usable snapshot and replays the entries after it.
func (s *StoppedStore) load() (err error) {
	dir := s.id.dir
	path := filepath.Join(dir, logFile)
	snapshots := filepath.Join(dir, snapshotDir)
	if !s.id.hasLog() {
		return noStateError(dir)
	}
	db, err := openBoltReadOnly(s.id)
	if err != nil {
		return err
	}
	logs, err := newDisk(db, path, newGuard(func(error) {}), true)
	if err != nil {
		return errors.Join(fmt.Errorf("%w: %s", err, keepAdvice), db.Close())
	}
	defer func() { err = errors.Join(err, logs.Close()) }()
	state := StoredState{Dir: dir, NodeID: s.id.NodeID(), UUID: s.id.UUID(), Topology: &topology.Topology{}}
	if _, err := os.Stat(snapshots); !errors.Is(err, fs.ErrNotExist) { // the node may never have taken a snapshot
		snaps, err := newSnapshotStore(dir, newRaftLogger(s.log, nil, nil), nil)
		if err != nil {
			return fmt.Errorf("raftstore: open %s: %w: run as the node's OS user", snapshots, err)
		}
		if err := state.restoreSnapshot(snaps); err != nil {
			return err
		}
	}
	if err := state.replay(logs); err != nil {
		return err
	}
	if err := verifyCoverage(state.SnapshotIndex, logs); err != nil {
		return fmt.Errorf("raftstore: %s and %s are inconsistent: %w: %s", path, snapshots, err, keepAdvice)
	}
	state.Term, err = logs.GetUint64(keyTerm)
	if isStoreFailure(err) {
		return err
	}
	state.ClusterID = state.Topology.ClusterID
	identityClusterID := s.id.ClusterID()
	switch {
	case state.LastIndex == 0 || !state.Topology.Bootstrapped():
		return noStateError(dir)
	case identityClusterID != "" && identityClusterID != state.ClusterID:
		return fmt.Errorf("raftstore: %s names cluster %s, but %s belongs to cluster %s: one file was replaced: "+
			"restore the DataDir from one copy",
			filepath.Join(dir, identityFile), identityClusterID, path, state.ClusterID)
	}
	s.state = state
	return nil
}

// restoreSnapshot initializes s from the newest usable snapshot.
func (s *StoredState) restoreSnapshot(snaps *snapshotStore) error {
	scan, err := snaps.scan()
	if err != nil {
		return err
	}
	s.SkippedSnapshots = scan.problems
	if len(s.SkippedSnapshots) > 0 && scan.meta.Index == 0 {
		return fmt.Errorf("raftstore: no snapshot can be read: %s: %s",
			strings.Join(s.SkippedSnapshots, "; "), keepAdvice)
	}
	s.Topology = scan.topology
	s.Servers = fromRaftServers(scan.meta.Configuration.Servers)
	s.SnapshotIndex = scan.meta.Index
	s.LastIndex, s.LastTerm = scan.meta.Index, scan.meta.Term
	return nil
}

// replay applies every entry after the snapshot.
func (s *StoredState) replay(logs *disk) error {
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	for index := s.SnapshotIndex + 1; index <= last; index++ {
		var entry raft.Log
		err := logs.readEntry(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = errors.New("the entry is missing")
		}
		if err != nil {
			return fmt.Errorf("raftstore: read entry %d of %s (last index %d): %w: %s",
				index, logs.path, last, err, keepAdvice)
		}
		switch entry.Type {
		case raft.LogCommand:
			decoded, err := fsm.DecodeEntry(entry.Data)
			if err != nil {
				return fmt.Errorf("raftstore: entry %d of %s: %w: use the same clusterkit version as the node",
					index, logs.path, err)
			}
			s.Topology, _ = fsm.Apply(s.Topology, index, decoded)
			if err := checkNotNewer(s.Topology.ClusterVersion); err != nil {
				return err
			}
		case raft.LogConfiguration:
			// readEntry has verified the checksum, so the data can be decoded.
			s.Servers = fromRaftServers(raft.DecodeConfiguration(entry.Data).Servers)
		}
		s.LastIndex, s.LastTerm = entry.Index, entry.Term
	}
	return nil
}

func noStateError(dir string) error {
	return fmt.Errorf("raftstore: DataDir %s holds no state of a cluster: there is nothing to recover: "+
		"choose a node that was a member, or let this one join", dir)
}

// openBoltReadOnly verifies an existing log file and opens it read-only.
func openBoltReadOnly(id *Identity) (db *raftboltdb.BoltStore, err error) {
	path := id.path(logFile)
	var owner []byte
	err = catchPanic(func() error {
		if err := verifyLogFile(path); err != nil {
			return err
		}
		db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(true)})
		if err == nil {
			owner, _ = db.Get(keyUUID) // a missing owner fails the comparison below
		}
		return err
	})
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, openError(path, err)
	case err != nil:
		return nil, fmt.Errorf("raftstore: open %s: %w: %s", path, err, keepAdvice)
	case string(owner) != id.UUID():
		return nil, errors.Join(fmt.Errorf("raftstore: %s is not the log that node %s wrote under this identity: "+
			"restore the DataDir from one copy", path, id.NodeID()), db.Close())
	}
	return db, nil
}
