package raftstore

import (
	"bytes"
	"cmp"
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
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/closed"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	identityFile   = "identity.json"
	identityFormat = 1
	logFile        = "raft.db"
	snapshotDir    = "snapshots"
	lockFile       = "lock"
)

// Identity is who this DataDir is: made once, kept beside the Raft log, and
// held under a lock that keeps a second process out until Close.
// It is safe for concurrent use.
type Identity struct {
	dir    string
	run    uint32                       // random, see Run
	form   atomic.Pointer[identityForm] // what the file holds: readers never wait for the disk
	sought atomic.Value                 // the ClusterID given to Seek

	mu   sync.Mutex // one writer of the file at a time
	lock *os.File   // nil when closed
}

// identityForm is the file. Released fields are never renamed.
type identityForm struct {
	Format      int    `json:"format"`
	UUID        string `json:"uuid"`
	NodeID      string `json:"node_id"`
	ClusterID   string `json:"cluster_id,omitempty"`
	Incarnation uint64 `json:"incarnation"`
	// HasLog is set once the log was created under this identity: from then
	// on a missing or empty log is a lost vote, not a first start.
	HasLog bool `json:"has_log"`
	// Left is the last run that ended out of the cluster for good, see StayOut.
	Left uint64 `json:"left,omitempty"`
	// Partitions is by how many of them the application's data lies on disk, see SetPartitions.
	Partitions int `json:"partitions,omitempty"`
	// Checksum is the CRC-32C of the file without it, spelled the way that sum does.
	Checksum string `json:"checksum"`
}

func (f identityForm) sum() string {
	b := fmt.Appendf(nil, "%d %q %q %q %d %t", f.Format, f.UUID, f.NodeID, f.ClusterID, f.Incarnation, f.HasLog)
	if f.Partitions != 0 {
		b = fmt.Appendf(b, " %d", f.Partitions)
	}
	return fmt.Sprintf("%08x", crc32.Checksum(b, castagnoli))
}

// LoadIdentity reads the identity of the DataDir, or makes one in a DataDir
// that has none, and raises its incarnation durably: two starts never share
// one. It refuses a directory that another process holds, that belongs to
// another NodeID, or whose Raft log is missing or has lost its identity. The
// caller closes the Identity after the Store that was opened with it.
func LoadIdentity(dir, nodeID string) (*Identity, error) {
	if nodeID == "" {
		return nil, errors.New("raftstore: NodeID is empty: give the node a name of its own")
	}
	if err := closed.Dir(dir); err != nil {
		return nil, fmt.Errorf("raftstore: DataDir %q cannot be created: %w: "+
			"choose a directory this process may write", dir, err)
	}
	return lockIdentity(dir, func(i *Identity) error { return i.start(nodeID) })
}

// lockIdentity takes the DataDir for this process, if load finds out whose it is.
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

// start reads or makes the identity, and counts a start.
func (i *Identity) start(nodeID string) error {
	err := i.read(nodeID, "restore it, or wipe the whole DataDir to join as a new node")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if found := i.leftovers(); found != "" {
			return fmt.Errorf("raftstore: DataDir %s holds %s but no %s: it is not known whose votes these are: "+
				"restore %s, or wipe the whole DataDir to join as a new node",
				i.dir, found, identityFile, identityFile)
		}
		i.form.Store(&identityForm{Format: identityFormat, UUID: newUUID(), NodeID: nodeID})
	case err != nil:
		return err
	}
	var run [4]byte
	rand.Read(run[:]) // never fails, see crypto/rand
	i.run = binary.BigEndian.Uint32(run[:])
	return i.change(func(f *identityForm) { f.Incarnation++ })
}

// read takes over the form in the file, or says why it is refused, and what to do
// about one that is damaged. A nodeID of "" is any.
func (i *Identity) read(nodeID, remedy string) error {
	path := i.path(identityFile)
	b, err := os.ReadFile(path) //#nosec G304 -- the file lies in DataDir, which the operator names
	if err != nil {
		return fmt.Errorf("raftstore: read %s: %w: run as the user that the node runs as", path, err)
	}
	f, err := parseIdentity(b)
	switch {
	case err != nil:
		return fmt.Errorf("raftstore: %s is damaged: %w: %s", path, err, remedy)
	case f.Format != identityFormat:
		return fmt.Errorf("raftstore: %s has format %d, this version knows %d: upgrade this node; "+
			"if it is not older, %s", path, f.Format, identityFormat, remedy)
	case nodeID != "" && f.NodeID != nodeID:
		return fmt.Errorf("raftstore: DataDir %s belongs to node %q, not %q: give each node its own DataDir",
			i.dir, f.NodeID, nodeID)
	case f.HasLog && !hasBytes(i.path(logFile)):
		return lostLog(i.path(logFile))
	}
	i.form.Store(&f)
	return nil
}

// hasBytes reports whether a file is there, and not empty.
func hasBytes(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Size() > 0
}

// parseIdentity reads and verifies the form. Of a format that is not this
// version's only the format is sure.
func parseIdentity(b []byte) (f identityForm, err error) {
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(b, &head); err != nil || head.Format != identityFormat && head.Format != 0 {
		return identityForm{Format: head.Format}, err
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields() // a name that has changed is damage, too
	if err := d.Decode(&f); err != nil {
		return f, err
	}
	switch {
	case f.UUID == "" || f.NodeID == "" || f.Incarnation == 0:
		err = errors.New("uuid, node_id or incarnation is missing")
	case f.Incarnation >= math.MaxUint32: // see Run
		err = errors.New("the incarnation counter is out of range")
	case f.Checksum != f.sum():
		err = errors.New("it does not match its checksum")
	default:
		err = topology.Node{ID: f.NodeID, UUID: f.UUID, Incarnation: f.Incarnation}.Validate()
	}
	return f, err
}

// lostLog is the refusal to start without the log that remembers the votes
// this node has given: with an empty one it could vote twice.
func lostLog(path string) error {
	return fmt.Errorf("raftstore: %s is missing, empty or not the one this node wrote, "+
		"although the node has had Raft state: restore it, or wipe the whole DataDir to rejoin as a new node", path)
}

// leftovers names what Raft left in a directory without an identity.
func (i *Identity) leftovers() string {
	if hasBytes(i.path(logFile)) {
		return logFile
	}
	if entries, err := os.ReadDir(i.path(snapshotDir)); err == nil && len(entries) > 0 {
		return snapshotDir
	}
	return ""
}

// change makes a change of the form durable before anything may rely on it.
func (i *Identity) change(f func(*identityForm)) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	next := *i.form.Load()
	f(&next)
	next.Checksum = next.sum()
	if next == *i.form.Load() {
		return nil
	}
	path := i.path(identityFile)
	b, err := json.MarshalIndent(next, "", "  ")
	if err == nil {
		err = writeDurably(path, append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("raftstore: write %s: %w: DataDir must be writable and have room", path, err)
	}
	i.form.Store(&next)
	return nil
}

// writeDurably replaces a file so that a crash leaves the old or the new one.
func writeDurably(path string, b []byte) error {
	tmp := path + ".tmp"
	//#nosec G304 -- the file lies in DataDir, which the operator names
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return renameDurably(tmp, path)
}

func renameDurably(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return syncOne(filepath.Dir(to))
}

// syncOne makes what a file holds durable, or a rename in a directory.
func syncOne(path string) error {
	d, err := os.Open(path) //#nosec G304 -- the file lies in DataDir, which the operator names
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// path returns that of a file or directory in the DataDir.
func (i *Identity) path(name string) string { return filepath.Join(i.dir, name) }

// UUID returns the Raft server ID: random, made once, never reused after a wipe.
func (i *Identity) UUID() string { return i.form.Load().UUID }

// NodeID returns the name the identity was made for.
func (i *Identity) NodeID() string { return i.form.Load().NodeID }

// Incarnation returns the number of this start, counted from 1.
func (i *Identity) Incarnation() uint64 { return i.form.Load().Incarnation }

// Run names this start among all of the identity, those from copies of the DataDir
// included: the Incarnation, and 32 random bits below it.
func (i *Identity) Run() uint64 { return i.Incarnation()<<32 | uint64(i.run) }

// ClusterID returns the cluster this DataDir belongs to, or "" before it is known.
func (i *Identity) ClusterID() string {
	sought, _ := i.sought.Load().(string)
	return cmp.Or(i.form.Load().ClusterID, sought)
}

// Seek has this start take a cluster for its own, and binds nothing: who has named it
// has proved nothing yet. The store binds the DataDir when it has the cluster's log.
func (i *Identity) Seek(clusterID string) { i.sought.Store(clusterID) }

// SetClusterID binds the DataDir to a cluster, durably and once. Setting the
// same ID again does nothing; another one is an error.
func (i *Identity) SetClusterID(id string) error {
	if bound := i.form.Load().ClusterID; bound != "" && bound != id {
		return fmt.Errorf("raftstore: DataDir %s belongs to cluster %s, not %s: point the node at its own cluster, "+
			"or wipe the whole DataDir to join the other as a new node",
			i.dir, bound, id)
	}
	return i.change(func(f *identityForm) { f.ClusterID = id })
}

// Partitions returns what SetPartitions has noted; 0 if that was never called.
func (i *Identity) Partitions() int { return i.form.Load().Partitions }

// SetPartitions notes, durably, by how many partitions the application's data lies in this
// DataDir.
func (i *Identity) SetPartitions(n int) error {
	return i.change(func(f *identityForm) { f.Partitions = n })
}

func (i *Identity) markLog() error { return i.change(func(f *identityForm) { f.HasLog = true }) }

func (i *Identity) hasLog() bool { return i.form.Load().HasLog }

// Close lets another process have the DataDir. It may be called more than once.
func (i *Identity) Close() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.lock == nil {
		return nil
	}
	err := i.lock.Close()
	i.lock = nil
	if err != nil {
		return fmt.Errorf("raftstore: unlock DataDir %s: %w", i.dir, err)
	}
	return nil
}

func newUUID() string {
	var b [16]byte
	rand.Read(b[:]) // never fails, see crypto/rand
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
