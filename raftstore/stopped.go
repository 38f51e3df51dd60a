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

	"github.com/skshohagmiah/clusterkit/topology"
)

// recoverElsewhere is the remedy for damage in what may be the last copy:
// unlike a node of a cluster that has its quorum, it must not be wiped.
const recoverElsewhere = "keep this DataDir as it is, and recover another survivor, or restore a copy of it"

// Held is what the DataDir of a stopped node holds: every entry read, every
// checksum verified, and the log replayed to its end.
type Held struct {
	Dir, NodeID, UUID, ClusterID string
	// Term is the newest term this node has taken part in.
	Term uint64
	// LastIndex and LastTerm are those of the newest entry, committed or not.
	// Of several nodes, the one with the highest LastTerm knows most, and
	// among those the one with the highest LastIndex.
	LastIndex, LastTerm uint64
	// SnapshotIndex is where the snapshot ends that the entries follow; 0 for none.
	SnapshotIndex uint64
	// Topology is the state after LastIndex, as if all entries were committed.
	Topology *topology.Topology
	// Servers is the newest Raft configuration, committed or not.
	Servers []Server
	// Damaged says which snapshots were passed over, and why.
	Damaged []string
}

// Stopped is the DataDir of a node that does not run, held under its lock
// until Close. It is for one goroutine.
type Stopped struct {
	id   *Identity
	log  *slog.Logger
	held Held
}

// OpenStopped locks the DataDir of a stopped node and reads what it holds,
// without changing anything of it. nodeID may be "" when it does not matter
// whose DataDir it is. It refuses a directory that a process holds, that is
// not a DataDir or belongs to another NodeID, that holds no state, or in which
// something is damaged, and names the file. It blocks while the log is read:
// seconds for a large one. logger receives what Raft has to say, nil discards it.
func OpenStopped(dir, nodeID string, logger *slog.Logger) (*Stopped, error) {
	id, err := holdIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	s := &Stopped{id: id, log: cmp.Or(logger, slog.New(slog.DiscardHandler))}
	if err := s.read(); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return s, nil
}

// Held returns what the DataDir holds; after Recover, what it holds since.
// The caller must not change what it points to.
func (s *Stopped) Held() Held { return s.held }

// Close lets the node start again. It may be called more than once.
func (s *Stopped) Close() error { return s.id.Close() }

// holdIdentity locks a DataDir and reads its identity. Unlike LoadIdentity it
// counts no start and creates nothing but the lock.
func holdIdentity(dir, nodeID string) (*Identity, error) {
	path := filepath.Join(dir, identityFile)
	// Before the lock, which would leave a file in a directory of others.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("raftstore: %s is no DataDir: it holds no %s: "+
			"name the DataDir of a node that has been a member", dir, identityFile)
	} else if err != nil {
		return nil, fmt.Errorf("raftstore: read %s: %w: run as the user that the node runs as", path, err)
	}
	return lockIdentity(dir, func(i *Identity) error { return i.read(nodeID, recoverElsewhere) })
}

// read fills in what the DataDir holds: the newest snapshot that can be read, and every
// entry behind it.
func (s *Stopped) read() (err error) {
	dir := s.id.dir
	path, snapshots := filepath.Join(dir, logFile), filepath.Join(dir, snapshotDir)
	if !s.id.hasLog() {
		return noState(dir)
	}
	db, err := openBoltReadOnly(s.id)
	if err != nil {
		return err
	}
	logs, err := newDisk(db, path, newGuard(func(error) {}), true)
	if err != nil {
		return errors.Join(fmt.Errorf("%w: %s", err, recoverElsewhere), db.Close())
	}
	defer func() { err = errors.Join(err, logs.Close()) }()
	h := Held{Dir: dir, NodeID: s.id.NodeID(), UUID: s.id.UUID(), Topology: &topology.Topology{}}
	if _, err := os.Stat(snapshots); !errors.Is(err, fs.ErrNotExist) { // there may have been none ever
		snaps, err := newSnapshotStore(dir, newRaftLog(s.log, nil), nil)
		if err != nil {
			return fmt.Errorf("raftstore: open %s: %w: run as the user that the node runs as", snapshots, err)
		}
		if err := h.takeSnapshot(snaps); err != nil {
			return err
		}
	}
	if err := h.replay(logs); err != nil {
		return err
	}
	if err := holds(h.SnapshotIndex, logs); err != nil {
		return fmt.Errorf("raftstore: %s and %s do not go together: %w: %s", path, snapshots, err, recoverElsewhere)
	}
	h.Term, err = logs.GetUint64(keyTerm)
	if failed(err) {
		return err
	}
	h.ClusterID = h.Topology.ClusterID
	switch known := s.id.ClusterID(); {
	case h.LastIndex == 0 || !h.Topology.Founded():
		return noState(dir)
	case known != "" && known != h.ClusterID:
		return fmt.Errorf("raftstore: %s says cluster %s, but %s belongs to cluster %s: one of them was exchanged: "+
			"restore the DataDir from one copy",
			filepath.Join(dir, identityFile), known, path, h.ClusterID)
	}
	s.held = h
	return nil
}

// takeSnapshot begins with the newest snapshot that can be read.
func (h *Held) takeSnapshot(snaps *snapshotStore) error {
	f, err := snaps.find()
	if err != nil {
		return err
	}
	h.Damaged = f.problems
	if len(h.Damaged) > 0 && f.meta.Index == 0 {
		return fmt.Errorf("raftstore: no snapshot can be read: %s: %s",
			strings.Join(h.Damaged, "; "), recoverElsewhere)
	}
	h.Topology, h.Servers = f.topology, fromRaft(f.meta.Configuration.Servers)
	h.SnapshotIndex, h.LastIndex, h.LastTerm = f.meta.Index, f.meta.Index, f.meta.Term
	return nil
}

// replay applies every entry behind the snapshot.
func (h *Held) replay(logs *disk) error {
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	for index := h.SnapshotIndex + 1; index <= last; index++ {
		var l raft.Log
		err := logs.entry(index, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = errors.New("the entry is missing")
		}
		if err != nil {
			return fmt.Errorf("raftstore: read entry %d of %s, whose last is %d: %w: %s",
				index, logs.path, last, err, recoverElsewhere)
		}
		switch l.Type {
		case raft.LogCommand:
			e, err := topology.DecodeEntry(l.Data)
			if err != nil {
				return fmt.Errorf("raftstore: entry %d of %s: %w: use the clusterkit of the version that the node ran",
					index, logs.path, err)
			}
			h.Topology, _ = h.Topology.Apply(index, e)
		case raft.LogConfiguration:
			h.Servers = fromRaft(raft.DecodeConfiguration(l.Data).Servers) // the checksum vouches for the bytes
		}
		h.LastIndex, h.LastTerm = l.Index, l.Term
	}
	return nil
}

func noState(dir string) error {
	return fmt.Errorf("raftstore: DataDir %s holds no state of a cluster: there is nothing to recover: "+
		"choose a node that was a member, or let this one join", dir)
}

// openBoltReadOnly opens an existing log without writing a page of it.
func openBoltReadOnly(id *Identity) (db *raftboltdb.BoltStore, err error) {
	path := id.path(logFile)
	var owner []byte
	err = contained(func() error {
		if err := verify(path); err != nil {
			return err
		}
		if db, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(true)}); err == nil {
			owner, _ = db.Get(keyUUID) // without one it is nobody's
		}
		return err
	})
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return nil, openError(path, err)
	case err != nil:
		return nil, fmt.Errorf("raftstore: open %s: %w: %s", path, err, recoverElsewhere)
	case string(owner) != id.UUID():
		return nil, errors.Join(fmt.Errorf("raftstore: %s is not the log that node %s wrote under this identity: "+
			"restore the DataDir from one copy", path, id.NodeID()), db.Close())
	}
	return db, nil
}
