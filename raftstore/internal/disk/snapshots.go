package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Snapshots extends raft.FileSnapshotStore with a checksum of the metadata. The file store checksums the
// state, but not meta.json, which holds the index, the term and the configuration. Snapshots writes a
// checksum of those fields as a header in front of the state. The header is not sent to peers.
type Snapshots struct {
	*raft.FileSnapshotStore
	dir     string
	log     *Log          // records the index of each completed snapshot
	entries raft.LogStore // log, or the cache through which Raft reads it

	mu     sync.Mutex
	newest Position
}

var _ raft.SnapshotStore = (*Snapshots)(nil)

const (
	snapshotMagic      = "cksnap1\n"
	snapshotHeaderSize = int64(len(snapshotMagic)) + crc32.Size
	// retainedSnapshots is the number of snapshots on disk: the newest one and a fallback.
	retainedSnapshots = 2
	// tmpSuffix marks the directory of a snapshot that is still being written.
	tmpSuffix = ".tmp"
)

// MaxSnapshotBytes limits the size of a snapshot in memory. It is several times the largest possible
// topology.
const MaxSnapshotBytes = 1 << 30

// OpenSnapshots opens the snapshots in the DataDir of log. It returns an error unless they and the log together
// contain every entry that this node has stored. It removes unusable snapshots, and reports corrupt ones to logger.
// cached is log, or the cache in front of it, which must forget the entries that a snapshot replaces.
func OpenSnapshots(log *Log, cached raft.LogStore, logger *slog.Logger, raftLogger hclog.Logger) (*Snapshots, error) {
	s, err := NewSnapshots(log, cached, raftLogger)
	if err != nil {
		return nil, fmt.Errorf("raftstore: open %s: %w: DataDir must be writable", log.identity.path(SnapshotDir), err)
	}
	if err := s.verifyAndPrune(logger); err != nil {
		return nil, err
	}
	return s, s.discardReplacedEntries(s.newest) // A crash may have interrupted the installation of that snapshot.
}

// NewSnapshots is like OpenSnapshots, but neither verifies nor removes a snapshot.
func NewSnapshots(log *Log, cached raft.LogStore, logger hclog.Logger) (*Snapshots, error) {
	dir := log.identity.dir
	// Create the directory with private permissions first, because Raft makes its files world-readable.
	if err := fsutil.EnsurePrivateDir(filepath.Join(dir, SnapshotDir)); err != nil {
		return nil, fmt.Errorf("raftstore: %w", err)
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, logger)
	if err != nil {
		return nil, err
	}
	return &Snapshots{FileSnapshotStore: files, dir: filepath.Join(dir, SnapshotDir), log: log, entries: cached}, nil
}

// Newest returns the last entry of the newest snapshot, or the zero Position if there is none.
func (s *Snapshots) Newest() Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newest
}

// advance records a completed snapshot, and reports whether it is the newest.
func (s *Snapshots) advance(end Position) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if end.After(s.newest) {
		s.newest = end
	}
	return s.newest == end
}

// snapshotHeader returns the header that precedes a snapshot's state. It encodes the fields itself, because
// Raft's encodings may change between versions.
func snapshotHeader(meta *raft.SnapshotMeta) []byte {
	b := binary.BigEndian.AppendUint64(nil, meta.Index)
	b = binary.BigEndian.AppendUint64(b, meta.Term)
	b = binary.BigEndian.AppendUint64(b, meta.ConfigurationIndex)
	for _, s := range meta.Configuration.Servers {
		b = fmt.Appendf(b, "%d %q %q\n", s.Suffrage, s.ID, s.Address)
	}
	return binary.BigEndian.AppendUint32([]byte(snapshotMagic), crc32.Checksum(b, castagnoli))
}

// Create implements raft.SnapshotStore. It writes the header before it returns the sink.
func (s *Snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	if err := s.log.Sync(); err != nil { // A snapshot requires a term that is at least its own.
		return nil, err
	}
	sink, err := s.FileSnapshotStore.Create(version, index, term, conf, confIndex, trans)
	if err != nil {
		return nil, errors.Join(err, s.removeUnfinished(term, index))
	}
	head := snapshotHeader(&raft.SnapshotMeta{
		Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex,
	})
	if _, err := sink.Write(head); err != nil {
		return nil, errors.Join(err, sink.Cancel())
	}
	return &snapshotSink{SnapshotSink: sink, store: s, end: Position{Index: index, Term: term}}, nil
}

// removeUnfinished removes the files of a failed snapshot. Raft leaves them behind when the disk is full.
func (s *Snapshots) removeUnfinished(term, index uint64) error {
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), fmt.Sprintf("%d-%d-", term, index)) && strings.HasSuffix(e.Name(), tmpSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, e.Name())))
		}
	}
	return err
}

// snapshotSink records the cluster version before it writes a snapshot, and the index once the snapshot is durable.
type snapshotSink struct {
	raft.SnapshotSink
	store          *Snapshots
	end            Position
	versionAdopted bool
}

// Write implements io.Writer. If the snapshot is too new, it stops the node, and Raft then cancels the snapshot.
func (s *snapshotSink) Write(b []byte) (int, error) {
	if !s.versionAdopted && len(b) > 0 {
		if err := s.store.log.identity.AdoptClusterVersion(fsm.ClusterVersionOf(b)); err != nil {
			s.store.log.health.Fail(err)
			return 0, err
		}
		s.versionAdopted = true
	}
	return s.SnapshotSink.Write(b)
}

func (s *snapshotSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return errors.Join(err, s.store.removeUnfinished(s.end.Term, s.end.Index))
	}
	// The leader's snapshot can overtake this node's own. Raft would take the one that ends last for the newer one.
	if !s.store.advance(s.end) {
		return errors.New("raftstore: this node has a newer snapshot: " +
			"if that repeats, see step 6 of docs/problems.md#recover-a-lost-quorum")
	}
	if err := s.store.log.SetUint64(keySnapshot, s.end.Index); err != nil { // lets OpenSnapshots detect a lost snapshot
		return err
	}
	return s.store.discardReplacedEntries(s.end)
}

func (s *snapshotSink) Cancel() error {
	return errors.Join(s.SnapshotSink.Cancel(), s.store.removeUnfinished(s.end.Term, s.end.Index))
}

// Open implements raft.SnapshotStore. It verifies the header, and returns the state without it.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	stored, state, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		return nil, nil, fmt.Errorf("raftstore: read meta.json and state.bin of snapshot %s: %w",
			filepath.Join(s.dir, id), err)
	}
	meta := *stored
	head := make([]byte, snapshotHeaderSize)
	_, err = io.ReadFull(state, head)
	switch {
	case meta.ID != id:
		err = fmt.Errorf("meta.json has the ID %q", meta.ID)
	case err == nil && string(head) != string(snapshotHeader(&meta)):
		err = errors.New("meta.json does not match the checksum in state.bin")
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("raftstore: snapshot %s: %w", filepath.Join(s.dir, id), err),
			state.Close())
	}
	meta.Size -= snapshotHeaderSize
	return &meta, state, nil
}

// load reads a whole snapshot into memory. It returns an error if the snapshot is corrupt.
func (s *Snapshots) load(id string) (*raft.SnapshotMeta, []byte, error) {
	meta, state, err := s.Open(id)
	if err != nil {
		return nil, nil, err
	}
	b, err := io.ReadAll(io.LimitReader(state, MaxSnapshotBytes))
	return meta, b, errors.Join(err, state.Close())
}

// SnapshotScan describes the content of the snapshot directory.
type SnapshotScan struct {
	Topology *topology.Topology // the state in the newest valid snapshot
	Meta     raft.SnapshotMeta  // that snapshot's metadata; zero if there is none
	Problems []string           // one message per unusable snapshot
	// removable maps the path of each corrupt snapshot to its error, and that of each unfinished one to nil.
	removable map[string]error
}

// Scan reads and verifies every snapshot.
func (s *Snapshots) Scan() (SnapshotScan, error) {
	result := SnapshotScan{Topology: &topology.Topology{}, removable: make(map[string]error)}
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return result, fmt.Errorf("raftstore: read %s: %w: DataDir must be readable", s.dir, err)
	}
	for _, e := range entries {
		path := filepath.Join(s.dir, e.Name())
		if !e.IsDir() {
			continue
		}
		if strings.HasSuffix(e.Name(), tmpSuffix) {
			result.removable[path] = nil
			continue
		}
		meta, state, err := s.load(e.Name())
		if err != nil {
			result.removable[path] = err
			result.Problems = append(result.Problems, fmt.Sprintf("%s is damaged: %v", path, err))
			continue
		}
		t, err := fsm.DecodeSnapshot(state)
		switch {
		case err != nil:
			result.Problems = append(result.Problems,
				fmt.Sprintf("%s cannot be read: %v: upgrade this node to the version that wrote it", path, err))
		case !endOf(&result.Meta).After(endOf(meta)): // the order in which Raft picks the snapshot to restore
			result.Topology, result.Meta = t, *meta
		}
	}
	return result, nil
}

func endOf(meta *raft.SnapshotMeta) Position { return Position{Index: meta.Index, Term: meta.Term} }

// verifyAndPrune checks that the snapshots and the log together contain every entry that this node has
// stored. It then removes unfinished snapshots, and corrupt ones, which Raft would otherwise try to send to
// peers.
func (s *Snapshots) verifyAndPrune(logger *slog.Logger) error {
	scan, err := s.Scan()
	if err != nil {
		return err
	}
	if err := VerifyCoverage(scan.Meta.Index, s.log); err != nil {
		reasons := strings.Join(append([]string{err.Error()}, scan.Problems...), "; ")
		return fmt.Errorf("raftstore: %s and %s are inconsistent: %s: %s", s.log.path, s.dir, reasons,
			AdviceFor(reasons))
	}
	s.newest = endOf(&scan.Meta)
	for path, corruptionErr := range scan.removable {
		if corruptionErr != nil {
			logger.Warn("removing a corrupt snapshot; the log or another snapshot covers it",
				"snapshot", path, "error", corruptionErr)
		}
		if err := os.RemoveAll(path); err != nil {
			return fmt.Errorf("raftstore: clean up %s: %w: DataDir must be writable", s.dir, err)
		}
	}
	return nil
}

// VerifyCoverage checks that the log and a snapshot whose last index is snapshotIndex together contain every
// entry that this node has stored.
func VerifyCoverage(snapshotIndex uint64, l *Log) error {
	recordedIndex, err := l.readUint64(keySnapshot)
	if IsStoreFailure(err) {
		return fmt.Errorf("%s: %w", keySnapshot, err)
	}
	if last := max(snapshotIndex, l.tail.Load()); last < recordedIndex {
		return fmt.Errorf("entries are missing: a snapshot reached index %d, but the last index is now %d",
			recordedIndex, last)
	}
	return l.verifyLog(snapshotIndex)
}
