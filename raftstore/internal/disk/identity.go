package disk

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"uuid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// These names in a DataDir hold its Raft state.
const (
	IdentityFile = "identity.json"
	LogFile      = "raft.db"
	SnapshotDir  = "snapshots"
)

const (
	identityFormat = 12
	lockFile       = "lock"
)

// Identity is the persistent identity of a node. It is created once, and stored in the DataDir with the Raft
// log. It holds a lock that excludes other processes from the DataDir until Close. It is safe for concurrent
// use.
type Identity struct {
	dir               string
	runNonce          uint32                         // the random low 32 bits of RunID
	record            atomic.Pointer[identityRecord] // the file's content, cached so that reads never block
	expectedClusterID atomic.Value                   // the ID of the cluster that the node is joining

	mu   sync.Mutex // serializes writes to the file
	lock *os.File   // nil when closed
}

// identityRecord is the content of the identity file. Never rename a JSON field that has been released.
type identityRecord struct {
	Format      int    `json:"format"`
	UUID        string `json:"uuid"`
	NodeID      string `json:"node_id"`
	ClusterID   string `json:"cluster_id,omitempty"`
	ClusterName string `json:"cluster_name,omitempty"`
	Incarnation uint64 `json:"incarnation"`
	// HasLog is set once the Raft log has been created. From then on, a missing or empty log means data loss
	// and not a first start.
	HasLog bool `json:"has_log"`
	// Left is the run ID of the process that last left the cluster, or 0 if the node never left.
	Left uint64 `json:"left,omitempty"`
	// Partitions is the partition count of the application's data on disk. See SetPartitions.
	Partitions int `json:"partitions,omitempty"`
	// StoreGeneration is the value of topology.Node.StoreGeneration.
	StoreGeneration uint64 `json:"store_generation,omitempty"`
	// ClusterVersion is the newest cluster version whose formats the DataDir may contain. A newer release may add
	// fields to this file only after it has raised this one, because parseIdentity reads it first.
	ClusterVersion int `json:"cluster_version"`
	// Checksum is the result of computeChecksum.
	Checksum string `json:"checksum"`
}

// computeChecksum returns the hexadecimal CRC-32C of the record. It covers all fields except Left and
// Checksum.
func (record identityRecord) computeChecksum() string {
	b := fmt.Appendf(nil, "%d %q %q %q %q %d %t %d %d", record.Format, record.UUID, record.NodeID, record.ClusterID,
		record.ClusterName, record.Incarnation, record.HasLog, record.Partitions, record.ClusterVersion)
	if record.StoreGeneration != 0 {
		b = fmt.Appendf(b, " %d", record.StoreGeneration)
	}
	return fmt.Sprintf("%08x", crc32.Checksum(b, castagnoli))
}

// ReadIdentity locks the DataDir and reads its identity, creating both if necessary. It needs no disk space in a
// DataDir that a node has used before. The caller can therefore free space under the lock. It must then call BeginRun.
//
// It returns an error if another process holds the DataDir, if the DataDir belongs to another NodeID, or if
// only one of the identity file and the Raft log has survived. If this release does not support the DataDir, the
// error matches [topology.ErrIncompatibleVersion].
func ReadIdentity(dir, nodeID string) (*Identity, error) {
	if nodeID == "" {
		return nil, errors.New("raftstore: NodeID is empty: give the node a unique name")
	}
	if err := fsutil.EnsurePrivateDir(dir); err != nil {
		return nil, fmt.Errorf("raftstore: DataDir %q cannot be created: %w: "+
			"choose a directory this process may write", dir, err)
	}
	return lockIdentity(dir, func(i *Identity) error { return i.loadOrCreate(nodeID) })
}

// ReadExistingIdentity is like ReadIdentity, but creates only the lock file. An empty nodeID matches any node.
func ReadExistingIdentity(dir, nodeID string) (*Identity, error) {
	return lockIdentity(dir, func(i *Identity) error { return i.load(nodeID, KeepAdvice) })
}

// lockIdentity locks the DataDir and calls load to read the identity. It releases the lock if load fails.
func lockIdentity(dir string, load func(*Identity) error) (*Identity, error) {
	lock, err := lockDir(filepath.Join(dir, lockFile))
	if err != nil {
		return nil, err
	}
	i := &Identity{dir: dir, lock: lock}
	if err := load(i); err != nil {
		return nil, errors.Join(err, i.Close())
	}
	return i, nil
}

// lockDir takes an exclusive lock on the DataDir. The kernel releases the lock when the process exits or
// crashes.
func lockDir(path string) (*os.File, error) {
	//#nosec G304 -- the operator chooses DataDir
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("raftstore: open %s: %w: DataDir must be writable by this process", path, err)
	}
	if err := fsutil.TryLock(f); errors.Is(err, fsutil.ErrLocked) {
		return nil, errors.Join(fmt.Errorf("raftstore: lock %s: %w: another process uses this DataDir: "+
			"stop it, or choose another DataDir", path, err), f.Close())
	} else if err != nil {
		return nil, errors.Join(fmt.Errorf("raftstore: lock %s: %w: DataDir must support locks", path, err), f.Close())
	}
	return f, nil
}

// loadOrCreate reads the identity, or creates it in memory.
func (i *Identity) loadOrCreate(nodeID string) error {
	err := i.load(nodeID, "restore it, or "+moveAsideAdvice)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if found := i.findRaftFiles(); found != "" {
			return fmt.Errorf("raftstore: DataDir %s holds %s but no %s: the owner of this Raft state is unknown: "+
				"restore %s, or %s", i.dir, found, IdentityFile, IdentityFile, moveAsideAdvice)
		}
		i.record.Store(&identityRecord{Format: identityFormat, UUID: uuid.NewV4().String(), NodeID: nodeID})
	case err != nil:
		return err
	}
	var nonce [4]byte
	rand.Read(nonce[:]) // crypto/rand.Read never fails
	i.runNonce = binary.BigEndian.Uint32(nonce[:])
	return nil
}

// BeginRun durably increments the incarnation. Call it once after ReadIdentity, before OpenLog and RunID.
func (i *Identity) BeginRun() error {
	return i.update(func(record *identityRecord) { record.Incarnation++ })
}

// load reads and validates the identity file. advice is appended to the error for a corrupt file. An empty
// nodeID matches any node.
func (i *Identity) load(nodeID, advice string) error {
	path := i.path(IdentityFile)
	b, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if err != nil {
		return fmt.Errorf("raftstore: read %s: %w: run as the node's OS user", path, err)
	}
	record, err := parseIdentity(b)
	switch {
	case err != nil:
		return fmt.Errorf("raftstore: %s is damaged: %w: %s", path, err, advice)
	case !isSupportedDataDir(record.ClusterVersion):
		return incompatibleError("%s, and keep the DataDir",
			version.ClusterRefusal(path+" has cluster version", record.ClusterVersion))
	case record.Format != identityFormat:
		return incompatibleError("%s; if no other release wrote the file, %s",
			version.Only(identityFormat).Refusal(path+" has format", record.Format), advice)
	case nodeID != "" && record.NodeID != nodeID:
		return fmt.Errorf("raftstore: DataDir %s belongs to node %q, not %q: give each node its own DataDir",
			i.dir, record.NodeID, nodeID)
	case record.HasLog && !isNonEmptyFile(i.path(LogFile)):
		return lostLogError(i.path(LogFile))
	}
	i.record.Store(&record)
	return nil
}

// isSupportedDataDir reports whether this release can open a DataDir that records the given cluster version.
func isSupportedDataDir(clusterVersion int) bool {
	return clusterVersion == 0 || version.IsReadable(clusterVersion)
}

// isNonEmptyFile reports whether the file exists and is not empty.
func isNonEmptyFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() > 0
}

// parseIdentity decodes and validates an identity file. For a file of an unsupported format or cluster version, it
// returns a record in which only those two fields are set.
func parseIdentity(b []byte) (record identityRecord, err error) {
	var head struct {
		Format         int `json:"format"`
		ClusterVersion int `json:"cluster_version"`
	}
	err = json.Unmarshal(b, &head)
	if err != nil || (head.Format != identityFormat && head.Format != 0) || !isSupportedDataDir(head.ClusterVersion) {
		return identityRecord{Format: head.Format, ClusterVersion: head.ClusterVersion}, err
	}
	decoder := json.NewDecoder(bytes.NewReader(b))
	decoder.DisallowUnknownFields() // detects a corrupt field name
	if err := decoder.Decode(&record); err != nil {
		return record, err
	}
	switch {
	case record.UUID == "" || record.NodeID == "" || record.Incarnation == 0:
		err = errors.New("uuid, node_id or incarnation is missing")
	case record.Incarnation >= math.MaxUint32: // the run ID has 32 bits for it
		err = errors.New("the incarnation counter is out of range")
	case record.Checksum != record.computeChecksum():
		err = errors.New("it does not match its checksum")
	default:
		err = topology.Node{ID: record.NodeID, UUID: record.UUID, Incarnation: record.Incarnation}.Validate()
	}
	return record, err
}

// lostLogError returns the error for a node that has lost its log. The log stores the node's vote, so a node
// that started with an empty log could vote twice in one term.
func lostLogError(path string) error {
	return fmt.Errorf("raftstore: %s is missing, empty or not the one this node wrote, "+
		"although the node has had Raft state: restore it, or %s", path, moveAsideAdvice)
}

// findRaftFiles returns the name of a Raft file or directory that holds data, or "" if there is none.
func (i *Identity) findRaftFiles() string {
	if isNonEmptyFile(i.path(LogFile)) {
		return LogFile
	}
	if entries, err := os.ReadDir(i.path(SnapshotDir)); err == nil && len(entries) > 0 {
		return SnapshotDir
	}
	return ""
}

// update applies modify to the record, and writes the result durably before readers can see it.
func (i *Identity) update(modify func(*identityRecord)) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	next := *i.record.Load()
	modify(&next)
	next.Checksum = next.computeChecksum()
	if next == *i.record.Load() {
		return nil
	}
	path := i.path(IdentityFile)
	b, err := json.MarshalIndent(next, "", "  ")
	if err == nil {
		err = replaceUsingSpare(path, append(b, '\n'))
	}
	if isDiskFull(err) {
		return fmt.Errorf("raftstore: write %s: %w: %s", path, err, freeSpaceAdvice)
	}
	if err != nil {
		return fmt.Errorf("raftstore: write %s: %w: DataDir must be writable and have free space", path, err)
	}
	i.record.Store(&next)
	return nil
}

// path returns the path of a file or directory in the DataDir.
func (i *Identity) path(name string) string { return filepath.Join(i.dir, name) }

// Dir returns the path of the DataDir.
func (i *Identity) Dir() string { return i.dir }

// UUID returns the Raft server ID. It is random, and a node with a wiped DataDir gets a new one.
func (i *Identity) UUID() string { return i.record.Load().UUID }

// NodeID returns the ID of the node that owns the DataDir.
func (i *Identity) NodeID() string { return i.record.Load().NodeID }

// Incarnation returns the number of this start, counted from 1.
func (i *Identity) Incarnation() uint64 { return i.record.Load().Incarnation }

// RunID returns an ID for this start of the node. The high 32 bits are the incarnation. The low 32 bits are
// random, which distinguishes starts from copies of the same DataDir.
func (i *Identity) RunID() uint64 { return i.Incarnation()<<32 | uint64(i.runNonce) }

// ClusterID returns the cluster this DataDir belongs to, or "" before it is known.
func (i *Identity) ClusterID() string {
	expected, _ := i.expectedClusterID.Load().(string)
	return cmp.Or(i.record.Load().ClusterID, expected)
}

// ExpectCluster sets the ID that ClusterID returns while the DataDir is not bound to a cluster. It writes nothing to
// disk, because the peer that reported the ID is not verified yet. The Store binds the DataDir once it has
// received the cluster's log.
func (i *Identity) ExpectCluster(clusterID string) { i.expectedClusterID.Store(clusterID) }

// ClusterName returns the name of the cluster that the DataDir is bound to, or "" if it is not bound.
func (i *Identity) ClusterName() string { return i.record.Load().ClusterName }

// SetCluster durably binds the DataDir to a cluster. It stores the ID and the name in one write, so that a crash cannot
// leave only the ID. It returns an error if the DataDir is bound to a different ID.
func (i *Identity) SetCluster(id, name string) error {
	if bound := i.record.Load().ClusterID; bound != "" && bound != id {
		return fmt.Errorf("raftstore: DataDir %s belongs to cluster %s, not %s: point the node at its own cluster, "+
			"or give it another, empty DataDir to join the other as a new node",
			i.dir, bound, id)
	}
	return i.update(func(record *identityRecord) { record.ClusterID, record.ClusterName = id, name })
}

// Partitions returns the count stored by SetPartitions, or 0 if there is none.
func (i *Identity) Partitions() int { return i.record.Load().Partitions }

// SetPartitions durably records the partition count of the application's data in this DataDir.
func (i *Identity) SetPartitions(n int) error {
	return i.update(func(record *identityRecord) { record.Partitions = n })
}

// StoreGeneration returns the value stored by SetStoreGeneration, or 0 if there is none.
func (i *Identity) StoreGeneration() uint64 { return i.record.Load().StoreGeneration }

// SetStoreGeneration durably records that the application's store has lost its data.
func (i *Identity) SetStoreGeneration(generation uint64) error {
	return i.update(func(record *identityRecord) { record.StoreGeneration = generation })
}

func (i *Identity) markLogCreated() error {
	return i.update(func(record *identityRecord) { record.HasLog = true })
}

// HasLog reports whether the node has created its log file.
func (i *Identity) HasLog() bool { return i.record.Load().HasLog }

// WatchFiles returns an error soon after the DataDir, its lock or its Raft state has been deleted. It returns nil when
// ctx is done.
func (i *Identity) WatchFiles(ctx context.Context) error {
	return fsutil.WatchFiles(ctx, i.dir, []string{lockFile, LogFile}, IdentityFile, SnapshotDir)
}

// Close releases the lock on the DataDir. It may be called more than once.
func (i *Identity) Close() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.lock == nil {
		return nil
	}
	err := fsutil.CloseLocked(i.lock)
	i.lock = nil
	if err != nil {
		return fmt.Errorf("raftstore: unlock DataDir %s: %w", i.dir, err)
	}
	return nil
}

// LeaveMarkerFile marks the DataDir of a node that has permanently left its cluster.
const LeaveMarkerFile = "left"

// RefusalPrefix begins the text of a LeaveMarkerFile that MarkRefused has written.
const RefusalPrefix = "it was refused: "

// MarkLeft durably records that this node has left its cluster, and why. If the node is started again, it
// reports the reason to the operator instead of rejoining.
func (i *Identity) MarkLeft(reason string) error {
	if err := i.update(func(record *identityRecord) { record.Left = i.RunID() }); err != nil {
		return err
	}
	return i.writeMarker(fmt.Sprintf("%s. To join again, remove the file %s, or %s",
		reason, i.path(LeaveMarkerFile), moveAsideAdvice))
}

// MarkRefused durably records that the DataDir must not run, and why. It uses the leave marker, which older releases
// obey too, but does not count as a leave.
func (i *Identity) MarkRefused(reason string) error { return i.writeMarker(RefusalPrefix + reason) }

func (i *Identity) writeMarker(text string) error {
	if err := fsutil.WriteDurably(i.path(LeaveMarkerFile), []byte(text+"\n")); err != nil {
		return fmt.Errorf("raftstore: write the leave marker: %w", err)
	}
	return nil
}

// LeaveReason returns the reason why this node left its cluster or was refused, with instructions for rejoining. It
// returns "" if the DataDir has no leave marker.
func (i *Identity) LeaveReason() string {
	path := i.path(LeaveMarkerFile)
	b, err := os.ReadFile(path) //#nosec G304 -- the operator chooses DataDir
	if os.IsNotExist(err) {
		return ""
	}
	if text := strings.TrimSpace(string(b)); text != "" {
		return text
	}
	return "the leave marker " + path + " exists: remove it to join again"
}

// LeftSince reports whether the node left its cluster during the given run or a later one. If so, the node
// has already obeyed any removal that was addressed to that run.
func (i *Identity) LeftSince(run uint64) bool { return run <= i.record.Load().Left }

// A newer cluster version reaches a node in three ways: the node applies the command that raises it, receives an entry
// that was written after it, or receives a snapshot. Each way passes through Identity.AdoptClusterVersion first.
// A DataDir therefore never holds data that is newer than the version in its identity file. The exception is an
// entry that would migrate version 11, at which the old build stops by itself.

// ClusterVersion returns the newest cluster version whose formats the DataDir may contain. It is 0 until the node
// stores its first entry or snapshot.
func (i *Identity) ClusterVersion() int { return i.record.Load().ClusterVersion }

// AdoptClusterVersion durably records that the DataDir may contain the formats of cluster version v. If v is newer than
// this release, it changes nothing and returns an error that matches topology.ErrIncompatibleVersion.
func (i *Identity) AdoptClusterVersion(v int) error {
	if v <= i.ClusterVersion() {
		return nil
	}
	if err := CheckNotNewer(v); err != nil {
		return err
	}
	return i.update(func(record *identityRecord) {
		// A node that joins receives the entries of earlier versions too, which its release may no longer support.
		record.ClusterVersion = max(record.ClusterVersion, v, version.Cluster().Min)
	})
}

// CheckNotNewer returns an error if the cluster's version is newer than every version that this release supports.
func CheckNotNewer(clusterVersion int) error {
	if clusterVersion <= version.Cluster().Max {
		return nil
	}
	return incompatibleError("%s, and keep the DataDir",
		version.Cluster().Refusal("the cluster has version", clusterVersion))
}

// incompatibleError returns an error that matches topology.ErrIncompatibleVersion.
func incompatibleError(format string, args ...any) error {
	return fsm.OutcomeIncompatibleVersion.Errorf("raftstore: "+format, args...)
}
