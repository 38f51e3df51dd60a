package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// State is the content of a DataDir, as if all its entries were committed. The most up-to-date node is the one with
// the highest LastTerm, with ties broken by LastIndex.
type State struct {
	Term                uint64             // the newest term that the node has taken part in
	LastIndex, LastTerm uint64             // the newest entry
	SnapshotIndex       uint64             // the last index in the newest usable snapshot, or 0
	Topology            *topology.Topology // the state after LastIndex
	Configuration       raft.Configuration // the newest Raft configuration
	SkippedSnapshots    []string           // one message for each unusable snapshot

	snapshot raft.SnapshotMeta // the newest usable snapshot, or zero
}

// readState reads the newest usable snapshot and replays the entries after it. It changes no file. The log must not
// be open. It returns an error if the DataDir is corrupt or has no cluster state.
func readState(id *disk.Identity) (State, error) {
	state, err := readStateUpTo(id, math.MaxUint64)
	identityClusterID, dir := id.ClusterID(), id.Dir()
	switch {
	case err != nil:
		return State{}, err
	case state.LastIndex == 0 || !state.Topology.Bootstrapped():
		return State{}, noStateError(dir)
	case identityClusterID != "" && identityClusterID != state.Topology.ClusterID:
		return State{}, fmt.Errorf("raftstore: %s names cluster %s, but %s belongs to cluster %s: "+
			"one file was replaced: restore the DataDir from one copy", filepath.Join(dir, disk.IdentityFile),
			identityClusterID, filepath.Join(dir, disk.LogFile), state.Topology.ClusterID)
	}
	return state, nil
}

// readStateUpTo is like readState, but replays no entry after the index limit, and accepts an empty result.
func readStateUpTo(id *disk.Identity, limit uint64) (_ State, err error) {
	dir := id.Dir()
	path := filepath.Join(dir, disk.LogFile)
	snapshots := filepath.Join(dir, disk.SnapshotDir)
	if !id.HasLog() {
		return State{}, noStateError(dir)
	}
	logs, err := OpenLogReadOnly(id)
	if err != nil {
		return State{}, err
	}
	defer func() { err = errors.Join(err, logs.Close()) }()
	state := State{Topology: &topology.Topology{}}
	if _, err := os.Stat(snapshots); !errors.Is(err, fs.ErrNotExist) { // the node may never have taken a snapshot
		snaps, err := disk.NewSnapshots(logs, logs, hclog.NewNullLogger())
		if err != nil {
			return State{}, fmt.Errorf("raftstore: open %s: %w: run as the node's OS user", snapshots, err)
		}
		if err := state.restoreSnapshot(snaps); err != nil {
			return State{}, err
		}
	}
	if err := state.replay(logs, limit); err != nil {
		return State{}, err
	}
	if err := disk.VerifyCoverage(state.SnapshotIndex, logs); err != nil {
		return State{}, fmt.Errorf("raftstore: %s and %s are inconsistent: %w: %s",
			path, snapshots, err, disk.KeepAdvice)
	}
	state.Term, err = termOf(logs)
	if err != nil {
		return State{}, err
	}
	return state, nil
}

// restoreSnapshot initializes s from the newest usable snapshot.
func (s *State) restoreSnapshot(snaps *disk.Snapshots) error {
	scan, err := snaps.Scan()
	if err != nil {
		return err
	}
	s.SkippedSnapshots = scan.Problems
	if len(s.SkippedSnapshots) > 0 && scan.Meta.Index == 0 {
		return fmt.Errorf("raftstore: no snapshot can be read: %s: %s",
			strings.Join(s.SkippedSnapshots, "; "), disk.KeepAdvice)
	}
	s.Topology = scan.Topology
	s.Configuration = scan.Meta.Configuration
	s.SnapshotIndex, s.snapshot = scan.Meta.Index, scan.Meta
	s.LastIndex, s.LastTerm = scan.Meta.Index, scan.Meta.Term
	return nil
}

// replay applies the entries that continue the snapshot, up to the index limit.
func (s *State) replay(logs *disk.Log, limit uint64) error {
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	for index := s.SnapshotIndex + 1; index <= min(last, limit); index++ {
		var entry raft.Log
		err := logs.ReadEntry(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = errors.New("the entry is missing")
		}
		if err != nil {
			return fmt.Errorf("raftstore: read entry %d of %s (last index %d): %w: %s",
				index, logs.Path(), last, err, disk.KeepAdvice)
		}
		if entry.Term < s.LastTerm { // A former leader has not committed the rest, and the snapshot has outdated it.
			return nil
		}
		switch entry.Type {
		case raft.LogCommand:
			decoded, err := fsm.DecodeEntry(entry.Data)
			if err != nil {
				return fmt.Errorf("raftstore: entry %d of %s: %w: use the same clusterkit version as the node",
					index, logs.Path(), err)
			}
			s.Topology, _ = fsm.Apply(s.Topology, index, decoded)
			if err := disk.CheckNotNewer(s.Topology.ClusterVersion); err != nil {
				return err
			}
		case raft.LogConfiguration:
			// ReadEntry has verified the checksum, so the data can be decoded.
			s.Configuration = raft.DecodeConfiguration(entry.Data)
		}
		s.LastIndex, s.LastTerm = entry.Index, entry.Term
	}
	return nil
}

func noStateError(dir string) error {
	return fmt.Errorf("raftstore: DataDir %s holds no state of a cluster: there is nothing to recover: "+
		"choose a node that was a member, or let this one join", dir)
}

// ReplaceLog writes a snapshot of t with the indexes, term and configuration in meta. It then empties the log, so that
// no older configuration remains in it. meta.Index must exceed the log's last index, and the log must not be open.
func ReplaceLog(id *disk.Identity, meta raft.SnapshotMeta, t *topology.Topology) error {
	_, err := writeSnapshot(id, meta, t) // It deletes the entries, because the snapshot ends after them.
	return err
}
