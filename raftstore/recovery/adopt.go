package recovery

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fstree"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// termKey is the key under which Raft stores its current term.
const termKey = "CurrentTerm"

// AdoptTopology replaces the topology of the node with that of another node, whose Raft files were copied to the
// directory from. It changes only the Raft state in the DataDir.
//
// A node rebuilds its topology at each start, from its snapshot and the entries after it. Those entries are the same on
// all nodes, so only the snapshot needs a replacement. Suppose that it ends at index 900. If the other node's snapshot
// ends later, the node gets that. Otherwise it gets the result of the other node's log at index 900.
//
// That is safe for Raft, which does the same with a leader's snapshot. The new snapshot covers only committed entries,
// and the node keeps its vote and all later entries.
//
// Like Recover, it first copies the Raft state to a backup directory, and returns the path. That is "" if neither node
// has a snapshot, so that there is nothing to replace. It is safe to repeat after an interruption.
func (s *StoppedStore) AdoptTopology(from string, now time.Time) (backup string, err error) {
	source, err := readCopy(from, s.state.snapshot.Index)
	if err != nil {
		cause := strings.ReplaceAll(err.Error(), ": "+disk.KeepAdvice, "") // That advice is for a node's own files.
		return "", fmt.Errorf("%s; if the other node wrote to the files while you copied them, copy them again", cause)
	}
	meta, err := s.state.replacementFrom(source)
	if err != nil || meta.Index == 0 {
		return "", err
	}
	if backup, err = backUp(s.id.Dir(), now); err != nil {
		return "", err
	}
	if err = s.replaceSnapshots(meta, source.Topology); err == nil {
		err = s.load()
	}
	if err != nil {
		return backup, fmt.Errorf("raftstore: replace the snapshots of %s: %w: try again; the previous state is in %s",
			s.id.Dir(), err, backup)
	}
	return backup, nil
}

// readCopy returns the state in dir after the given index, or that of its snapshot if that is newer.
func readCopy(dir string, index uint64) (_ StoredState, err error) {
	other, err := OpenStopped(dir, "")
	if err != nil {
		return StoredState{}, err
	}
	defer func() { err = errors.Join(err, other.Close()) }()
	past := other.State()
	past.State, err = readStateUpTo(other.id, index)
	return past, err
}

// replacementFrom returns the metadata of the snapshot that has the topology of source, which is a result of readCopy.
func (s StoredState) replacementFrom(source StoredState) (raft.SnapshotMeta, error) {
	own := disk.Position{Index: s.snapshot.Index, Term: s.snapshot.Term}
	switch {
	case source.ClusterID != s.ClusterID:
		return raft.SnapshotMeta{}, fmt.Errorf("raftstore: %s belongs to cluster %s, but the copy to cluster %s: "+
			"copy the files of a node of the same cluster", s.Dir, s.ClusterID, source.ClusterID)
	case disk.Position{Index: source.LastIndex, Term: source.LastTerm} == own:
		return s.snapshot, nil
	case disk.Position{Index: source.snapshot.Index, Term: source.snapshot.Term}.Covers(own):
		return source.snapshot, nil
	}
	return raft.SnapshotMeta{}, fmt.Errorf("raftstore: the copy lacks entry %d of term %d, where the snapshot of %s "+
		"ends: copy the files again when the other node has caught up", own.Index, own.Term, s.Dir)
}

// replaceSnapshots writes a snapshot of t, and deletes all others.
func (s *StoppedStore) replaceSnapshots(meta raft.SnapshotMeta, t *topology.Topology) error {
	id, err := writeSnapshot(s.id, meta, t)
	if err != nil {
		return err
	}
	// Raft would fall back to an older snapshot if the new one were damaged, and may prefer one of the same index.
	dir := filepath.Join(s.id.Dir(), disk.SnapshotDir)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.Name() != id {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(err, fstree.Sync(dir))
}

// writeSnapshot stores t as a snapshot, and returns its ID. It deletes the entries that the snapshot
// covers, unless the log has the last of them. The log must not be open.
func writeSnapshot(id *disk.Identity, meta raft.SnapshotMeta, t *topology.Topology) (snapshotID string, err error) {
	state, err := fsm.EncodeSnapshot(t)
	if err != nil {
		return "", fmt.Errorf("raftstore: write snapshot: %w", err)
	}
	logs, err := openLog(id)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, logs.Close()) }()
	term, err := termOf(logs)
	if err == nil && term < meta.Term { // A vote names its own term, so it stays valid.
		err = logs.SetUint64([]byte(termKey), meta.Term)
	}
	if err != nil {
		return "", err
	}
	snaps, err := disk.NewSnapshots(logs, logs, hclog.NewNullLogger())
	if err != nil {
		return "", err
	}
	// Create needs a transport only to encode addresses in a legacy metadata field.
	_, addressEncoder := raft.NewInmemTransport("")
	sink, err := snaps.Create(raft.SnapshotVersionMax, meta.Index, meta.Term, meta.Configuration,
		meta.ConfigurationIndex, addressEncoder)
	if err != nil {
		return "", err
	}
	if _, err := sink.Write(state); err != nil {
		_ = sink.Cancel() // Its error would hide the original one.
		return "", fmt.Errorf("raftstore: write snapshot: %w", err)
	}
	return sink.ID(), sink.Close()
}
